package node

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestFormatOfForwarding(t *testing.T) {
	for want, got := range map[string][]string{
		"Nova-Op Nova-Session Nova-Index Nova-Inbox": {hdrOp, hdrSession, hdrIndex, hdrInbox},
		"append fence stands open batch keep close": {
			opAppend, opFence, opReadState, opOpen, opBatch, opKeep, opClose,
		},
		"fenced missed invalid unavailable superseded indefinite": {
			kindFenced, kindMissed, kindInvalid, kindNothing, kindSuperseded, kindIndefinite,
		},
		"_NOVA.ended reconnected deleted": {subjectEnded, reconnected, deleted},
		"over kept":                       {inboxEnded, inboxAlive},
	} {
		testkit.Released(t, "the requests between nova's nodes", strings.Join(got, " "), want)
	}

	full := response{
		Start: nova.Position{SeqNum: 1, Timestamp: 2}, End: nova.Position{SeqNum: 3, Timestamp: 4},
		Tail: nova.Position{SeqNum: 5, Timestamp: 6}, Token: "t", Fence: 7, Match: 8, Beat: 9, Resigned: true,
		Kind: "fenced", Text: "why",
	}
	const want = `{"Start":{"SeqNum":1,"Timestamp":2},"End":{"SeqNum":3,"Timestamp":4},` +
		`"Tail":{"SeqNum":5,"Timestamp":6},"Token":"t","Fence":7,"Match":8,"Beat":9,"Resigned":true,` +
		`"Kind":"fenced","Text":"why"}`
	testkit.Released(t, "a leader's response", testkit.Value(json.Marshal(full)), want)

	var got response
	if err := json.Unmarshal([]byte(want), &got); err != nil || got != full {
		t.Errorf("read %+v, %v; want %+v", got, err, full)
	}
}

func TestFormatOfSubject(t *testing.T) {
	ctx := testkit.Context(t)
	n, _ := testNode(t, natstest.New(t))
	a := nova.Addr{Namespace: "bank", Stream: "ledger"}
	testkit.Must(t, n.Create(ctx, a, jslog.Config{}))

	s := testkit.Value(n.Stream(ctx, a))
	testkit.Released(t, "the subject of requests to a leader", s.subject("n1"), "_NOVA.n1.bank.ledger")
}
