package layout_test

import (
	"reflect"
	"testing"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

func evictingAt(revision uint64) kv.Cursor {
	return kv.Cursor{Version: kv.Revision(revision), SeenEvicting: true}
}

func TestFormatOfTheCompleteRecord(t *testing.T) {
	s := storeWith(t, evictingAt(17), nil)
	ops := testkit.Value(layout.AppendComplete(nil, s, evictingAt(30), true))
	if len(ops) != 1 {
		t.Fatalf("got the ops %v, want one", ops)
	}
	testkit.Released(t, "the key of the record", ops[0].Key, "M.complete")
	testkit.Released(t, "the record", ops[0].Value, "17")
}

func TestAppendComplete(t *testing.T) {
	key := store.MetaKey("complete")
	forget := []store.Op{{Key: key, Delete: true}}

	for name, c := range map[string]struct {
		records     map[string]string
		next        kv.Cursor
		auditBegins bool
		want        []store.Op
	}{
		"an ordinary commit":    {next: evictingAt(30)},
		"the log never evicted": {next: kv.CursorAt(30), auditBegins: true},
		"another log":           {next: evictingAt(0), want: forget},
		"a former mirror": {
			records: map[string]string{"mirror": "1"}, next: evictingAt(30), auditBegins: true, want: forget,
		},
		"not all is settled": {
			records: map[string]string{"settled": "9"}, next: evictingAt(30), auditBegins: true,
			want: []store.Op{{Key: key, Value: []byte("9")}, {Key: store.MetaKey("passed"), Value: []byte("9 17")}},
		},
	} {
		got, err := layout.AppendComplete(nil, storeWith(t, evictingAt(17), c.records), c.next, c.auditBegins)
		if err != nil || !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %v and %v, want %v", name, got, err, c.want)
		}
	}
}

func TestReceivedRevisions(t *testing.T) {
	missed := string(kv.PendingAudit{Why: kv.AuditListing, At: 4}.AppendBytes(nil))

	for name, c := range map[string]struct {
		records map[string]string
		want    []uint64
	}{
		"no audit is pending":     {map[string]string{"complete": "2"}, []uint64{1, 2, 3, 4, 5, 6}},
		"not all is settled":      {map[string]string{"settled": "2"}, []uint64{1, 2}},
		"a gap":                   {map[string]string{"owed": missed, "complete": "2"}, []uint64{1, 2, 5, 6}},
		"a gap of unknown extent": {map[string]string{"owed": missed}, []uint64{5, 6}},
		"a mirror":                {map[string]string{"mirror": "1"}, nil},
	} {
		snapshot := testkit.Value(storeWith(t, evictingAt(6), c.records).Snapshot())
		received := testkit.Value(layout.ReadReceived(snapshot))
		testkit.Must(t, snapshot.Close())

		var got []uint64
		for revision := range uint64(8) {
			if received.Has(revision) {
				got = append(got, revision)
			}
		}
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestFormatOfThePassedRecord(t *testing.T) {
	s := storeWith(t, evictingAt(17), map[string]string{"settled": "9"})
	ops := testkit.Value(layout.AppendComplete(nil, s, evictingAt(30), true))
	testkit.Released(t, "the key of the record", ops[len(ops)-1].Key, "M.passed")
	testkit.Released(t, "the record", ops[len(ops)-1].Value, "9 17")
}

func TestPassedRevisions(t *testing.T) {
	type records = map[string]string
	missed := string(kv.PendingAudit{Why: kv.AuditListing, At: 40}.AppendBytes(nil))
	gapAfter := func(revision uint64) layout.Received {
		return layout.Received{Settled: 50, CompleteTo: revision, MissedTo: 40}
	}

	for name, c := range map[string]struct {
		records records
		want    layout.Received
	}{
		"not all is settled":     {records{"settled": "9"}, layout.Received{Settled: 50}},
		"a gap of a quiet node":  {records{"owed": missed, "complete": "9"}, gapAfter(9)},
		"a gap of a busy node":   {records{"owed": missed, "complete": "9", "passed": "9 17"}, gapAfter(17)},
		"an earlier gap's trace": {records{"owed": missed, "complete": "20", "passed": "9 17"}, gapAfter(20)},
		"a mirror":               {records{"mirror": "1"}, layout.Received{}},
	} {
		snapshot := testkit.Value(storeWith(t, evictingAt(50), c.records).Snapshot())
		if got, err := layout.ReadPassed(snapshot); got != c.want || err != nil {
			t.Errorf("%s: got %+v and %v, want %+v", name, got, err, c.want)
		}
		testkit.Must(t, snapshot.Close())
	}
}
