package index

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestOnlyAnInterruptedLoadFillsTheKeyFilter(t *testing.T) {
	const rows = 100
	x := tableWith(t, `fields: "text"`)
	key := func(i int) string { return fmt.Sprint(x.prefix, "a.", i) }

	for _, loading := range []bool{true, false} {
		s := testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "log"), logstore.Options{}))
		t.Cleanup(func() { testkit.Must(t, s.Close()) })

		var b store.Batch
		for i := range rows {
			b.Updates = append(b.Updates, kv.Update{Key: key(i), Op: kv.OpPut, Rejected: i%2 == 0})
		}
		if loading {
			b.Ops = []store.Op{{Key: store.MetaKey(layout.MetaLoading), Value: []byte("200")}}
		}
		testkit.Must(t, s.Apply(t.Context(), &b, kv.Cursor{}))

		seen := NewKeyFilter(KeyFilterBytes)
		w := testkit.Value(NewWriter(t.Context(), s, x, seen))
		if filled := len(seen.blocks) > 0; filled != loading {
			t.Errorf("the filter was filled: %t, want %t", filled, loading)
		}

		saved := 0
		for i := range rows {
			if w.FirstUse(key(i)) {
				t.Fatalf("loading %t: the stored key %s is taken for a new one", loading, key(i))
			}
			if w.FirstUse(key(rows + i)) {
				saved++
			}
		}
		if loading && saved < rows/2 {
			t.Errorf("%d of %d new keys need no lookup, want nearly all", saved, rows)
		}
	}
}
