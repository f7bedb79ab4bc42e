package owners

import (
	"context"
	"errors"
	goruntime "runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/runtime"
)

// A program that stops on a signal is likely to pass the context that the signal has ended.
func TestCloseWithAnEndedContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := fleet(t, 2)
		a := nodes[1].own("a", 10, ttl)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := a.Close(ctx); !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		nodes[0].wantRows(time.Second, 0)
	})
}

// restore may need a lock that the caller of Close holds.
func TestCloseDuringRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 1)
		a, began, unlocked := nodes[0], make(chan struct{}), make(chan struct{})
		defer close(unlocked)
		session := testkit.Value(a.OpenSession(t.Context(), ttl, func(ctx context.Context, s *runtime.Session) error {
			_, err := ownedv1fold.NewTunnelWriter(a.bucket, s).Put(ctx, tunnel("a", 0))
			close(began)
			<-unlocked
			return err
		}))
		heartbeatsOf(t, l).Recreate()
		testkit.Receive(t, "restore is called", began)
		go func() { _ = session.Close(t.Context()) }()
		a.wantRows(2*time.Second, 0)
	})
}

func TestSessionsShareTheShutdownTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := fleet(t, 1)
		a := nodes[0]
		for _, name := range []string{"a", "b", "c", "d", "e"} {
			a.own(name, 1, ttl)
		}
		a.before.Store(new(func(op, _ string) {
			if op == "delete" {
				time.Sleep(runtime.DefaultShutdownTimeout)
			}
		}))
		began := time.Now()
		testkit.Must(t, a.Close())
		if took := time.Since(began); took > runtime.DefaultShutdownTimeout {
			t.Errorf("Close took %v", took)
		}
		time.Sleep(time.Minute) // virtual: the deletes end by themselves
	})
}

func TestFoldDropsClosedSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := fleet(t, 1)
		session := testkit.Value(nodes[0].OpenSession(t.Context(), ttl, nil))
		testkit.Must(t, session.Close(t.Context()))
		kept := weak.Make(session)
		synctest.Wait()
		goruntime.GC()
		if kept.Value() != nil {
			t.Fatal("the closed session is still in memory")
		}
	})
}

func TestConcurrentCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := fleet(t, 2)
		a := nodes[1].own("a", 10, ttl)
		var all sync.WaitGroup
		all.Go(func() { _ = a.Close(t.Context()) })
		all.Go(func() { _ = nodes[1].Close() })
		all.Wait()
		nodes[0].wantRows(0, 0)
	})
}
