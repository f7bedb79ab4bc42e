package census

import (
	"encoding/hex"
	"reflect"
	"strconv"
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

func deleted(key string, revision uint64) kv.KeyVersion {
	return kv.KeyVersion{Key: key, Version: kv.Revision(revision), Op: kv.OpDelete, UnixNano: 7}
}

func TestFormatOfBaseline(t *testing.T) {
	b := Baseline{Log: 1, Listed: 2, Scope: "a.", At: 9, Forgotten: 3, ForgottenUpTo: 4}
	b.Add(deleted("a.b", 5))
	const want = "01" + "0000000000000001" + "0000000000000002" + "0000000000000009" + "0000000000000003" +
		"0000000000000004" + "00000002" + "00000001" + "612e" + "2e7336dc8eba87ef" + "0000000000000005" + "0000000000000007"

	record := b.Record()
	if got := hex.EncodeToString(record); got != want {
		t.Errorf("the record is %s, want %s", got, want)
	}
	if got, ok := Parse(record); !ok || !reflect.DeepEqual(got, b) {
		t.Errorf("parsed %+v, %v, want %+v", got, ok, b)
	}
	for n := range record {
		if got, ok := Parse(record[:n]); ok {
			t.Errorf("parsed the first %d bytes as %+v, want a refusal", n, got)
		}
	}
	record[0]++
	if got, ok := Parse(record); ok {
		t.Errorf("parsed another version as %+v, want a refusal", got)
	}
}

func TestBaselineCountsTheMarkersThatItForgets(t *testing.T) {
	const markers = 2*maxMarkers + 10
	b := Baseline{At: markers}
	for i := range markers + 5 {
		b.Add(deleted(strconv.Itoa(i), uint64(i+1)))
	}
	b, _ = Parse(b.Record())

	const forgotten = markers - maxMarkers
	if len(b.Markers) != maxMarkers || b.Forgotten != forgotten || b.ForgottenUpTo != forgotten {
		t.Errorf("it has %d markers, and has forgotten %d up to revision %d; want %d, and %d for both",
			len(b.Markers), b.Forgotten, b.ForgottenUpTo, maxMarkers, forgotten)
	}
}

func TestBaselineEndsBeforeAMarkerThatExpires(t *testing.T) {
	expiring := deleted("b", 5)
	expiring.TTL = time.Minute
	b := Baseline{At: 9}
	for _, k := range []kv.KeyVersion{deleted("c", 7), expiring, deleted("a", 3), deleted(kv.CheckKey(0), 2)} {
		b.Add(k)
	}
	b, _ = Parse(b.Record())

	if want := []Marker{{Hash("a"), 3, 7}}; b.At != 4 || !reflect.DeepEqual(b.Markers, want) {
		t.Errorf("it ends at %d with the markers %v, want 4 and %v", b.At, b.Markers, want)
	}
}

func TestBaselineServes(t *testing.T) {
	listed := time.Unix(1000, 0)
	for name, c := range map[string]struct {
		change func(*Baseline, *kv.LogInfo)
		age    time.Duration
		want   bool
	}{
		"the same day":  {age: 23 * time.Hour, want: true},
		"a day later":   {age: 24 * time.Hour},
		"a clock reset": {age: -time.Hour},
		"another log":   {change: func(b *Baseline, _ *kv.LogInfo) { b.Log++ }},
		"another scope": {change: func(b *Baseline, _ *kv.LogInfo) { b.Scope = "a." }},
		"a history":     {change: func(_ *Baseline, l *kv.LogInfo) { l.Retention.History = true }, want: true},
		"a history whose messages can be deleted": {
			change: func(_ *Baseline, l *kv.LogInfo) { l.Retention.History, l.Markers.Delete = true, true },
		},
	} {
		b := Baseline{Log: 5, Listed: listed.UnixNano(), Scope: kv.AllKeys().String()}
		log := kv.LogInfo{Created: time.Unix(0, 5)}
		if c.change != nil {
			c.change(&b, &log)
		}
		if got := b.Serves(log, kv.AllKeys(), listed.Add(c.age)); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
