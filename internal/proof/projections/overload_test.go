package projections

import (
	"context"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime/protocol"
)

// Decisions take 2 ms of virtual time, and twice as many arrive as can be made.
func TestOverloadKeepsTheThroughput(t *testing.T) {
	for _, timeout := range []time.Duration{100 * time.Millisecond, time.Second} {
		inWorld(t, func(w *world) {
			p := w.live(w.TempDir(), options("1", 0))
			w.answer = func(land landFunc) protocol.DecideAnswer { time.Sleep(2 * time.Millisecond); return land() }
			decide := func(v tf.TallyView) ([]*pb.Change, error) {
				w.total(v, "a")
				time.Sleep(2 * time.Millisecond)
				return []*pb.Change{change("a")}, nil
			}
			var callers sync.WaitGroup
			defer callers.Wait()
			for second := range 4 {
				before := w.tail()
				for range 1000 {
					time.Sleep(time.Millisecond + 17)
					callers.Go(func() {
						ctx, cancel := context.WithTimeout(w.ctx, timeout)
						defer cancel()
						_, _ = p.Decide(ctx, decide) // half must time out
					})
				}
				if n := w.tail() - before; n < 250 {
					w.Errorf("timeout %v: %d records in second %d, of 500 that are possible", timeout, n, second)
				}
			}
		})
	}
}

func TestDecideContinuesAfterApplyEndsItsGoroutine(t *testing.T) {
	inWorld(t, func(w *world) {
		p := testkit.Value(w.project(w.open(w.TempDir()), func(tx *tf.TallyTx, r tf.TallyRecord) error {
			if r.Value.Name == "exit" {
				runtime.Goexit()
			}
			return applyOf("1")(tx, r)
		}, options("1", 0)))
		exits := &caller{f: always(change("exit")), timeout: time.Second}
		w.together(p, nil, exits)
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		if _, err := p.Decide(ctx, always(change("a"))); err != nil || exits.err == nil {
			w.Errorf("the call that exited: %v; the next: %v", exits.err, err)
		}
	})
}
