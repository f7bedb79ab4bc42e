package fleet

import (
	"encoding/json"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/fold/recovery/shares"
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// releasedJSON checks that v is written as want, and read from it. A new field passes if it is omitted when empty.
func releasedJSON[T any](t *testing.T, format string, v T, want string) {
	t.Helper()
	testkit.Released(t, format, testkit.Value(json.Marshal(v)), want)

	var got T
	if err := json.Unmarshal([]byte(want), &got); err != nil || !reflect.DeepEqual(got, v) {
		t.Errorf("%s: read %+v, %v; want %+v", format, got, err, v)
	}
}

func TestFormatOfRoster(t *testing.T) {
	e := entry{
		Name: "n1", Instance: "AB2", Labels: map[string]string{"zone": "a"}, Version: "v1",
		ForgetAfter: time.Minute, Every: time.Second, Strict: true, Import: "edge",
	}
	const want = `{"name":"n1","instance":"AB2","labels":{"zone":"a"},"version":"v1",` +
		`"forget_after":60000000000,"every":1000000000,"strict":true,"import":"edge"}`
	releasedJSON(t, "the roster", e, want)
	testkit.Released(t, "a node's second key in the roster", e.secondKey(), "n1=AB2")

	for _, key := range []string{"n1", "n1=AB2"} {
		stored := kv.Entry{Op: kv.OpPut, Key: key, Value: []byte(want)}
		if got := parseEntry(stored); got.Name != "n1" || got.Instance != "AB2" {
			t.Errorf("key %s: read %+v, want %+v", key, got, e)
		}
	}
}

func TestFormatOfQuestions(t *testing.T) {
	c := channel{bucket: "edge"}
	testkit.Released(t, "a question's subject", c.ask("AB2"), "_FOLD.edge.ask.AB2")
	testkit.Released(t, "the subject of a question for all", c.ask(everyone), "_FOLD.edge.ask.all")
	testkit.Released(t, "an answer's subject", natsperm.FleetReply("edge"), "_FOLD.edge.reply.")

	kinds := []string{askStatus, askServes, askReceived, askHeld, askCompare, askDoubt, askSplit, askSums, askList}
	testkit.Released(t, "the kinds of questions", fmt.Sprint(kinds),
		"[status serves received held compare doubt split sums list]")

	q := question{
		Kind: "serves", Writes: []write{{Key: "k", Log: 1, Revision: 2, UnixNano: 3, Removes: true}},
		Keys: []string{"a"}, Head: &settle.Head{Log: 4, Revision: 5, UnixNano: 6}, Render: true, FromRender: true,
		Page: 7, Cut: 8, From: "f", To: "t", Served: true, MaxBytes: 9,
	}
	releasedJSON(t, "a question", q, `{"kind":"serves","writes":[{"key":"k","log":1,"rev":2,"time":3,"removes":true}],`+
		`"keys":["a"],"head":{"log":4,"rev":5,"time":6},"render":true,"from_render":true,`+
		`"page":7,"cut":8,"from":"f","to":"t","served":true,"max_bytes":9}`)
}

func TestFormatOfAnswers(t *testing.T) {
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	a := answer{
		Instance: "AB2", Node: Node{Name: "n1"}, Serving: 1, Home: &home{Domain: "hub", Roster: at, Seen: at},
		Mirror:   &mirror{ID: 1, Compared: 2, Through: 3, Parted: true, Failed: true, Denied: true},
		Overlaps: true, OnHead: true, ShowsServed: true, HaltedAt: 4, Received: settle.Page{9},
		Working: true, Failed: true, Keys: []string{"a"}, Sums: []uint64{5}, Next: "b",
		Held: []held{{Cursor: 6, Revision: 7, Sum: 8, Keeps: true, Rejected: true, NoTable: true}},
	}
	releasedJSON(t, "an answer", a, `{"instance":"AB2","node":{"name":"n1","applied":"0"},"serving":1,`+
		`"home":{"domain":"hub","roster":"2026-01-02T03:04:05Z","seen":"2026-01-02T03:04:05Z"},`+
		`"mirror":{"id":1,"compared":2,"through":3,"parted":true,"failed":true,"denied":true},`+
		`"overlaps":true,"on_head":true,"shows_served":true,"halted_at":4,"received":"CQ==",`+
		`"working":true,"failed":true,"keys":["a"],"sums":[5],"next":"b",`+
		`"held":[{"cursor":6,"rev":7,"sum":8,"keeps":true,"rejected":true,"no_table":true}]}`)

	n := Node{
		Name: "n1", Labels: map[string]string{"zone": "a"}, Version: "v1", Heartbeat: at, Strict: true, Missing: true,
		Unreachable: true, Duplicate: true, Applied: 1, State: runtime.StateLive, Scope: "a.", Problems: []string{"p"},
		FailingKeys: []string{"f"}, Rows: new(uint64(2)), Key: "k", Code: "c", Detail: "d", Rejected: []string{"r"},
		RejectedKeys: 3, Reason: "why", MirrorUnchecked: true,
		Elections: []runtime.ElectionStatus{{
			Name: "e", Role: "leader", Reason: "r", HasLeader: true, VacantSince: at, Terms: 4, WorkFailures: 5,
			WorkError: "w", WorkFailedAt: at, WorkOverdueSince: at,
		}},
		Sessions: runtime.SessionStatus{Held: 1, InDoubt: 2, Rows: 3, Losses: 4, Waiting: 5, Failing: 6, Error: "s"},
	}
	releasedJSON(t, "a node in an answer", n, `{"name":"n1","labels":{"zone":"a"},"version":"v1",`+
		`"heartbeat":"2026-01-02T03:04:05Z","strict":true,"missing":true,"unreachable":true,"duplicate":true,`+
		`"applied":"1","state":"live","scope":"a.","problems":["p"],"failing_keys":["f"],"rows":2,"key":"k",`+
		`"code":"c","detail":"d","rejected":["r"],"rejected_keys":3,"reason":"why","mirror_unchecked":true,`+
		`"elections":[{"name":"e","role":"leader","reason":"r","has_leader":true,`+
		`"vacant_since":"2026-01-02T03:04:05Z","terms":4,"work_failures":5,"work_error":"w",`+
		`"work_failed_at":"2026-01-02T03:04:05Z","work_overdue_since":"2026-01-02T03:04:05Z"}],`+
		`"sessions":{"held":1,"in_doubt":2,"rows":3,"losses":4,"waiting":5,"failing":6,"error":"s"}}`)

	releasedJSON(t, "a node with keys of no table", Node{Name: "n1", Unmatched: 3},
		`{"name":"n1","applied":"0","unmatched":3}`)
	releasedJSON(t, "a node whose safety copy has later changes", Node{Name: "n1", Further: true},
		`{"name":"n1","applied":"0","further":true}`)

	serving := []protocol.Serving{
		protocol.ServingUnknown, protocol.ServingYes, protocol.ServingBehind, protocol.ServingOther,
		protocol.ServingRejected, protocol.ServingNever, protocol.ServingFailed,
	}
	testkit.Released(t, "the values of serving", fmt.Sprintf("%d", serving), "[0 1 2 3 4 5 6]")
}

func TestFormatOfRecovery(t *testing.T) {
	e := entry{Name: "n1", Instance: "AB2", Scope: "5c", Log: 1, InMemory: true}
	releasedJSON(t, "a node's place in the roster", e,
		`{"name":"n1","instance":"AB2","version":"","scope_sum":"5c","log":1,"in_memory":true}`)
	testkit.Released(t, "the sum of a scope", scopeSum(testkit.Value(kv.Prefixes("b.", "a."))), "8d84c7d9008fb602")

	releasedJSON(t, "a question about coverage", question{Kind: askServes, Coverage: true},
		`{"kind":"serves","coverage":true}`)
	releasedJSON(t, "its answer", answer{Coverage: &coverage{Log: 1, Settled: 2, CompleteTo: 3, MissedTo: 4}},
		`{"instance":"","node":{"name":"","applied":"0"},`+
			`"coverage":{"log":1,"settled":2,"complete_to":3,"missed_to":4}}`)
	releasedJSON(t, "a question about a permit", question{Kind: askPermit, Checked: "a."},
		`{"kind":"permit","checked":"a."}`)
}

// Nodes compare the sums of rows, and of ranges of rows.
func TestFormatOfSums(t *testing.T) {
	testkit.Released(t, "a row's sum", fmt.Sprintf("%016x", keySum("a.b", 7, []byte("one"))), "d93f54bbcde020e9")

	var a answer
	visit := summer(request{Keys: []string{"m"}}, &a)
	visit(storeKey("a.b"), keySum("a.b", 7, []byte("one")))
	visit(storeKey("c"), keySum("c", 8, nil))
	visit(storeKey("n"), keySum("n", 9, []byte("two")))
	testkit.Released(t, "the sums of ranges", testkit.Value(json.Marshal(a.Sums)),
		"[17749560708634509880,17860738794462553337]")
}

func TestFormatOfAnAccount(t *testing.T) {
	releasedJSON(t, "a question about a share", question{Kind: askUnwritten, Checked: "a."},
		`{"kind":"unwritten","checked":"a."}`)
	releasedJSON(t, "the announcement of a permit", question{Kind: askLook}, `{"kind":"look"}`)

	account := shares.Account{
		InMemory: true, Loading: true, LastRevision: 1, LastWritten: 2, MayLack: true, Drops: true, Rejected: 3,
		Fenced: true, WasKilled: true, Contact: &shares.Contact{Ago: 4, Interrupted: true},
	}
	releasedJSON(t, "an answer with an account", answer{Instance: "I", Account: &account},
		`{"instance":"I","node":{"name":"","applied":"0"},"account":{"in_memory":true,"loading":true,`+
			`"last_revision":1,`+
			`"last_written":2,"may_lack":true,"drops":true,"rejected":3,"fenced":true,"was_killed":true,`+
			`"contact":{"ago":4,"interrupted":true}}}`)
}
