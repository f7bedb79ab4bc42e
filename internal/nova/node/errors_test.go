package node

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/sequencer"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestOutcomeOfAChange(t *testing.T) {
	n, _ := testNode(t, natstest.New(t))
	for cause, want := range map[error]string{
		fmt.Errorf("purge: %w", nats.ErrTimeout): "unavailable/unknown",
		context.DeadlineExceeded:                 "unavailable/unknown",
		nats.ErrNoResponders:                     "unavailable/",
		nova.NotWritten(nats.ErrTimeout):         "unavailable/nothing_written",
		jslog.ErrNotFound:                        "not_found/",
	} {
		if e := ErrorOf(n.change(func() error { return cause })); string(e.Code)+"/"+e.Outcome != want {
			t.Errorf("%v: got %s/%s, want %s", cause, e.Code, e.Outcome, want)
		}
	}
}

// TestForwardedErrors pins the JSON that nodes of different versions exchange.
func TestForwardedErrors(t *testing.T) {
	for suffix, e := range map[string]*nova.Error{
		`"Token":"g","Kind":"fenced"}`:                                 nova.Fenced("g"),
		`"Tail":{"SeqNum":7,"Timestamp":0},"Match":3,"Kind":"missed"}`: nova.Missed(3, nova.Position{SeqNum: 7}),
		`"Kind":"superseded"}`:                                         nova.NotWritten(sequencer.ErrSuperseded),
		`"Kind":"unavailable","Text":"no answer from the log"}`:        nova.NotWritten(sequencer.ErrTimeout),
		`"Kind":"indefinite","Text":"another node leads the stream"}`:  nova.MaybeWritten(sequencer.ErrSuperseded),
	} {
		a := responseOf(Result{}, e)
		b, err := json.Marshal(a)
		testkit.Must(t, err)
		if _, got := a.result(); !strings.HasSuffix(string(b), suffix) || nova.As(got, e.Code) == nil || got.Error() != e.Error() {
			t.Errorf("%v was sent as %s and received as %v", e, b, got)
		}
	}
}
