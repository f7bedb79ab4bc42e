package store_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestFormatOfKeys(t *testing.T) {
	for want, space := range map[string]store.Space{
		"da\x00b-c\x00d": store.SpaceData,
		"ra\x00b-c\x00d": store.SpaceRejected,
		"aa\x00b-c\x00d": store.SpaceAccepted,
		"ia\x00b-c\x00d": store.SpaceIndex,
		"ea\x00b-c\x00d": store.SpaceTTL,
		"ua\x00b-c\x00d": store.SpaceUnconfirmed,
	} {
		testkit.Released(t, "a store key", store.AppendKey(nil, space, "a.b-c.d"), want)
		testkit.Released(t, "a store key", store.NATSKey([]byte(want)), "a.b-c.d")
	}

	testkit.Released(t, "the cursor's key", store.CursorKey(), "Mcursor")

	for want, name := range map[string]string{
		"M.bucket":       store.MetaBucket,
		"M.scope":        store.MetaScope,
		"M.log":          store.MetaLog,
		"M.owed":         store.MetaPendingAudit,
		"M.mirror":       store.MetaMirror,
		"M.unmarked":     store.MetaUnmarked,
		"M.schema.t.Row": store.MetaSchema + "t.Row",

		"M.index.t.Row.0123456789ABCDEF": store.IndexMark("t.Row", "0123456789ABCDEF"),
	} {
		testkit.Released(t, "a meta record's key", store.MetaKey(name), want)
	}
}

func TestFormatOfATTL(t *testing.T) {
	const want = "\xac\x02" + // revision 300
		"\x80\xa8\xd6\xb9\x07" // one second in nanoseconds, as a signed varint

	op := store.TTLOp(&kv.Update{Key: "a.b", Op: kv.OpPut, Version: kv.Revision(300), TTL: time.Second})
	testkit.Released(t, "a TTL's key", op.Key, "ea\x00b")
	testkit.Released(t, "a TTL", op.Value, want)

	s := testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "store"), logstore.Options{Durability: logstore.None}))
	defer func() { testkit.Must(t, s.Close()) }()
	stored := store.Op{Key: []byte("ea\x00b"), Value: []byte(want)}
	testkit.Must(t, s.Apply(t.Context(), &store.Batch{Ops: []store.Op{stored}}, kv.CursorAt(300)))
	if got, err := store.TTLOf(s, "a.b", 300); got != time.Second || err != nil {
		t.Errorf("read %v and %v, want 1s", got, err)
	}
}
