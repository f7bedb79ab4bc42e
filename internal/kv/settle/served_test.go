package settle

import (
	"testing"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

func TestServes(t *testing.T) {
	head := Head{Log: 100, Revision: 10, UnixNano: 200}
	at := func(revision uint64, time int64) protocol.Moment {
		return protocol.Moment{Revision: revision, UnixNano: time}
	}
	for name, c := range map[string]struct {
		node Node
		want protocol.Serving
	}{
		"stopped at the head":             {Node{Log: 100, Settled: 10, Newest: at(10, 200)}, protocol.ServingYes},
		"at the head, and not settled":    {Node{Log: 100, Settled: 9, Newest: at(10, 200), Watching: true}, protocol.ServingBehind},
		"a scope without messages":        {Node{Log: 100, Settled: 10, Watching: true}, protocol.ServingYes},
		"a later mirror without messages": {Node{Log: 150, Settled: 10, Watching: true}, protocol.ServingYes},
		"an earlier mirror of this log":   {Node{Log: 50, Settled: 10, Newest: at(5, 120), Watching: true}, protocol.ServingYes},
		"a mirror of an earlier log":      {Node{Log: 50, Settled: 10, Newest: at(5, 60), Watching: true}, protocol.ServingBehind},
		"a mirror with a lost tail":       {Node{Log: 150, Settled: 10, Newest: at(10, 180), Watching: true}, protocol.ServingBehind},
		"unconfirmed rows":                {Node{Log: 100, Settled: 10, Newest: at(10, 200), Unconfirmed: true}, protocol.ServingOther},
	} {
		if got := Serves(head, c.node); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestReceiptsForgetWhatMayBeUsedAgain(t *testing.T) {
	var r Receipts
	add := func(revision uint64, key string, op kv.Op) {
		r.Add([]kv.Update{{Key: key, Op: op, Version: kv.Revision(revision)}})
	}
	expect := func(revision uint64, want Receipt) {
		t.Helper()
		if got := r.Page(revision / PageRevisions).At(revision); got != want {
			t.Errorf("revision %d: got %d, want %d", revision, got, want)
		}
	}
	r.Resume(1, 0)
	add(1, "a", kv.OpDelete)
	add(2, kv.CheckKey(0), kv.OpPut)
	add(4, "a", kv.OpAgedOut)
	add(PageRevisions, "a", kv.OpPut)
	for revision, want := range []Receipt{NotReceived, UserWrite, Bookkeeping, NotReceived, Bookkeeping} {
		expect(uint64(revision), want)
	}
	expect(PageRevisions, UserWrite)

	r.Resume(1, 2)
	expect(2, Bookkeeping)
	expect(4, NotReceived)
	expect(PageRevisions, NotReceived)

	const reused = Pages * PageRevisions // it takes the place of the first page
	add(reused, "a", kv.OpPut)
	expect(1, NotReceived)
	expect(reused, UserWrite)
	expect(reused+1, NotReceived)

	r.Resume(2, reused)
	expect(reused, NotReceived)
}
