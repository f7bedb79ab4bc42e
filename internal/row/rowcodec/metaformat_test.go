package rowcodec

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestFormatOfMetaRecords(t *testing.T) {
	count := SetCounter(MetaCount+"t.Row", 300)
	testkit.Released(t, "the key of a table's count", count.Key, "M.count.t.Row")
	testkit.Released(t, "the key of a usable table", SetCounter(MetaUsable+"t.Row", 1).Key, "M.usable.t.Row")
	testkit.Released(t, "a counter", count.Value, "\xac\x02")

	s := testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "store"), logstore.Options{Durability: logstore.None}))
	defer func() { testkit.Must(t, s.Close()) }()
	testkit.Must(t, s.Apply(t.Context(), &store.Batch{Ops: []store.Op{
		{Key: []byte("M.rejected"), Value: []byte("\xac\x02")},
		{Key: []byte("M.secret.t.Token"), Value: []byte("token.*")},
	}}, kv.CursorAt(1)))

	if got, _, err := LoadCounter(s, MetaRejected); got != 300 || err != nil {
		t.Errorf("read %d rejected keys and %v, want 300", got, err)
	}
	filters := testkit.Value(LoadSecretKeys(t.Context(), s))
	testkit.Released(t, "the filters of secrets", strings.Join(filters, " "), "token.*")
}
