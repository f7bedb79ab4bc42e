package following

import (
	"context"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// A mirror loses a row whose value expired without a marker, while it runs and while it is stopped.
func TestServersExpireMirroredRows(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		t.Run("max_age", func(t *testing.T) {
			t.Parallel()
			withEnoughLife(t, func(life time.Duration) bool {
				return expireMirroredRows(t, v, natskv.BucketConfig{MaxAge: life}, 0)
			})
		})
		if v.AtLeast(11) {
			t.Run("per key", func(t *testing.T) {
				t.Parallel()
				withEnoughLife(t, func(life time.Duration) bool {
					return expireMirroredRows(t, v, natskv.BucketConfig{MessageTTL: natskv.Required}, life)
				})
			})
		}
	})
}

// withEnoughLife calls try with ever longer lives for its values, until it returns true.
func withEnoughLife(t *testing.T, try func(life time.Duration) bool) {
	t.Helper()
	for life := 3 * time.Second; life < testkit.Patience; life *= 2 {
		if try(life) {
			return
		}
	}
	t.Fatal("the mirror never got the values before they expired")
}

// expireMirroredRows returns false if a value expired before the mirror got it, as it may on a slow machine.
func expireMirroredRows(t *testing.T, v natstest.Version, cfg natskv.BucketConfig, ttl time.Duration) bool {
	l := &rig.Live{Backend: rig.Backends[0], Dir: t.TempDir(), JS: rig.Connect(t, natstest.NewProcess(t, v, "").URL(), natskv.ConnectOptions{})}
	l.Bucket = rig.OpenBucket(t, l.JS, cfg)
	put := func(id int64, ttl time.Duration) {
		t.Helper()
		if _, err := ft.NewSessionWriter(l.Bucket, runtime.WithTTL(ttl)).Put(testkit.Context(t), &foldtestv1.Session{Region: "eu", Id: id}); err != nil {
			t.Fatal(err)
		}
	}
	events := make(chan ft.SessionEvent, 16)
	await := func(op runtime.Op, id int64) {
		t.Helper()
		select {
		case e := <-events:
			if e.Op != op || e.Key.ID != id {
				t.Fatalf("got %v of session %d, want %v of session %d", e.Op, e.Key.ID, op, id)
			}
		case <-testkit.Context(t).Done():
			t.Fatalf("no %v of session %d", op, id)
		}
	}
	mirror := func() *rig.Tables {
		t.Helper()
		b := runtime.NewBuilder(l.Bucket, l.Store(t, "mirror"), runtime.Options{Logger: rig.Quiet})
		sessions, err := ft.RegisterSession(b, ft.WithSessionHooks(ft.SessionHookFuncs{Apply: func(_ context.Context, batch []ft.SessionEvent) error {
			for _, e := range batch {
				events <- e
			}
			return nil
		}}))
		if err != nil {
			t.Fatal(err)
		}
		f, err := b.Start(testkit.Context(t))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		tb := &rig.Tables{Fold: f, Sessions: sessions}
		tb.Hydrated(t)
		return tb
	}

	tb := mirror()
	delivered := func(id int64, itsTTL time.Duration) bool {
		t.Helper()
		began := time.Now()
		put(id, itsTTL)
		l.CaughtUp(t, tb)
		if time.Since(began) >= max(cfg.MaxAge, ttl) {
			return false
		}
		await(runtime.OpPut, id)
		return true
	}
	lasting := 0
	if ttl != 0 { // a value without a TTL, so that the log's first revision does not show what has expired
		lasting++
		put(0, 0)
		await(runtime.OpPut, 0)
	}
	if !delivered(1, ttl) {
		return false
	}
	await(runtime.OpAgedOut, 1)

	if !delivered(2, ttl) {
		return false
	}
	tb.Close(t)
	put(3, ttl) // the mirror never sees it, so its cursor is followed by a gap
	info := l.Until(t, "expiry", func(i kv.LogInfo) bool { return i.Messages == uint64(lasting) })
	if info.Last != uint64(lasting+3) {
		t.Fatalf("the server wrote a marker: %+v", info)
	}
	tb = mirror()
	await(runtime.OpAgedOut, 2)
	if !delivered(4, 0) {
		return false
	}
	l.CaughtUp(t, tb)
	for id := range int64(4) {
		if _, ok := rig.Get(t, tb.Sessions.Table, ft.SessionKey{Region: "eu", ID: id}); ok != (id < int64(lasting)) {
			t.Errorf("session %d has a row: %t", id, ok)
		}
	}
	if s := tb.Fold.Status(); s.State != runtime.StateLive || s.Unproven {
		t.Errorf("the mirror is %s, unproven: %t", s.State, s.Unproven)
	}
	return true
}
