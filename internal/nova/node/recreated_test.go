package node

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// TestRecreatedStream: a node that has served a stream, or has cached its leader, serves the stream that another node re-created,
// at the first call.
func TestRecreatedStream(t *testing.T) {
	for name, know := range map[string]func(s *Stream) error{
		"led":    func(s *Stream) error { _, err := s.Fence(t.Context(), "old"); return err },
		"looked": func(s *Stream) error { _, err := s.Leader(t.Context()); return err },
	} {
		for call, f := range map[string]func(s *Stream) error{
			"append":  func(s *Stream) error { _, err := s.Append(t.Context(), one("a")); return err },
			"fence":   func(s *Stream) error { _, err := s.Fence(t.Context(), "new"); return err },
			"tail":    func(s *Stream) error { _, err := s.ReadState(t.Context()); return err },
			"session": func(s *Stream) error { _, err := s.OpenSession(t.Context(), ""); return err },
		} {
			t.Run(name+"/"+call, func(t *testing.T) {
				srv := natstest.New(t)
				first, _ := testNode(t, srv)
				second, _ := testNode(t, srv)
				if err := first.Create(t.Context(), addr, jslog.Config{Memory: true}); err != nil {
					t.Fatal(err)
				}
				old := stream(t, first)
				if err := know(old); err != nil {
					t.Fatal(err)
				}
				old.mu.Lock()
				served := old.serves
				old.mu.Unlock()
				if err := second.Delete(t.Context(), addr); err != nil {
					t.Fatal(err)
				}
				if err := second.Create(t.Context(), addr, jslog.Config{Memory: true}); err != nil {
					t.Fatal(err)
				}
				if err := f(old); err != nil {
					t.Fatalf("the first call: %v", err)
				}
				if served != nil && served.sub.IsValid() {
					t.Error("what served the stream before answers still")
				}
				if err := f(stream(t, first)); call != "fence" && err != nil {
					t.Errorf("the second call: %v", err)
				}
				want := ""
				if call == "fence" {
					want = "new"
				}
				if st, err := stream(t, second).ReadState(t.Context()); err != nil || st.Token != want {
					t.Errorf("the new stream is at %+v, %v", st, err)
				}
			})
		}
	}
}

// TestStreamThatIsGone: every call reports the deletion, and the node forgets the stream.
func TestStreamThatIsGone(t *testing.T) {
	ctx := testkit.Context(t)
	srv := natstest.New(t)
	first, _ := testNode(t, srv)
	second, _ := testNode(t, srv)
	if err := first.Create(ctx, addr, jslog.Config{Memory: true}); err != nil {
		t.Fatal(err)
	}
	s := stream(t, first)
	if err := second.Delete(ctx, addr); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Append(ctx, one("x")); !errors.Is(err, jslog.ErrNotFound) {
		t.Errorf("an append: %v", err)
	}
	if _, err := first.Stream(ctx, addr); !errors.Is(err, jslog.ErrNotFound) {
		t.Errorf("the stream: %v", err)
	}
}

// TestDeletedByAnotherNode: a leader whose stream was deleted through another node ends without any call, and so do its idle
// sessions.
func TestDeletedByAnotherNode(t *testing.T) {
	for name, reopenErr := range map[string]bool{"gone": false, "made anew": true} {
		t.Run(name, func(t *testing.T) {
			ctx := testkit.Context(t)
			srv := natstest.New(t)
			a, _ := testNode(t, srv)
			a.o.RetainEvery = 20 * time.Millisecond
			ends := make(chan error, 1)
			a.o.Events.LeadEnded = func(_ nova.Addr, why error) { ends <- why }
			b, _ := testNode(t, srv)
			if err := a.Create(ctx, addr, jslog.Config{Memory: true}); err != nil {
				t.Fatal(err)
			}
			sessions := []*Session{open(ctx, t, a, ""), open(ctx, t, b, "")}
			if err := b.Delete(ctx, addr); err != nil {
				t.Fatal(err)
			}
			if reopenErr {
				if err := b.Create(ctx, addr, jslog.Config{Memory: true}); err != nil {
					t.Fatal(err)
				}
			}
			for i, s := range sessions {
				if err := over(ctx, t, s); nova.As(err, nova.CodeUnavailable) == nil {
					t.Errorf("session %d: %v", i, err)
				}
			}
			select {
			case <-ends:
			case <-ctx.Done():
				t.Fatal("the leader leads on")
			}
			if n := a.Leads(); n != 0 {
				t.Errorf("it leads %d streams", n)
			}
		})
	}
}

// TestALogIsLookedAfter: a node that only reads a stream, which needs no leader, detects that it was re-created.
func TestALogIsLookedAfter(t *testing.T) {
	ctx := testkit.Context(t)
	srv := natstest.New(t)
	a, _ := testNode(t, srv)
	a.o.RetainEvery = time.Millisecond
	b, _ := testNode(t, srv)
	if err := a.Create(ctx, addr, jslog.Config{Memory: true}); err != nil {
		t.Fatal(err)
	}
	old := stream(t, a)
	if err := b.Delete(ctx, addr); err != nil {
		t.Fatal(err)
	}
	if err := b.Create(ctx, addr, jslog.Config{Memory: true}); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "the node drops the stream that is gone", func() bool { return stream(t, a) != old })
	if err := stream(t, a).Log().Current(ctx); err != nil {
		t.Error(err)
	}
}

func TestDeletionIsAnnounced(t *testing.T) {
	ctx := testkit.Context(t)
	srv := natstest.New(t)
	leader, _ := testNodeWith(t, srv, Options{RetainEvery: time.Hour, AckTimeout: testkit.Patience})
	other, _ := testNode(t, srv)
	testkit.Must(t, leader.Create(ctx, addr, jslog.Config{Memory: true}))
	old := stream(t, leader)
	testkit.Value(old.Append(ctx, one("old")))

	testkit.Must(t, other.Delete(ctx, addr))
	testkit.Eventually(t, "the leader drops the stream", old.isRetired)
}

// Older nodes and the nats command don't announce a deletion.
func TestFailedMatchWaitsForTheCheckForDeletion(t *testing.T) {
	ctx := testkit.Context(t)
	n, _ := testNodeWith(t, natstest.New(t), Options{RetainEvery: time.Hour, AckTimeout: testkit.Patience})
	testkit.Must(t, n.Create(ctx, addr, jslog.Config{Memory: true}))
	old := stream(t, n)
	first := one("first")
	first.HasMatch = true
	testkit.Value(old.Append(ctx, first))

	old.checkNow()
	if _, err := old.Append(ctx, first); nova.As(err, nova.CodeMissed) == nil {
		t.Fatalf("before the deletion: got %v, want a failed match", err)
	}

	testkit.Must(t, n.logs.Delete(ctx, addr))
	testkit.Must(t, n.Create(ctx, addr, jslog.Config{Memory: true}))
	checking := make(chan struct{}) // without checkWait, which a slow machine can exceed
	old.checking = checking
	go func() {
		defer close(checking)
		old.check(ctx)
	}()

	if r, err := old.Append(ctx, first); err != nil || r.Tail.SeqNum != 1 {
		t.Errorf("got tail %d, %v; want 1", r.Tail.SeqNum, err)
	}
}

// TestUntil: periodic work is not waited for once the lead has ended.
func TestUntil(t *testing.T) {
	done := make(chan struct{})
	until(done, time.Hour, func(ctx context.Context) {
		close(done)
		<-ctx.Done()
		if !errors.Is(ctx.Err(), context.Canceled) {
			t.Error(ctx.Err())
		}
	})
	until(nil, time.Millisecond, func(ctx context.Context) {
		<-ctx.Done()
		if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
			t.Error(ctx.Err())
		}
	})
}
