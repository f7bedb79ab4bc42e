package journal

import (
	"testing"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

func TestFormatOfARangeMarker(t *testing.T) {
	e := rangeEntry("a.*", protocol.Moment{Revision: 9, UnixNano: 7})
	const want = "\x00\x04\x00\x00\x00\x10_fold.purged.a.*\x09\x07\x00\x00\x00"
	if got := string(appendEntry(nil, e)); got != want {
		t.Errorf("the entry is %q, want %q", got, want)
	}
	if (protocol.Point{}).Before(e.At) || e.erases() || e.Unmarked() {
		t.Error("an earlier version takes the entry for a change")
	}
}

func TestARangeMarkerErasesOnlyEarlierValuesOfItsKeys(t *testing.T) {
	var p ranges
	marker := rangeEntry("user.*.token.>", protocol.Moment{Revision: 9})
	p.add(marker)
	p.add(rangeEntry("user.*.token.>", protocol.Moment{Revision: 3})) // Tidy reads the later segment first
	p.blank(marker)
	if !marker.Old.Exists {
		t.Error("the marker erases itself")
	}

	for _, c := range []struct {
		key      string
		op       kv.Op
		revision uint64
		want     bool
	}{
		{"user.a.token.x.y", kv.OpPut, 8, true},
		{"user.a.token.x", kv.OpAgedOut, 9, true},
		{"user.a.token.x", kv.OpPut, 10, false},
		{"user.a.name", kv.OpPut, 8, false},
		{"users.a.token.x", kv.OpPut, 8, false},
	} {
		old := Value{Exists: true, Bytes: []byte("secret")}
		e := &Entry{Key: c.key, Op: c.op, At: protocol.Moment{Revision: c.revision}, Old: old}
		p.blank(e)
		if got := e.Old.Bytes == nil; got != c.want || e.erases() != c.want {
			t.Errorf("the %v of %s at revision %d became %+v, want erased: %v", c.op, c.key, c.revision, e, c.want)
		}
	}
}
