package sequencer

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// overlapLog counts the frames that are sent before the previous message is answered.
type overlapLog struct {
	Log
	unanswered, overlaps atomic.Uint64
}

func (l *overlapLog) Chain(node string, replies func(jslog.Reply)) (Chain, error) {
	c, err := l.Log.Chain(node, func(r jslog.Reply) {
		l.unanswered.CompareAndSwap(r.ID, 0)
		replies(r)
	})
	return overlapChain{c, l}, err
}

type overlapChain struct {
	Chain
	log *overlapLog
}

func (c overlapChain) Send(id uint64, m jslog.Message) error {
	if c.log.unanswered.Swap(id) != 0 && !m.Opens { // a new epoch may follow a lost answer
		c.log.overlaps.Add(1)
	}
	return c.Chain.Send(id, m)
}

// TestReplicasGivenLater: a stream of one server has one control subject, and keeps it when it is given replicas. Its leader
// then sends one message after the other, and stores every batch.
//
// Recoveries are allowed. nats-server acknowledges a message before it releases the subject that it checked, so it can
// refuse the next one.
func TestReplicasGivenLater(t *testing.T) {
	c := natstest.NewCluster(t, 3)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	retry := func(f func(context.Context) error) { // a request that is sent during an election gets no answer
		t.Helper()
		testkit.Retry(t, func() error {
			attempt, cancel := context.WithTimeout(ctx, 5*time.Second) // Real time: it ends one try.
			defer cancel()
			return f(attempt)
		})
	}
	nc, js := join(t, c)
	log, err := jslog.NewClient(nc, js, time.Minute).Create(ctx, addr, jslog.Config{Replicas: 1})
	if err != nil {
		t.Fatal(err)
	}
	if n := log.InFlight(); n != 0 {
		t.Errorf("%d messages may be in flight on one server", n)
	}
	retry(func(ctx context.Context) error {
		s, err := js.Stream(ctx, jslog.StreamName(addr))
		if err != nil {
			return err
		}
		info := s.CachedInfo()
		if config := info.Config; config.Replicas != 3 {
			config.Replicas = 3
			if _, err := js.UpdateStream(ctx, config); err != nil {
				return err
			}
		}
		if c := info.Cluster; c == nil || c.Leader == "" || len(c.Replicas) != 2 || !c.Replicas[0].Current || !c.Replicas[1].Current {
			return fmt.Errorf("no leader of three: %+v", c)
		}
		return nil
	})
	var l *Leader
	counted := &overlapLog{Log: OfJetStream(log)}
	retry(func(context.Context) (err error) {
		l, err = Start(ctx, counted, Options{Node: "one", WindowBytes: 1 << 20, RecoverTimeout: 2 * time.Minute})
		return err
	})
	if n := log.InFlight(); n != 1 {
		t.Errorf("%d messages may be in flight on replicas", n)
	}
	const n = 40
	results := make(chan Result, n)
	for i := range n { // each of them is a frame
		if err := l.Submit(ctx, Append{Records: bodies(string(make([]byte, fullFrame/2)) + strconv.Itoa(i))}, func(r Result) { results <- r }); err != nil {
			t.Fatal(err)
		}
	}
	for range n {
		if r := testkit.Receive(t, "the result of a batch", results); r.Err != nil {
			t.Error(r.Err)
		}
	}
	if n := counted.overlaps.Load(); n > 0 {
		t.Errorf("%d frames were sent while another was in flight", n)
	}
	if err := l.Stop(ctx); err != nil {
		t.Error(err)
	}
}
