package index

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestTwinsOfAKeyAreFoundWhateverTheirValue(t *testing.T) {
	for _, index := range []string{
		`host: "b"`, `fields: "a" host: "b"`, `fields: ["n", "text"] host: "b"`, `host: "b" path: "list"`,
	} {
		x := tableWith(t, index)
		var batch store.Batch
		for entry := range strings.Lines(entriesOf(t, x, `n: 7 text: "t" list: ["/a", "/b"]`)) {
			batch.Ops = append(batch.Ops, store.Op{Key: []byte(strings.TrimSuffix(entry, "\n")), Value: []byte{}})
		}
		s := testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "store"), logstore.Options{}))
		testkit.Must(t, s.Apply(t.Context(), &batch, kv.CursorAt(1)))

		for key, want := range map[string]int{"row.x.Y": 1, "row.x.y": 0, "row.X.Y": 0, "row.x.A": 0, "row.x.Z": 0} {
			if got, err := NewTwins(x).OfKey(s, key); err != nil || len(got) != want {
				t.Errorf("%s, %s: got %v and %v, want %d twins", index, key, got, err, want)
			}
		}
		testkit.Must(t, s.Close())
	}
}
