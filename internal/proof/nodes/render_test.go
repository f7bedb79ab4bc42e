package nodes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	lbv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1/lbv1fold"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	tallyv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
)

// The sleeps and the times in this file are those of synctest bubbles.

// renderCalls records what the calls of a function of Render have seen.
type renderCalls struct {
	mu   sync.Mutex
	seen []string
}

func (c *renderCalls) add(seen any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.seen = append(c.seen, fmt.Sprint(seen))
}

// want waits until the bubble is idle, and compares.
func (c *renderCalls) want(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Equal(c.seen, want) {
		t.Fatalf("the calls have seen %q, want %q", c.seen, want)
	}
}

// counts returns the numbers of routes and backends.
func counts(ctx context.Context, tables lbv1fold.EdgeTables) string {
	routes := testkit.Value(tables.Route.Count(ctx, lbv1fold.RouteAll()))
	return fmt.Sprint(routes, "/", testkit.Value(tables.Backend.Count(ctx, lbv1fold.BackendAll())))
}

func TestRenderJoinsTheChangesDuringACall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, ctx := foldtest.Open(t, lbv1fold.Edge), t.Context()
		var calls renderCalls
		goOn := make(chan struct{})
		go db.Render(ctx, func(ctx context.Context, tables lbv1fold.EdgeTables) error {
			<-goOn
			calls.add(counts(ctx, tables))
			return nil
		})
		synctest.Wait()
		for i := range 50 { // a write returns after its commit, so the call delays none
			testkit.Value(db.Tables.Route.Put(ctx, &lbv1.Route{Host: fmt.Sprint(i)}))
		}
		testkit.Value(db.Tables.Backend.Put(ctx, &lbv1.Backend{Name: "web"}))
		close(goOn)
		calls.want(t, "0/0", "50/1")
		time.Sleep(time.Minute)
		testkit.Must(t, db.Tables.Backend.Delete(ctx, lbv1fold.BackendKey{Name: "web"}))
		calls.want(t, "0/0", "50/1", "50/0")
	})
}

func TestRenderIsCalledOnlyForTheNamedTables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, ctx := foldtest.Open(t, lbv1fold.Edge), t.Context()
		var calls renderCalls
		render := func(ctx context.Context, tables lbv1fold.EdgeTables) error {
			calls.add(counts(ctx, tables))
			return nil
		}
		go db.Render(ctx, render, lbv1fold.RouteDesc)
		calls.want(t, "0/0")
		testkit.Value(db.Tables.Backend.Put(ctx, &lbv1.Backend{Name: "web"}))
		calls.want(t, "0/0")
		testkit.Value(db.Tables.Route.Put(ctx, &lbv1.Route{Host: "a"}))
		calls.want(t, "0/0", "1/1")

		for want, err := range map[string]error{
			"life.v1.Item is not among": db.Render(ctx, render, lifev1fold.ItemDesc),
			"a table is nil":            db.Render(ctx, render, nil),
			"the function is nil":       db.Render(ctx, nil),
		} {
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("Render returns %v, want %q", err, want)
			}
		}
	})
}

func TestRenderTriesAgainAndShowsItsFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, ctx := foldtest.Open(t, lifev1fold.Edge, nodetest.Log(t)), t.Context()
		const secret = "a secret of the row"
		testkit.Value(db.Tables.Item.Put(ctx, &lifev1.Item{Group: "g", Id: "x", Padding: secret}))
		var calls renderCalls
		failures := make(chan func() error, 3)
		failures <- func() error { return fmt.Errorf("bad line %s: %w", secret, context.Canceled) }
		failures <- func() error { panic("a bug") }
		failures <- func() error { return errors.New("still down") }
		go db.Render(ctx, func(context.Context, lifev1fold.EdgeTables) error {
			if len(failures) > 0 {
				calls.add("failed")
				return (<-failures)()
			}
			calls.add("ok")
			return nil
		})
		wantFailure := func(text string) {
			t.Helper()
			side := db.Status().Side
			if len(side) != 1 || side[0].Part != "render" || !strings.Contains(side[0].Error, text) ||
				strings.Contains(side[0].Error, secret) {
				t.Errorf("the status has %+v, want %q", side, text)
			}
		}
		calls.want(t, "failed")
		wantFailure("bad line")
		time.Sleep(time.Second)
		calls.want(t, "failed", "failed")
		wantFailure("a bug")
		testkit.Value(db.Tables.Item.Put(ctx, &lifev1.Item{Group: "g", Id: "y"})) // a change ends the pause
		time.Sleep(500 * time.Millisecond)
		calls.want(t, "failed", "failed", "failed")
		time.Sleep(time.Minute)
		calls.want(t, "failed", "failed", "failed", "ok")
		if side := db.Status().Side; len(side) > 0 {
			t.Errorf("the status still has %+v", side)
		}
	})
}

func TestRenderEndsWithItsContextAndAtClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := foldtest.Open(t, lbv1fold.Edge)
		ctx, cancel := context.WithCancel(t.Context())
		idle := func(context.Context, lbv1fold.EdgeTables) error { return nil }
		busy := func(ctx context.Context, _ lbv1fold.EdgeTables) error { <-ctx.Done(); return ctx.Err() }
		canceled, closed := make(chan error), make(chan error, 2)
		go func() { canceled <- db.Render(ctx, busy) }()
		go func() { closed <- db.Render(t.Context(), idle) }()
		go func() { closed <- db.Render(t.Context(), busy) }()
		synctest.Wait()
		cancel()
		if err := <-canceled; err != context.Canceled {
			t.Errorf("after its context has ended, Render returns %v", err)
		}
		testkit.Must(t, db.Close()) // it would fail under an open snapshot
		for _, err := range []error{<-closed, <-closed, db.Render(t.Context(), idle)} {
			if !errors.Is(err, fold.ErrStopped) {
				t.Errorf("after Close, Render returns %v", err)
			}
		}
	})
}

func TestRenderOfAProjection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		set := func(tx *tallyv1fold.TallyTx, r tallyv1fold.TallyRecord) error {
			return tx.Counter.Put(&tallyv1.Counter{Group: "g", Name: "n", Total: r.Value.GetDelta()})
		}
		p := foldtest.OpenProjection(t, tallyv1fold.ProjectTally, set)
		var calls renderCalls
		go p.Render(t.Context(), func(ctx context.Context, s *fold.Snapshot) error {
			row, _, err := p.Tables.At(s).Counter.Get(ctx, tallyv1fold.CounterKey{Group: "g", Name: "n"})
			calls.add(row.GetTotal())
			return err
		})
		calls.want(t, "0")
		testkit.Must(t, p.Append(t.Context(), &tallyv1.Change{Delta: 7}))
		calls.want(t, "0", "7")
	})
}
