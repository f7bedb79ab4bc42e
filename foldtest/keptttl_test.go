package foldtest_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	adminv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1"
	admin "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1/adminv1fold"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// afterTTL returns a restarted node without a journal. Its shop had that TTL, and has left the bucket.
func afterTTL(t *testing.T, markerTTL, ttl time.Duration) *keptWorld {
	limits := kvtest.Limits{MaxAge: keptMaxAge, AllowTTL: true, MarkerTTL: markerTTL}
	w := &keptWorld{t: t, log: kvtest.NewLog(kvtest.Options{Bucket: "admin", Limits: limits})}
	w.Process = foldtest.Start(t, admin.Admin,
		onBucket(w.log), fold.KeepEvictedRows(), fold.Journal(0, 0))

	w.shop = testkit.Value(w.With(fold.WithTTL(ttl)).App.Put(t.Context(), healthyApp(shopApp, "old")))
	testkit.Must(t, w.Close())
	w.Process = w.Restart()

	time.Sleep(min(ttl, keptMaxAge) + time.Second)
	w.log.Tick()
	synctest.Wait()
	return w
}

func TestRowThatLeftByItsTTLIsNotKept(t *testing.T) {
	wantConflict := func(w *keptWorld, err error) {
		if conflict, ok := errors.AsType[*fold.ConflictError](err); !ok || !conflict.Gone {
			w.t.Errorf("got %v, want a conflict because the row is gone", err)
		}
	}

	for name, check := range map[string]func(*keptWorld){
		"update": func(w *keptWorld) {
			_, err := w.Tables.App.Update(w.t.Context(), healthyApp(shopApp, "new"), w.shop)
			wantConflict(w, err)
		},
		"delete": func(w *keptWorld) {
			wantConflict(w, w.Tables.App.Delete(w.t.Context(), shopApp, fold.At(w.shop)))
		},
		"batch": func(w *keptWorld) {
			b := w.NewBatch()
			w.Tables.App.CreateIn(b, healthyApp(blogApp, "new"))
			w.Tables.App.DeleteIn(b, shopApp, fold.At(w.shop))
			wantConflict(w, b.Commit(w.t.Context()))
		},
		"mutate": func(w *keptWorld) {
			testkit.Value(w.Tables.App.Mutate(w.t.Context(), shopApp, appendToOrigin))
			w.wantOrigin(shopApp, "+")
		},
		"create": func(w *keptWorld) {
			testkit.Value(w.Tables.App.Create(w.t.Context(), healthyApp(shopApp, "new")))
			w.wantOrigin(shopApp, "new")
		},
		"plan": func(w *keptWorld) {
			ctx := w.t.Context()
			same := []*adminv1.App{{Tenant: "acme", Name: "shop", Spec: &adminv1.Spec{Origin: "old"}}}
			testkit.Value(testkit.Value(w.Tables.App.Plan(ctx, same)).Apply(ctx))
			if _, err := w.log.Get(ctx, shopApp.String()); err != nil {
				w.t.Errorf("got %v, want the row added again", err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, markerTTL := range []time.Duration{0, keptMaxAge} {
				synctest.Test(t, func(t *testing.T) { check(afterTTL(t, markerTTL, 5*time.Second)) })
			}
		})
	}
}

func TestRowEvictedBeforeItsTTLIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := afterTTL(t, 0, time.Hour)
		testkit.Value(w.Tables.App.Mutate(t.Context(), shopApp, appendToOrigin))
		w.wantOrigin(shopApp, "old+")
	})
}
