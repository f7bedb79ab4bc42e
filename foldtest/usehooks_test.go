package foldtest_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime"
)

type routeCalls struct {
	ft.UnimplementedRouteHooks
	calls []string
}

func (r *routeCalls) LoadRoute(_ context.Context, rows ft.RouteRows) error {
	for row, err := range rows {
		if err != nil {
			return err
		}
		r.calls = append(r.calls, "load "+row.Key.Domain)
	}
	return nil
}

func (r *routeCalls) ApplyRoute(_ context.Context, events []ft.RouteEvent) error {
	for _, e := range events {
		r.calls = append(r.calls, "apply "+e.Key.Domain)
	}
	return nil
}

func TestUseHooksCallsAGeneratedInterface(t *testing.T) {
	hooks := new(routeCalls)
	options := []fold.Option{foldtest.Shared(), foldtest.Disk(), fold.UseHooks(ft.WithRouteHooks(hooks))}
	for _, domain := range []string{"a", "b"} {
		db := foldtest.Open(t, ft.Test, options...)
		testkit.Value(db.Tables.Route.Put(t.Context(), &foldtestv1.Route{Tenant: "t", Domain: domain}))
		testkit.Value(db.Tables.Dropped.Put(t.Context(), &foldtestv1.Dropped{Id: 1}))
		testkit.Must(t, db.Close())
	}

	if want := []string{"apply a", "load a", "apply b"}; !slices.Equal(hooks.calls, want) {
		t.Errorf("got the calls %q, want %q", hooks.calls, want)
	}
}

func TestTheDeleteOfARejectedRowIsGone(t *testing.T) {
	rows := map[uint32]bool{}
	apply := func(_ context.Context, events []ft.DroppedEvent) error {
		for _, e := range events {
			if e.New.GetText() == "bad" {
				return fold.Reject(e, errors.New("a bad row"))
			}
			rows[e.Key.ID] = !e.Gone
		}
		return nil
	}
	db := foldtest.Open(t, ft.Test, fold.UseHooks(ft.WithDroppedHooks(ft.DroppedHookFuncs{Apply: apply})))

	testkit.Value(db.Tables.Dropped.Put(t.Context(), &foldtestv1.Dropped{Id: 1}))
	_, err := db.Tables.Dropped.Put(t.Context(), &foldtestv1.Dropped{Id: 1, Text: "bad"})
	if !errors.As(err, new(*fold.WrittenError)) || rows[1] {
		t.Errorf("Put returns %v, and the hook has the row: %t; want a *WrittenError, and false", err, rows[1])
	}
}

func TestUseHooksRefusesWhatWouldNeverBeCalled(t *testing.T) {
	hooks := fold.UseHooks(ft.WithRouteHooks(new(routeCalls)))
	for want, options := range map[string][]fold.Option{
		"not in the schema":    {hooks},
		"given twice":          {hooks, fold.Hooks(ft.RouteDesc, nil, nil)},
		"needs the result of ": {fold.UseHooks(runtime.Resident())},
	} {
		options = append(options, foldtest.Shared(), foldtest.Disk())
		db, err := fold.Open(t.Context(), nil, "store", ft.Elsewhere, options...)
		if err == nil {
			testkit.Must(t, db.Close())
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Open returns %v, want an error with %q", err, want)
		}
	}
}
