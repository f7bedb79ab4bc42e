package node

import (
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/reader"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestAFullServerServesReads(t *testing.T) {
	const full = "the storage of the NATS server is full"
	ctx := testkit.Context(t)
	srv := natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
		o.JetStreamMaxStore = 1 << 20
		o.JetStreamMaxMemory = 1 << 20
	}})
	leader, _ := testNode(t, srv)
	other, _ := testNode(t, srv)
	testkit.Must(t, leader.Create(ctx, addr, jslog.Config{}))

	var stored int
	var refused error
	for ; stored < 20; stored++ {
		if _, refused = stream(t, leader).Append(ctx, one(strings.Repeat("x", 200<<10))); refused != nil {
			break
		}
	}
	if refused == nil {
		t.Fatal("the server does not get full")
	}
	if e := ErrorOf(refused); e.Outcome != nova.NothingWritten || !strings.Contains(e.Error(), full) {
		t.Errorf("Append returns %v; want that nothing was written, since %s", e, full)
	}

	for _, n := range []*Node{other, leader} {
		var got int
		testkit.Retry(t, func() (err error) { // the leader may still be stepping down
			got, err = countRecords(ctx, stream(t, n), reader.Start{})
			return err
		})
		if got != stored {
			t.Errorf("a read returns %d records, want %d", got, stored)
		}
	}
	if err := leader.Ready(ctx); err == nil || !strings.Contains(err.Error(), full) {
		t.Errorf("Ready returns %v, want that %s", err, full)
	}
}
