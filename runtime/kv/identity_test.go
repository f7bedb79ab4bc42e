package kv

import (
	"bytes"
	"encoding/hex"
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/typedfold/fold/internal/testkit"
)

func sameIncarnation(a, b LogIdentity) bool {
	return a.CreatedUnixNano == b.CreatedUnixNano && a.AgeLimit == b.AgeLimit && slices.Equal(a.Samples, b.Samples)
}

// These bytes are a stored format.
func TestIncarnationGolden(t *testing.T) {
	for _, c := range []struct {
		name  string
		i     LogIdentity
		bytes string
	}{
		{"nothing remembered", LogIdentity{}, "01" + "00" + "00"},
		{"a creation time", LogIdentity{CreatedUnixNano: 150}, "01" + "ac02" + "00"},
		{"before 1970", LogIdentity{CreatedUnixNano: -1}, "01" + "01" + "00"},
		{"samples", LogIdentity{CreatedUnixNano: 1, Samples: []Sample{{300, 2}, {301, -2}}}, "01" + "02" + "02" + "ac0204" + "ad0203"},
		{"an age limit", LogIdentity{CreatedUnixNano: 1, AgeLimit: 300}, "02" + "02" + "ac02" + "00"},
		{"the longest age limit", LogIdentity{AgeLimit: math.MaxInt64}, "02" + "00" + "ffffffffffffffff7f" + "00"},
		{"the ends", LogIdentity{CreatedUnixNano: math.MinInt64, Samples: []Sample{{math.MaxUint64, math.MaxInt64}}},
			"01" + "ffffffffffffffffff01" + "01" + "ffffffffffffffffff01" + "feffffffffffffffff01"},
	} {
		b := c.i.AppendBytes([]byte("x"))
		testkit.Released(t, "a log's identity ("+c.name+")", string(b[:1])+hex.EncodeToString(b[1:]), "x"+c.bytes)
		if back, err := ParseLogIdentity(b[1:]); err != nil || !sameIncarnation(back, c.i) {
			t.Errorf("%s: read as %+v, %v", c.name, back, err)
		}
	}
}

func TestIncarnationRefusals(t *testing.T) {
	full := LogIdentity{Samples: make([]Sample, maxSamplesRead)}
	if back, err := ParseLogIdentity(full.AppendBytes(nil)); err != nil || len(back.Samples) != maxSamplesRead {
		t.Errorf("%d samples: %v", maxSamplesRead, err)
	}
	full.Samples = append(full.Samples, Sample{})
	for name, b := range map[string]string{
		"empty":                      "",
		"another generation":         "\x03\x00\x00",
		"no age limit":               "\x02\x00\x00\x00",
		"an age limit cut off":       "\x02\x00",
		"an age limit beyond all":    "\x02\x00\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x00",
		"no creation time":           "\x01",
		"creation time cut off":      "\x01\x80",
		"no count":                   "\x01\x00",
		"a sample that is not there": "\x01\x00\x01",
		"a sample cut off":           "\x01\x00\x01\x05",
		"more than it says":          "\x01\x00\x00\x00",
		"too many samples":           string(full.AppendBytes(nil)),
		"a count beyond all":         "\x01\x00\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
		"a count that overflows":     "\x01\x00\xff\xff\xff\xff\xff\xff\xff\xff\xff\x7f",
		"a time in too many bytes":   "\x01\x80\x00\x00",
		"a count in too many bytes":  "\x01\x00\x80\x00",
	} {
		if i, err := ParseLogIdentity([]byte(b)); err == nil || !sameIncarnation(i, LogIdentity{}) {
			t.Errorf("%s: %+v, %v", name, i, err)
		}
	}
}

func TestIncarnationRoundTrip(t *testing.T) {
	sample := rapid.Custom(func(t *rapid.T) Sample {
		return Sample{Revision: rapid.Uint64().Draw(t, "revision"), UnixNano: rapid.Int64().Draw(t, "time")}
	})
	rapid.Check(t, func(t *rapid.T) {
		i := LogIdentity{CreatedUnixNano: rapid.Int64().Draw(t, "created"), AgeLimit: rapid.Int64Range(0, math.MaxInt64).Draw(t, "limit"), Samples: rapid.SliceOfN(sample, 0, maxSamplesRead).Draw(t, "samples")}
		b := i.AppendBytes(nil)
		if back, err := ParseLogIdentity(b); err != nil || !sameIncarnation(back, i) {
			t.Fatalf("%+v became %+v, %v", i, back, err)
		}
		cut := rapid.IntRange(0, len(b)-1).Draw(t, "cut")
		if back, err := ParseLogIdentity(b[:cut]); err == nil {
			t.Fatalf("%d of %d bytes were read as %+v", cut, len(b), back)
		}
	})
}

// Whatever parses is written back byte for byte: there is one encoding.
func FuzzParseIncarnation(f *testing.F) {
	f.Add(LogIdentity{}.AppendBytes(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		i, err := ParseLogIdentity(b)
		if err != nil {
			if !sameIncarnation(i, LogIdentity{}) {
				t.Fatalf("%x was refused, and gave %+v", b, i)
			}
			return
		}
		if got := i.AppendBytes(nil); !bytes.Equal(got, b) || len(i.Samples) > maxSamplesRead {
			t.Fatalf("%x was read as %+v and written as %x", b, i, got)
		}
	})
}

func TestPendingAuditGolden(t *testing.T) {
	for _, c := range []struct {
		o           PendingAudit
		bytes, text string
	}{
		{PendingAudit{}, "01" + "00" + "00", "none"},
		{PendingAudit{AuditIdentity, 7}, "01" + "01" + "07", "identity up to revision 7"},
		{PendingAudit{AuditMarkers, 300}, "01" + "02" + "ac02", "markers up to revision 300"},
		{PendingAudit{AuditListing | AuditIdentity, 1}, "01" + "05" + "01", "identity+listing up to revision 1"},
		{PendingAudit{allAuditReasons, math.MaxUint64}, "01" + "07" + "ffffffffffffffffff01", "identity+markers+listing up to revision 18446744073709551615"},
	} {
		b := c.o.AppendBytes([]byte("x"))
		testkit.Released(t, "a pending audit", string(b[:1])+hex.EncodeToString(b[1:]), "x"+c.bytes)
		if got := c.o.String(); got != c.text {
			t.Errorf("got the text %q, want %q", got, c.text)
		}
		if back, err := ParsePendingAudit(b[1:]); err != nil || back != c.o {
			t.Errorf("%v: read as %v, %v", c.o, back, err)
		}
	}
	if got := AuditReason(0).String() + " " + allAuditReasons.String(); got != "none identity+markers+listing" {
		t.Error(got)
	}
}

func TestPendingAuditRefusals(t *testing.T) {
	for name, b := range map[string]string{
		"empty":                      "",
		"no reasons":                 "\x01",
		"no revision":                "\x01\x01",
		"another generation":         "\x02\x01\x01",
		"a reason that is not known": "\x01\x08\x01",
		"the highest reason":         "\x01\x81\x01",
		"revision cut off":           "\x01\x01\x80",
		"revision that overflows":    "\x01\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x7f",
		"revision in too many bytes": "\x01\x01\x81\x00",
		"more than one revision":     "\x01\x01\x01\x01",
	} {
		if o, err := ParsePendingAudit([]byte(b)); err == nil || o != (PendingAudit{}) {
			t.Errorf("%s: %v, %v", name, o, err)
		}
	}
}

// However pending audits are added, the sum has every reason, and no revision above the highest.
func TestPendingAuditAdd(t *testing.T) {
	for why := AuditReason(0); why <= allAuditReasons; why++ {
		for more := AuditReason(0); more <= allAuditReasons; more++ {
			for at := range uint64(4) {
				for later := range uint64(4) {
					o := PendingAudit{}.Add(why, at)
					got := o.Add(more, later)
					switch {
					case why == 0 && o != (PendingAudit{}):
						t.Errorf("no reason gives the pending audit %v", o)
					case more == 0 && got != o:
						t.Errorf("%v and no reason is %v", o, got)
					case more != 0 && (got.Why != why|more || got.At < o.At || got.At < later || got.At != o.At && got.At != later):
						t.Errorf("%v and %v at %d is %v", o, more, later, got)
					case got != (PendingAudit{}).Add(more, later).Add(why, at):
						t.Errorf("%v and %v at %d: the order matters", o, more, later)
					}
				}
			}
		}
	}
}

func FuzzParsePendingAudit(f *testing.F) {
	f.Add(PendingAudit{}.AppendBytes(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		o, err := ParsePendingAudit(b)
		if err != nil {
			if o != (PendingAudit{}) {
				t.Fatalf("%x was refused, and gave %v", b, o)
			}
			return
		}
		if got := o.AppendBytes(nil); !bytes.Equal(got, b) || o.Why > allAuditReasons {
			t.Fatalf("%x was read as %v and written as %x", b, o, got)
		}
	})
}
