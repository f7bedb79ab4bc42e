package logstore

import (
	"testing"

	"github.com/typedfold/fold/internal/store/erase"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

func TestOnlyAnUnfinishedErasureIsDueAfterARestart(t *testing.T) {
	dir := t.TempDir()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	previous := kv.OpPut
	for _, op := range []kv.Op{kv.OpPut, kv.OpDelete, kv.OpPurge, kv.OpPut, kv.OpPut} {
		s, err := Open(dir, Options{})
		check(err)
		if due := s.erasures.Due(erase.Urgent); due != (previous == kv.OpPurge) {
			t.Errorf("after a %v, an erasure is due: %v", previous, due)
		} else if due {
			_, err = s.erase(t.Context(), erase.Urgent)
			check(err)
		}
		check(s.Apply(t.Context(), &store.Batch{Updates: []kv.Update{{Key: "a", Op: op}}}, kv.Cursor{}))
		check(s.Close())
		previous = op
	}
}
