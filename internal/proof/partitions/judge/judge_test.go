package judge

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
)

// inTurn makes a history of calls that do not overlap.
func inTurn(calls []*Call, entries []Entry) *History {
	for i, c := range calls {
		c.Begin, c.End = time.Duration(2*i)*time.Second, time.Duration(2*i+1)*time.Second
	}
	return &History{calls, entries}
}

// bucket is a correct history with each verb of a table and each outcome.
func bucket() *History {
	return inTurn([]*Call{
		{ID: "absent", Verb: Get, Key: "a", Outcome: OK},
		{ID: "create", Verb: Create, Key: "a", Outcome: OK, Rev: 1},
		{ID: "exists", Verb: Create, Key: "a", Outcome: Conflict},
		{ID: "update", Verb: Update, Key: "a", At: 1, Outcome: OK, Rev: 2},
		{ID: "behind", Verb: Update, Key: "a", At: 1, Outcome: Conflict},
		{ID: "get", Verb: Get, Key: "a", Outcome: OK, Saw: "update"},
		{ID: "mutate", Verb: Mutate, Key: "a", Outcome: OK, Rev: 3},
		{ID: "decline", Verb: Decline, Key: "a", Outcome: OK, Saw: "mutate"},
		{ID: "batch", Verb: Batch, Key: "a", At: 3, Outcome: OK, Rev: 5},
		{ID: "delete", Verb: Delete, Key: "a", At: 5, Outcome: OK, Rev: 6},
		{ID: "late", Verb: Put, Key: "a", Outcome: Unknown},
		{ID: "before late", Verb: Get, Key: "a", Outcome: OK},
		{ID: "dropped", Verb: Put, Key: "a", Outcome: Unknown},
		{ID: "outage", Verb: Put, Key: "a", Outcome: NotWritten},
		{ID: "fence", Verb: Fence, Outcome: OK, Rev: 71},
		{ID: "deposed", Verb: Put, Key: "a", Outcome: FencedOut},
		{ID: "holder", Verb: Put, Key: "a", Token: "fence", Outcome: OK, Rev: 72},
		{ID: "refused delete", Verb: Delete, Key: "a", Token: "fence", At: 72, Outcome: NotWritten},
		{ID: "unknown delete", Verb: Delete, Key: "a", Token: "fence", At: 72, Outcome: Unknown},
	}, []Entry{
		{Rev: 1, Key: "a", ID: "create"},
		{Rev: 2, Key: "a", ID: "update"},
		{Rev: 3, Key: "a", ID: "mutate", Saw: "update"},
		{Rev: 4, Key: "b", ID: "batch"},
		{Rev: 5, Key: "a", ID: "batch"},
		{Rev: 6, Key: "a", Deleted: true},
		{Rev: 7, Key: "a", ID: "late"},
		{Rev: 8, ID: "fence", Fence: true},
		{Rev: 72, Key: "a", ID: "holder"},
		{Rev: 73, Key: "a", Deleted: true},
	})
}

// stream is a correct history of a nova stream.
func stream() *History {
	return inTurn([]*Call{
		{ID: "append", Verb: Append, Outcome: OK, Rev: 2},
		{ID: "miss", Verb: Match, Outcome: Conflict},
		{ID: "fence", Verb: Fence, Outcome: OK, Rev: 2},
		{ID: "match", Verb: Match, Token: "fence", At: 2, Outcome: OK, Rev: 4},
		{ID: "tail", Verb: Tail, Outcome: OK, Rev: 4},
	}, []Entry{
		{Rev: 1, ID: "append"}, {Rev: 2, ID: "append"},
		{Rev: 2, ID: "fence", Fence: true},
		{Rev: 3, ID: "match"}, {Rev: 4, ID: "match"},
	})
}

// values is a correct history of rows with unique values.
func values() *History {
	type wants = map[string][]string
	return inTurn([]*Call{
		{ID: "first", Verb: Put, Key: "a", Outcome: OK, Rev: 1},
		{ID: "second", Verb: Create, Key: "b", Outcome: OK, Rev: 2},
		{ID: "taken", Verb: Put, Key: "c", Wants: wants{"c": {"w", "y"}}, Outcome: Duplicate},
		{ID: "swap", Verb: Batch, Key: "a", At: 1, Outcome: OK, Rev: 4},
		{ID: "keep", Verb: Put, Key: "a", Outcome: OK, Rev: 5},
		{ID: "twins", Verb: Apply, Key: "c", Wants: wants{"c": {"w"}, "d": {"w"}}, Outcome: Duplicate},
		{ID: "move", Verb: Apply, Key: "c", Outcome: OK, Rev: 8},
		{ID: "release", Verb: Delete, Key: "b", At: 3, Outcome: OK, Rev: 9},
		{ID: "late", Verb: Put, Key: "d", Outcome: Unknown},
		{ID: "after late", Verb: Put, Key: "a", Wants: wants{"a": {"x"}}, Outcome: Duplicate},
	}, []Entry{
		{Rev: 1, Key: "a", ID: "first", Values: "x y"},
		{Rev: 2, Key: "b", ID: "second", Values: "z"},
		{Rev: 3, Key: "b", ID: "swap", Values: "x y"},
		{Rev: 4, Key: "a", ID: "swap", Values: "z"},
		{Rev: 5, Key: "a", ID: "keep", Values: "z"},
		{Rev: 6, Key: "c", ID: "move", Values: "z"},
		{Rev: 7, Key: "a", ID: "move"},
		{Rev: 9, Key: "b", Deleted: true},
		{Rev: 10, Key: "d", ID: "late", Values: "x"},
	})
}

// transactions is a correct history in which each of two transactions reads both rows, and writes one.
func transactions() *History {
	type read = map[string]string
	writes := func(key string) map[string][]string { return map[string][]string{key: nil} }
	return inTurn([]*Call{
		{ID: "first", Verb: Transact, Read: read{"a": "", "b": ""}, Wants: writes("a"), Outcome: OK, Rev: 2},
		{ID: "second", Verb: Transact, Read: read{"a": "first", "b": ""}, Wants: writes("b"), Outcome: OK, Rev: 4},
		{ID: "reader", Verb: Transact, Read: read{"a": "first", "b": "second"}, Outcome: OK},
		{ID: "third", Verb: Transact, Read: read{"b": "second"}, Wants: writes("b"), Outcome: Unknown},
		{ID: "loser", Verb: Transact, Read: read{"a": ""}, Wants: writes("a"), Outcome: Conflict},
	}, []Entry{{Rev: 2, Key: "a", ID: "first"}, {Rev: 4, Key: "b", ID: "second"}, {Rev: 5, Key: "b", ID: "third"}})
}

// miss makes a transaction have found no row at a key.
func miss(id, key string) plant { return change(id, func(c *Call) { c.Read[key] = "" }) }

// A plant changes a correct history.
type plant func(*History)

func change(id string, f func(*Call)) plant {
	return func(h *History) { f(h.Calls[slices.IndexFunc(h.Calls, func(c *Call) bool { return c.ID == id })]) }
}

func answer(id string, o Outcome) plant { return change(id, func(c *Call) { c.Outcome = o }) }

func store(entries ...Entry) plant {
	return func(h *History) { h.Entries = append(h.Entries, entries...) }
}

func lose(rev uint64) plant {
	return func(h *History) {
		h.Entries = slices.DeleteFunc(h.Entries, func(e Entry) bool { return e.Rev == rev })
	}
}

func give(rev uint64, values string) plant {
	return func(h *History) {
		h.Entries[slices.IndexFunc(h.Entries, func(e Entry) bool { return e.Rev == rev })].Values = values
	}
}

// wantInstead makes a call want one value for each of some rows.
func wantInstead(id string, byKey map[string]string) plant {
	return change(id, func(c *Call) {
		clear(c.Wants)
		for key, value := range byKey {
			c.Wants[key] = []string{value}
		}
	})
}

func call(c Call) plant {
	return func(h *History) { *h = *inTurn(append(h.Calls, &c), h.Entries) }
}

func TestCorrectHistoriesPass(t *testing.T) {
	all := map[string]*History{
		"bucket": bucket(), "stream": stream(), "values": values(), "transactions": transactions(),
	}
	for name, h := range all {
		if got := Check(*h, testkit.Patience); len(got) > 0 {
			t.Errorf("%s: got %v, want no finding", name, got)
		}
	}
}

func TestPlantedAnomaliesAreFound(t *testing.T) {
	for _, c := range []struct {
		name    string
		history func() *History
		plant   plant
		want    Rule
	}{
		{"a put twice", bucket, store(Entry{Rev: 74, Key: "a", ID: "holder"}), StoredTwice},
		{"a fence twice", bucket, store(Entry{Rev: 74, ID: "fence", Fence: true}), StoredTwice},
		{"an append twice", stream, store(Entry{Rev: 5, ID: "match"}, Entry{Rev: 6, ID: "match"}), StoredTwice},

		{"a lost put", bucket, answer("dropped", OK), Lost},
		{"another revision", bucket, change("holder", func(c *Call) { c.Rev++ }), Lost},
		{"a revision before the fence", bucket, change("fence", func(c *Call) { c.Rev = 7 }), Lost},
		{"two deletes with one marker", bucket,
			call(Call{ID: "rival", Verb: Delete, Key: "a", At: 5, Outcome: OK, Rev: 6}), Lost},

		{"a stored conflict", bucket, answer("update", Conflict), RefusedButStored},
		{"a stored not written", bucket, answer("batch", NotWritten), RefusedButStored},
		{"a stored fenced out", bucket, answer("create", FencedOut), RefusedButStored},
		{"a stored other error", bucket, answer("mutate", Failed), RefusedButStored},
		{"a stored delete", bucket, answer("unknown delete", Conflict), RefusedButStored},
		{"a stored fence", bucket, answer("fence", NotWritten), RefusedButStored},
		{"a stored miss", stream, answer("match", Conflict), RefusedButStored},

		{"half a batch", bucket, lose(4), Torn},
		{"a stranger's row", bucket, store(Entry{Rev: 74, Key: "a", ID: "stranger"}), Unexplained},
		{"a stranger's delete", bucket, store(Entry{Rev: 74, Key: "b", Deleted: true}), Unexplained},

		{"an update at a stale revision", bucket, change("batch", func(c *Call) { c.At = 2 }), ConditionIgnored},
		{"a create of a row", bucket, change("holder", func(c *Call) { c.Verb = Create }), ConditionIgnored},
		{"a lost update", bucket, func(h *History) { h.Entries[2].Saw = "create" }, ConditionIgnored},
		{"a match at a stale tail", stream, change("match", func(c *Call) { c.At = 0 }), ConditionIgnored},

		{"a put with an old token", bucket, change("holder", func(c *Call) { c.Token = "" }), PassedFence},
		{"an append with an old token", stream, change("match", func(c *Call) { c.Token = "" }), PassedFence},
		{"a holder is fenced out", bucket, change("deposed", func(c *Call) { c.Token = "fence" }), FalselyFenced},

		{"a value in two rows for a while", values, give(2, "y z"), SharedValue},
		{"a put that takes a value back", values, give(5, "x"), SharedValue},
		{"half a swap", values, give(4, "x z"), SharedValue},
		{"a plan that copies a value", values, give(7, "z"), SharedValue},
		{"a late put of a taken value", values, give(10, "z"), SharedValue},

		{"a value that nobody has", values, wantInstead("taken", map[string]string{"c": "w"}), FalseDuplicate},
		{"the row's own value", values, wantInstead("taken", map[string]string{"a": "x"}), FalseDuplicate},
		{"a released value", values, wantInstead("after late", map[string]string{"a": "y"}), FalseDuplicate},
		{"a refused swap", values, wantInstead("taken", map[string]string{"a": "z", "b": "x"}), FalseDuplicate},
		{"a value from the future", values, change("taken", func(c *Call) { c.Begin, c.End = -2, -1 }), FalseDuplicate},
		{"a rival that was never stored", values, lose(10), FalseDuplicate},
		{"a stored duplicate", values, answer("keep", Duplicate), RefusedButStored},
		{"half a plan", values, lose(7), Torn},
		{"a put with a conflict", values, answer("taken", Conflict), FalseConflict},

		{"write skew", transactions, miss("second", "a"), NotSerializable},
		{"a lost update", transactions, miss("third", "b"), NotSerializable},
		{"a torn read", transactions, miss("reader", "a"), NotSerializable},
		{"a stale transaction", transactions, miss("reader", "b"), NotSerializable},

		{"a stale get", bucket, change("get", func(c *Call) { c.Saw = "create" }), NotLinearizable},
		{"a get from the future", bucket, change("get", func(c *Call) { c.Saw = "mutate" }), NotLinearizable},
		{"a stale decline", bucket, change("decline", func(c *Call) { c.Saw = "update" }), NotLinearizable},
		{"a conflict at the current revision", bucket, change("behind", func(c *Call) { c.At = 2 }), NotLinearizable},
		{"a conflict without a row", bucket, change("exists", func(c *Call) { c.Key = "c" }), NotLinearizable},
		{"a miss at the tail", stream, change("miss", func(c *Call) { c.At = 2 }), NotLinearizable},
		{"a stale tail", stream, change("tail", func(c *Call) { c.Rev = 2 }), NotLinearizable},
		{"a tail inside an append", stream, change("tail", func(c *Call) { c.Begin, c.Rev = 0, 3 }), NotLinearizable},
		{"writes out of order", stream,
			change("append", func(c *Call) { c.Begin, c.End = time.Hour, 2*time.Hour }), NotLinearizable},
	} {
		h := c.history()
		c.plant(h)
		got := Check(*h, testkit.Patience)
		if !slices.ContainsFunc(got, func(f Finding) bool { return f.Rule == c.want }) {
			t.Errorf("%s: got %v, want %q", c.name, got, c.want)
		}
	}
}

func TestAFindingNamesTheStaleRead(t *testing.T) {
	h := bucket()
	change("decline", func(c *Call) { c.Saw = "update" })(h)
	if got := Check(*h, testkit.Patience); len(got) != 1 || !strings.Contains(got[0].Detail, "decline decline") {
		t.Errorf("got %v, want one finding that names the call decline", got)
	}
}

func TestADuplicateIsTrueIfItsRivalMayOverlapTheCall(t *testing.T) {
	h := values()
	wantInstead("after late", map[string]string{"a": "y"})(h)
	answer("release", Unknown)(h) // so the row may have kept the value until any later time
	if got := Check(*h, testkit.Patience); len(got) > 0 {
		t.Errorf("got %v, want no finding", got)
	}
}

func TestATimeoutIsAFinding(t *testing.T) {
	if got := Check(*stream(), 0); len(got) != 1 || got[0].Rule != Undecided {
		t.Errorf("got %v, want only %q", got, Undecided)
	}
}
