package logstore

import (
	"testing"

	"github.com/typedfold/fold/internal/store/erase"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

func TestOnlyAnUnfinishedErasureIsDueAfterARestart(t *testing.T) {
	dir := t.TempDir()
	previous := kv.OpPut
	for _, op := range []kv.Op{kv.OpPut, kv.OpDelete, kv.OpPurge, kv.OpPut, kv.OpPut} {
		s, err := Open(dir, Options{})
		testkit.Must(t, err)
		if due := s.erasures.Due(erase.Urgent); due != (previous == kv.OpPurge) {
			t.Errorf("after a %v, an erasure is due: %v", previous, due)
		} else if due {
			_, err = s.erase(t.Context(), erase.Urgent)
			testkit.Must(t, err)
		}
		testkit.Must(t, s.Apply(t.Context(), &store.Batch{Updates: []kv.Update{{Key: "a", Op: op}}}, kv.Cursor{}))
		testkit.Must(t, s.Close())
		previous = op
	}
}
