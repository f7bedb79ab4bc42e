package projection

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// TestOverlayReadsAsTheCommitWould compares an overlay with a store that has committed the same ops.
func TestOverlayReadsAsTheCommitWould(t *testing.T) {
	s, err := logstore.Open(filepath.Join(t.TempDir(), "store"), logstore.Options{Durability: logstore.None})
	testkit.Must(t, err)
	defer func() { testkit.Must(t, s.Close()) }()
	r := testkit.Rand(t, 1, 1)
	key := func() []byte { return []byte{'d', byte('a' + r.IntN(12))} }
	read := func(g store.Getter, o store.IterOptions, seek []byte) (text string) {
		it, err := g.Iter(o)
		testkit.Must(t, err)
		defer func() { testkit.Must(t, it.Close()) }()
		for _, more := range []func() bool{it.Next, func() bool { return it.SeekTo(seek) }} {
			for more := more(); more; more = it.Next() {
				value, err := it.Value()
				testkit.Must(t, err)
				text += fmt.Sprintf("%s=%s ", it.Key(), value)
			}
			text += "| "
		}
		var v store.Value
		defer v.Release()
		found, err := g.Get(seek, &v)
		testkit.Must(t, err)
		return fmt.Sprintf("%s%v %s", text, found, v.Bytes)
	}
	for round := range 300 {
		snap, err := s.Snapshot()
		testkit.Must(t, err)
		view := &overlay{base: &sharedSnapshot{snap, 1}}
		for range 3 {
			ops := make([]store.Op, r.IntN(4))
			for i := range ops {
				if ops[i] = (store.Op{Key: key(), Delete: r.IntN(2) == 0}); !ops[i].Delete {
					ops[i].Value = fmt.Append(nil, round)
				}
			}
			all, earlier := store.WithPrefix([]byte("d")), view
			before := read(earlier, all, []byte("dc"))
			view = view.with(ops, 1)
			testkit.Must(t, s.Apply(t.Context(), &store.Batch{Ops: ops}, kv.Cursor{}))
			o, seek := store.IterOptions{Lower: []byte{'d', byte('a' + r.IntN(4))}, Upper: []byte{'d', byte('h' + r.IntN(6))}, Reverse: r.IntN(2) == 0}, key()
			if got, want := read(view, o, seek), read(s, o, seek); got != want {
				t.Fatalf("%+v, seeking %s:\n got %s\nwant %s", o, seek, got, want)
			}
			if after := read(earlier, all, []byte("dc")); after != before {
				t.Fatalf("an earlier view changed from %s to %s", before, after)
			}
		}
		view.base.release()
	}
}
