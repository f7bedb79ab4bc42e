package node

import (
	"context"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/reader"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// limitAccount sets the storage limit of a server's account. A limit of -1 is none.
func limitAccount(t *testing.T, s *natstest.Server, bytes int64) {
	limits := server.JetStreamAccountLimits{MaxMemory: -1, MaxStore: bytes, MaxStreams: -1, MaxConsumers: -1}
	account := natstest.Raw(s).GlobalAccount()
	testkit.Must(t, account.UpdateJetStreamLimits(map[string]server.JetStreamAccountLimits{"": limits}))
}

func countRecords(ctx context.Context, s *Stream, start reader.Start) (count int, err error) {
	_, err = s.Read(ctx, start, 0, false, reader.Each(func(r reader.Records) error {
		count += len(r.Records)
		return nil
	}))
	return count, err
}

// isServing reports whether the node answers other nodes' requests for the stream.
func isServing(s *Stream) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.serves != nil
}

func TestAFullAccountServesReads(t *testing.T) {
	ctx, srv := testkit.Context(t), natstest.New(t)
	leader, _ := testNode(t, srv)
	other, _ := testNode(t, srv)
	testkit.Must(t, leader.Create(ctx, addr, jslog.Config{}))
	for range 3 {
		testkit.Value(stream(t, leader).Append(ctx, one("record")))
	}
	testkit.Value(stream(t, leader).Fence(ctx, "token"))
	before := testkit.Value(stream(t, leader).ReadState(ctx))
	limitAccount(t, srv, 1)

	// The first request is forwarded. The refusal ends the lead, so each later one tries to take over.
	for _, n := range []*Node{other, leader, other} {
		if got, err := stream(t, n).ReadState(ctx); got != before || err != nil {
			t.Errorf("ReadState returns %+v, %v; want %+v", got, err, before)
		}
		for start, want := range map[reader.Start]int{{}: 3, {Kind: reader.FromTail, N: 1}: 1} {
			if got, err := countRecords(ctx, stream(t, n), start); got != want || err != nil {
				t.Errorf("a read from %+v returns %d records, %v; want %d", start, got, err, want)
			}
		}

		// A node whose takeover was refused turns the others away until it has unsubscribed.
		testkit.Eventually(t, "the first node no longer answers for the stream", func() bool {
			return !isServing(stream(t, leader))
		})
	}

	if err := leader.Ready(ctx); err == nil || !strings.Contains(err.Error(), "the NATS account is full") {
		t.Errorf("Ready returns %v, want the full account", err)
	}
	limitAccount(t, srv, -1)
	testkit.Retry(t, func() error { return leader.Ready(ctx) })
}

func TestAReadOfReplicasNamesAFullAccount(t *testing.T) {
	testkit.Long(t)
	ctx, cluster := testkit.Context(t), natstest.NewCluster(t, 3)
	n, _ := testNode(t, cluster.Servers[0])
	testkit.Must(t, n.Create(ctx, addr, jslog.Config{Replicas: 3}))
	testkit.Value(stream(t, n).Append(ctx, one("record")))
	for _, s := range cluster.Servers {
		limitAccount(t, s, 1)
	}

	for range 2 { // as the leader, and then as a node that can't take over
		_, err := countRecords(ctx, stream(t, n), reader.Start{})
		if err == nil {
			t.Fatal("a read that no write has confirmed succeeds")
		}
		if e := ErrorOf(err); e.Code != nova.CodeUnavailable || !strings.Contains(e.Error(), "account is full") {
			t.Errorf("the read fails with %s: %v; want unavailable, and the full account", e.Code, e)
		}
	}
}
