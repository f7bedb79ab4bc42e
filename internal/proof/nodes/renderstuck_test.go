package nodes

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1/lbv1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/protocol"
)

// The sleeps and the times in this file are those of synctest bubbles.

// wantRenderProblem compares the failure of Render in the status. An empty text stands for none.
func wantRenderProblem(t *testing.T, db *fold.DB[lbv1fold.EdgeTables], text string) {
	t.Helper()
	synctest.Wait()
	s := db.Status()
	if text == "" {
		if len(s.Side) > 0 {
			t.Errorf("the status has %+v, want no failure", s.Side)
		}
		return
	}
	if len(s.Side) != 1 || s.Side[0].Part != "render" || !strings.Contains(s.Side[0].Error, text) {
		t.Errorf("the status has %+v, want %q", s.Side, text)
	}
	if problems := strings.Join(problemsOf(s), " "); !strings.Contains(problems, "FoldSideFailing") {
		t.Errorf("the problems are %q, want FoldSideFailing", problems)
	}
}

// behind returns a node that is ten updates into a backlog of over sixty, so that its route lacks its backend.
func (b *balancer) behind(options ...fold.Option) *fold.DB[lbv1fold.EdgeTables] {
	testkit.Must(b.T, b.open().Close())
	b.slowDown()
	b.moveRoute()
	db := foldtest.Open(b.T, lbv1fold.Edge, append(options, b.disk, nodetest.Log(b.T), func(c *fold.Config) {
		c.Buckets = func(string, fold.BucketConfig, bool) (kv.Bucket, error) { return b.log, nil }
	})...)
	time.Sleep(10 * time.Second)
	return db
}

func TestRenderIsCalledAndRetriedIfNoUpdatesCanArrive(t *testing.T) {
	for _, cause := range []string{"an outage", "a hook that fails"} {
		t.Run(cause, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBalancer(t)
				var down atomic.Bool
				db := b.behind(fold.Follow(func(context.Context, fold.Changes) error {
					if down.Load() {
						return errors.New("a service is down")
					}
					return nil
				}, lbv1fold.BackendDesc))
				if cause == "an outage" {
					b.log.Inject(kvtest.Fault{At: kvtest.PointOpen, Times: 1 << 20, Fail: true})
					b.log.LoseWatches()
				} else {
					down.Store(true)
				}
				var calls atomic.Int32
				go db.Render(t.Context(), func(context.Context, lbv1fold.EdgeTables) error {
					if calls.Add(1) < 3 {
						return errors.New("the proxy is not up yet")
					}
					return nil
				})
				time.Sleep(20 * time.Second)
				if got := calls.Load(); got != 3 {
					t.Errorf("%d calls, want two that fail and one that succeeds", got)
				}
			})
		})
	}
}

func TestARenderThatIsHeldBackIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalancer(t)
		db := b.behind()
		b.render(db)
		time.Sleep(31 * time.Second)
		wantRenderProblem(t, db, "held back")
		time.Sleep(5 * time.Minute)
		wantRenderProblem(t, db, "")
		b.calls.want(t, "green:3")
	})
}

func TestACallOfRenderThatHangsIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log keptLog
		db, goOn := foldtest.Open(t, lbv1fold.Edge, log.option()), make(chan struct{})
		go db.Render(t.Context(), func(context.Context, lbv1fold.EdgeTables) error { <-goOn; return nil })
		time.Sleep(29 * time.Second)
		wantRenderProblem(t, db, "")
		time.Sleep(2 * time.Second)
		wantRenderProblem(t, db, "has been running")
		if got := log.count("Render is stuck"); got != 1 {
			t.Errorf("the log has %d warnings, want 1", got)
		}
		close(goOn)
		wantRenderProblem(t, db, "")
	})
}

func TestAWaitCoversTheCallAfterAnAuditsRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalancer(t)
		b.putBackend("purged", "")
		testkit.Must(t, b.open().Close())
		b.log.RemoveMessage(b.log.Remove("backend.purged")) // a gap, which makes an audit due
		b.putBackend("last", "")
		b.log.Inject(kvtest.Fault{At: kvtest.PointList, Delay: 10 * time.Second})
		db, goOn := b.open(), make(chan struct{})
		go db.Render(t.Context(), func(ctx context.Context, tables lbv1fold.EdgeTables) error {
			seen := counts(ctx, tables)
			b.calls.add(seen)
			if seen == "1/2" {
				<-goOn
			}
			return nil
		})
		serving := func() protocol.Serving { return db.Node.Rendered(b.log.Bounds().Last).Serving }
		time.Sleep(time.Hour)
		if got := serving(); got != protocol.ServingBehind {
			t.Errorf("during the call after the removal the answer is %v, want ServingBehind", got)
		}
		close(goOn)
		b.calls.want(t, "1/3", "1/2")
		if got := serving(); got != protocol.ServingYes {
			t.Errorf("after that call the answer is %v, want ServingYes", got)
		}
	})
}
