package heal

import (
	"fmt"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestClearDoubtLeavesRowsAndCursor(t *testing.T) {
	ctx := testkit.Context(t)
	s := testkit.Value(logstore.Open(t.TempDir()+"/a.log", logstore.Options{}))
	defer func() { testkit.Must(t, s.Close()) }()

	pending := kv.PendingAudit{Why: kv.AuditListing | kv.AuditMarkers, At: 7}
	batch := store.Batch{
		Updates: []kv.Update{{Key: "k.0", Op: kv.OpPut, Value: []byte("v"), Version: kv.Revision(1)}},
		Ops: []store.Op{
			{Key: store.MetaKey(store.MetaPendingAudit), Value: pending.AppendBytes(nil)},
			{Key: store.MetaKey(store.MetaUnmarked), Value: []byte("8")},
		},
	}
	for i := range marksAtOnce + 1 {
		mark := store.AppendKey(nil, store.SpaceUnconfirmed, fmt.Sprint("k.", i))
		batch.Ops = append(batch.Ops, store.Op{Key: mark, Value: []byte{}})
	}
	testkit.Must(t, s.Apply(ctx, &batch, kv.CursorAt(9)))
	want := Doubt{UpTo: 8, Unconfirmed: marksAtOnce + 1, Unmarked: true}
	if got := testkit.Value(DoubtOf(s)); got != want {
		t.Fatalf("got the doubt %+v, want %+v", got, want)
	}

	testkit.Must(t, ClearDoubt(ctx, s))
	if got := testkit.Value(DoubtOf(s)); got != (Doubt{}) {
		t.Errorf("got the doubt %+v, want none", got)
	}
	if _, found, err := store.RowHeader(s, "k.0"); !found || s.Cursor() != kv.CursorAt(9) {
		t.Errorf("got the row: %v (%v), and the cursor %v; want the row and revision 9", found, err, s.Cursor())
	}
}

func TestNodeHoldsBackItsExportWhileItSettles(t *testing.T) {
	doubtful := role{log: 1, doubt: 5}
	at := func(log int64, revision uint64) protocol.Position {
		return protocol.Position{Log: log, Revision: revision}
	}
	for name, c := range map[string]struct {
		n     newest
		own   role
		since uint64
		want  bool
	}{
		"it reaches the doubt":  {newest{at: at(1, 5)}, doubtful, 5, true},
		"before the doubt":      {newest{at: at(1, 4)}, doubtful, 0, false},
		"before the last start": {newest{at: at(1, 5)}, doubtful, 6, false},
		"it has a doubt":        {newest{at: at(1, 9), doubt: 2}, doubtful, 0, false},
		"of another log":        {newest{at: at(2, 9)}, doubtful, 0, false},
		"the node has no doubt": {newest{at: at(1, 9)}, role{log: 1}, 0, false},
	} {
		source := &Source{offered: make(chan struct{}, 1)}
		e := &exporter{Artifacts: &Artifacts{Source: source}, since: c.since}
		c.n.name = "a"
		if got, offered := e.settlesFrom(c.n, c.own), len(source.offered) > 0; got != c.want || offered != c.want {
			t.Errorf("%s: got held back %v and offered %v, want %v", name, got, offered, c.want)
		}

		e.settling.since = e.settling.since.Add(-minLease)
		if e.settlesFrom(c.n, c.own) {
			t.Errorf("%s: got an export held back for an artifact that the fold has not fetched, want none", name)
		}
		e.fetching.Add(1)
		if got := e.settlesFrom(c.n, c.own); got != c.want {
			t.Errorf("%s: got held back %v during a download, want %v", name, got, c.want)
		}
	}
}
