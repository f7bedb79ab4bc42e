package projections

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	pb "github.com/typedfold/fold/internal/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/foldtest/gen/tally/v1/tallyv1fold"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/foldprom"
)

func TestSlowApplyShowsItsLag(t *testing.T) {
	inWorld(t, func(w *world) {
		p := must(w.project(w.open(w.TempDir()), func(*tf.TallyTx, tf.TallyRecord) error {
			time.Sleep(10 * time.Millisecond)
			return nil
		}, options("1", 10)))
		check(p.WaitHydrated(w.ctx))
		for range 30_000 {
			w.add(change("a"))
		}
		time.Sleep(2 * time.Minute)
		if s := p.Status(); s.Head+s.Pending != 30_000 || time.Since(s.BehindSince) < 110*time.Second {
			w.Errorf("head %d, %d pending, %v behind", s.Head, s.Pending, time.Since(s.BehindSince))
		}
		check(p.WaitApplied(w.ctx, fold.Seq(w.tail())))
		if s := p.Status(); s.Pending != 0 || !s.BehindSince.IsZero() {
			w.Errorf("after catching up: %d pending since %v", s.Pending, s.BehindSince)
		}
	})
}

func TestRebuildThatHangsIsStuck(t *testing.T) {
	inWorld(t, func(w *world) {
		dir := w.TempDir()
		w.fill(1, 20)
		check(w.live(dir, options("1", 0)).Close())
		hang, release := context.WithCancel(w.ctx)
		defer release()
		p := must(w.project(w.open(dir), func(tx *tf.TallyTx, r tf.TallyRecord) error {
			<-hang.Done()
			return applyOf("2")(tx, r)
		}, options("2", 0)))
		time.Sleep(2 * fold.DefaultStuckAfter)
		if s := p.Status(); s.State != fold.StateStuck || s.Busy == nil || s.Busy.Part != fold.StuckHook {
			w.Errorf("state %s, busy %v", s.State, s.Busy)
		}
		release()
		if w.verify(p, "2"); p.Status().Ready() != nil {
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
		w.add(&pb.Change{Group: "g", Name: "a", Refuse: true})
		text := public(w.live(w.TempDir(), options("1", 0)))
		for _, want := range []string{"<td>record 0</td>", `"record": "0"`, `"FoldSetAside"`} {
			if !strings.Contains(text, want) {
				w.Errorf("no %s in %s", want, text)
			}
		}
	})
}

func TestRejectionOfAFailedRebuildQuotesNoValue(t *testing.T) {
	inWorld(t, func(w *world) {
		dir, reason := w.TempDir(), errors.New("hunter2 is too short")
		w.add(change("a"))
		check(w.live(dir, options("1", 0)).Close())
		p := must(w.project(w.open(dir), func(*tf.TallyTx, tf.TallyRecord) error {
			return fmt.Errorf("put: %w", &fold.Rejection{Code: fold.Validation, Err: reason})
		}, options("2", 0)))
		err := w.stopped(p)
		if text := err.Error() + public(p); strings.Contains(text, "hunter2") || !strings.Contains(text, "put: VALIDATION") || !errors.Is(err, reason) {
			w.Error(text)
		}
	})
}
