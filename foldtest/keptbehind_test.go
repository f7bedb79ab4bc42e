package foldtest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	adminv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1"
	admin "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1/adminv1fold"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func TestWriteWaitsForAnEvictedRowThatIsOnItsWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		hook := fold.Hooks(admin.TenantDesc, nil, func(context.Context, []admin.TenantEvent) error {
			<-release
			return nil
		})
		const maxAge = 4 * time.Second
		log := kvtest.NewLog(kvtest.Options{Bucket: "admin", Limits: kvtest.Limits{MaxAge: maxAge}})
		db := foldtest.Open(t, admin.Admin, onBucket(log), hook, fold.KeepEvictedRows())

		testkit.Value(admin.NewTenantWriter(log).Put(t.Context(), &adminv1.Tenant{Id: "acme"}))
		synctest.Wait()
		testkit.Value(admin.NewAppWriter(log).Put(t.Context(), healthyApp(shopApp, "old")))
		time.Sleep(maxAge + time.Second)
		log.Tick()

		time.AfterFunc(time.Second, func() { close(release) })
		if _, err := db.Tables.App.Create(t.Context(), healthyApp(shopApp, "new")); !errors.Is(err, kv.ErrKeyExists) {
			t.Errorf("got %v, want an ExistsError", err)
		}
	})
}

// newKeyCosts returns the requests for a Create and for a Mutate of new keys.
func (w *keptWorld) newKeyCosts(ctx context.Context) []int {
	newKey := func() admin.AppKey { return admin.AppKey{Tenant: "new", Name: fmt.Sprint("app", w.requests())} }
	testkit.Value(w.Tables.App.Put(ctx, healthyApp(newKey(), "new"))) // reads the fence

	start := w.requests()
	testkit.Value(w.Tables.App.Create(ctx, healthyApp(newKey(), "new")))
	created := w.requests()
	testkit.Value(w.Tables.App.Mutate(ctx, newKey(), appendToOrigin))
	return []int{created - start, w.requests() - created}
}

func TestNewKeysCostNoMoreBesideKeptRows(t *testing.T) {
	want := []int{1, 2}
	withKeptWorlds(t, func(t *testing.T, w *keptWorld) {
		if got := w.newKeyCosts(t.Context()); !slices.Equal(got, want) {
			t.Errorf("on a healthy node: got %v requests, want %v", got, want)
		}

		w.missAChange()
		if got := w.newKeyCosts(t.Context()); !slices.Equal(got, want) {
			t.Errorf("with unconfirmed rows: got %v requests, want %v", got, want)
		}
	})
}

// missAChange leaves the node's kept rows unconfirmed.
func (w *keptWorld) missAChange() {
	w.t.Helper()
	w.CutOff()
	synctest.Wait()
	testkit.Value(admin.NewAppWriter(w.log).Put(w.t.Context(), healthyApp(shopApp, "missed")))
	passMaxAge(w.log)
	w.Reconnect()
	passMaxAge(w.log)

	if w.Status().Unconfirmed == 0 {
		w.t.Fatal("no row is unconfirmed, want all")
	}
}
