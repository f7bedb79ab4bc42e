package kv

import (
	"encoding/binary"
	"fmt"
	"math"
)

// Sample identifies an applied message. Reading it back shows whether the log is still the same.
type Sample struct {
	Revision uint64
	UnixNano int64
}

// LogIdentity identifies the log that a cursor belongs to. A fold stores it with the cursor.
type LogIdentity struct {
	// CreatedUnixNano is the log's creation time, or 0 if none was recorded.
	CreatedUnixNano int64
	// AgeLimit is the lowest Retention.AgeLimit seen since the last watch was opened, in nanoseconds, or 0 for none.
	AgeLimit int64
	// Floor is the lowest Retention.Floor seen since then. AppendBytes omits it, so that older releases can read the
	// record.
	Floor Floor
	// Samples holds a few applied messages, newest last. It must not be modified.
	Samples []Sample
	// SampledLast states that the fold has received no message after the newest sample, or none at all if there is no
	// sample. A scoped watch then finds a rewound log by such a message. AppendBytes omits it.
	SampledLast bool
}

const (
	identityFormat      = 1
	identityFormatAging = 2 // with an age limit
	auditFormat         = 1
	// maxSamplesRead limits the samples in a record, and so the lookups that it can cause on the server.
	maxSamplesRead = 64
)

// AppendBytes appends the encoding used in stores and artifacts.
func (i LogIdentity) AppendBytes(b []byte) []byte {
	gen := byte(identityFormat)
	if i.AgeLimit > 0 {
		gen = identityFormatAging
	}
	b = binary.AppendVarint(append(b, gen), i.CreatedUnixNano)
	if i.AgeLimit > 0 {
		b = binary.AppendUvarint(b, uint64(i.AgeLimit))
	}
	b = binary.AppendUvarint(b, uint64(len(i.Samples)))
	for _, s := range i.Samples {
		b = binary.AppendUvarint(b, s.Revision)
		b = binary.AppendVarint(b, s.UnixNano)
	}
	return b
}

// ParseLogIdentity decodes the output of [LogIdentity.AppendBytes]. Any other input is an error.
func ParseLogIdentity(b []byte) (LogIdentity, error) {
	bad := fmt.Errorf("kv: invalid log identity record of %d bytes", len(b))
	if len(b) == 0 || b[0] != identityFormat && b[0] != identityFormatAging {
		return LogIdentity{}, bad
	}
	r := varints{b: b[1:]}
	i := LogIdentity{CreatedUnixNano: r.signed()}
	if b[0] == identityFormatAging {
		limit := r.unsigned()
		if limit == 0 || limit > math.MaxInt64 {
			return LogIdentity{}, bad
		}
		i.AgeLimit = int64(limit)
	}
	n := r.unsigned()
	if n > maxSamplesRead {
		return LogIdentity{}, bad
	}
	for range n {
		i.Samples = append(i.Samples, Sample{Revision: r.unsigned(), UnixNano: r.signed()})
	}
	if r.bad || len(r.b) != 0 {
		return LogIdentity{}, bad
	}
	return i, nil
}

// AuditReason is a bit set of reasons why a fold may differ from its bucket.
type AuditReason uint8

const (
	// AuditIdentity means that a watch resumed without proof that the cursor belongs to the log.
	AuditIdentity AuditReason = 1 << iota
	// AuditMarkers means that a delete marker may have been removed from inside the log before the fold received it.
	AuditMarkers
	// AuditListing means that retention may have evicted current values before the fold listed them.
	AuditListing

	allAuditReasons = AuditIdentity | AuditMarkers | AuditListing
)

func (o AuditReason) String() string {
	s := ""
	for i, name := range []string{"identity", "markers", "listing"} {
		if o&(1<<i) != 0 {
			if s != "" {
				s += "+"
			}
			s += name
		}
	}
	if s == "" {
		return "none"
	}
	return s
}

// PendingAudit records that a fold needs an audit. It is committed with the cursor and included in artifacts. The zero
// value means that none is pending. Values are comparable with ==.
type PendingAudit struct {
	Why AuditReason
	// At is the highest revision at which an update may have been missed. With AuditListing on a log that has evicted
	// values, it is that of the last possible eviction, and the other reasons may be later.
	At uint64
}

// Add returns o with the reasons in why added and At raised to at. It returns o unchanged if why is 0.
func (o PendingAudit) Add(why AuditReason, at uint64) PendingAudit {
	if why == 0 {
		return o
	}
	return PendingAudit{Why: o.Why | why, At: max(o.At, at)}
}

func (o PendingAudit) String() string {
	if o.Why == 0 {
		return "none"
	}
	return fmt.Sprintf("%v up to revision %d", o.Why, o.At)
}

// AppendBytes appends the encoding used in stores.
func (o PendingAudit) AppendBytes(b []byte) []byte {
	return binary.AppendUvarint(append(b, auditFormat, byte(o.Why)), o.At)
}

// ParsePendingAudit decodes the output of [PendingAudit.AppendBytes]. Any other input is an error.
func ParsePendingAudit(b []byte) (PendingAudit, error) {
	if len(b) < 3 || b[0] != auditFormat || AuditReason(b[1])&^allAuditReasons != 0 {
		return PendingAudit{}, fmt.Errorf("kv: invalid audit record of %d bytes", len(b))
	}
	r := varints{b: b[2:]}
	at := r.unsigned()
	if r.bad || len(r.b) != 0 {
		return PendingAudit{}, fmt.Errorf("kv: invalid audit record of %d bytes", len(b))
	}
	return PendingAudit{Why: AuditReason(b[1]), At: at}, nil
}

// varints reads consecutive varints. It sets bad if one is truncated or not minimally encoded.
type varints struct {
	b   []byte
	bad bool
}

func (r *varints) unsigned() uint64 {
	v, n := binary.Uvarint(r.b)
	return r.advance(v, n)
}

func (r *varints) signed() int64 {
	v, n := binary.Varint(r.b)
	return int64(r.advance(uint64(v), n))
}

func (r *varints) advance(v uint64, n int) uint64 {
	if n <= 0 || n > 1 && r.b[n-1] == 0 {
		r.bad, r.b = true, nil
		return 0
	}
	r.b = r.b[n:]
	return v
}
