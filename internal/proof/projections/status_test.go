package projections

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/foldprom"
)

func slowApply(each time.Duration, calls *atomic.Int64) applyFunc {
	return func(*tf.TallyTx, tf.TallyRecord) error {
		calls.Add(1)
		time.Sleep(each)
		return nil
	}
}

func TestSlowApplyIsBehindAndNotStuck(t *testing.T) {
	for _, batch := range []int{10, 0} {
		inWorld(t, func(w *world) {
			p := testkit.Value(w.project(w.open(w.TempDir()), slowApply(50*time.Millisecond, new(atomic.Int64)), options("1", batch)))
			testkit.Check(p.WaitHydrated(w.ctx))
			for range 20_000 {
				w.add(change("a"))
			}
			time.Sleep(2 * time.Minute)
			if s := p.Status(); s.Head != 20_000 || time.Since(s.BehindSince) < 110*time.Second || s.State != runtime.StateLive {
				w.Errorf("batch %d: %s, head %d, %v behind", batch, s.State, s.Head, time.Since(s.BehindSince))
			}
			testkit.Check(p.WaitApplied(w.ctx, runtime.Seq(w.tail())))
			if s := p.Status(); s.Pending != 0 || !s.BehindSince.IsZero() {
				w.Errorf("after catching up: %d pending since %v", s.Pending, s.BehindSince)
			}
		})
	}
}

func TestCloseEndsARebuild(t *testing.T) {
	inWorld(t, func(w *world) {
		dir, calls := w.TempDir(), new(atomic.Int64)
		w.fill(1, 5000)
		testkit.Check(w.live(dir, options("1", 0)).Close())
		p := testkit.Value(w.project(w.open(dir), slowApply(10*time.Millisecond, calls), options("2", 0)))
		time.Sleep(5 * time.Second)
		testkit.Check(p.Close())
		before := calls.Load()
		time.Sleep(time.Minute)
		if before == 0 || calls.Load() != before {
			w.Errorf("%d calls of apply at Close, %d later", before, calls.Load())
		}
		w.live(dir, options("2", 0))
	})
}

func TestRebuildThatHangsIsStuck(t *testing.T) {
	inWorld(t, func(w *world) {
		dir := w.TempDir()
		w.fill(1, 20)
		testkit.Check(w.live(dir, options("1", 0)).Close())
		hang, release := context.WithCancel(w.ctx)
		defer release()
		p := testkit.Value(w.project(w.open(dir), func(tx *tf.TallyTx, r tf.TallyRecord) error {
			time.Sleep(time.Second)
			if r.SeqNum == 5 {
				<-hang.Done()
			}
			return applyOf("2")(tx, r)
		}, options("2", 0)))
		time.Sleep(2 * runtime.DefaultStuckAfter)
		if s := p.Status(); s.State != runtime.StateStuck || s.Busy == nil || s.Busy.Part != runtime.StuckHook {
			w.Errorf("state %s, busy %v", s.State, s.Busy)
		}
		release()
		w.verify(p, "2")
		if p.Status().Ready() != nil {
			w.Error(p.Status().Ready())
		}
	})
}

// public returns what the routes without access control say about p.
func public(p *tf.TallyProjection) (text string) {
	h := foldhttp.New(foldhttp.Options{NoSocket: true})
	h.Add(foldprom.Target{Fold: p.Fold})
	for _, route := range []string{"/", "/statusz", "/readyz", "/rejected"} {
		answer := httptest.NewRecorder()
		h.ServeHTTP(answer, httptest.NewRequest("GET", route, nil))
		text += answer.Body.String()
	}
	return text
}

func TestSetAsideRecordsAreListed(t *testing.T) {
	inWorld(t, func(w *world) {
		p := w.live(w.TempDir(), options("1", 0))
		w.add(&pb.Change{Group: "g", Name: "a", Refuse: true})
		testkit.Check(p.Sync(w.ctx))
		text := public(p)
		for _, want := range []string{"<td>record 0</td>", `"record": "0"`, `"FoldSetAside"`} {
			if !strings.Contains(text, want) {
				w.Errorf("no %s in %s", want, text)
			}
		}
	})
}

func TestRejectionOfAFailedRebuildSaysWhy(t *testing.T) {
	inWorld(t, func(w *world) {
		dir, reason := w.TempDir(), errors.New("the name is too short")
		w.add(change("a"))
		testkit.Check(w.live(dir, options("1", 0)).Close())
		p := testkit.Value(w.project(w.open(dir), func(*tf.TallyTx, tf.TallyRecord) error {
			return fmt.Errorf("put: %w", &runtime.Rejection{Code: runtime.Validation, Err: reason})
		}, options("2", 0)))
		err := w.stopped(p)
		if text := public(p); !strings.Contains(text, "put: VALIDATION: the name is too short") || !errors.Is(err, reason) {
			w.Error(text)
		}
	})
}
