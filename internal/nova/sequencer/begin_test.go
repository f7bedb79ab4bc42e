package sequencer

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// TestLogThatLostItsFrames: after a restart, a cluster re-creates a memory stream empty and with the same settings. It counts as
// damaged, and its numbers don't start again.
func TestLogThatLostItsFrames(t *testing.T) {
	t.Parallel()
	ctx := testkit.Context(t)
	c := natstest.NewCluster(t, 3)
	for _, replicas := range []int{1, 3} {
		nc, js := join(t, c)
		log, err := jslog.NewClient(nc, js, 0).Create(ctx, addr, jslog.Config{Memory: true, Replicas: replicas})
		if err != nil {
			t.Fatal(err)
		}

		// Another server can create the stream before the meta leader has applied it, which then denies that it exists.
		var l *Leader
		testkit.Eventually(t, "the meta leader knows the stream", func() bool {
			l, err = Start(ctx, OfJetStream(log), Options{Node: "one"})
			return !errors.Is(err, jslog.ErrNotFound)
		})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := l.Append(ctx, Append{Records: bodies("a", "b", "c")}); err != nil {
			t.Fatal(err)
		}
		if _, err := l.Fence(ctx, "k"); err != nil {
			t.Fatal(err)
		}
		if err := l.Stop(ctx); err != nil {
			t.Fatal(err)
		}
		nc.Close()
		for _, s := range c.Servers {
			s.Stop()
		}
		restart(t, c)
		nc, js = join(t, c)
		log = open(t, nc, js)
		if last, err := log.Last(ctx); err != nil || last.Seq != 0 {
			t.Fatalf("the log has lost nothing: %+v, %v", last, err)
		}
		for _, log := range []*jslog.Log{log, again(ctx, t, nc, js)} {
			if _, err := Start(ctx, OfJetStream(log), Options{Node: "two", AckTimeout: time.Second}); !errors.Is(err, jslog.ErrDamaged) {
				t.Errorf("%d replicas: a leader of a log that has lost its frames: %v", replicas, err)
			}
		}
		if last, err := log.Last(ctx); err != nil || last.Seq != 0 {
			t.Errorf("%d replicas: it has a frame again: %+v, %v", replicas, last, err)
		}
		if err := js.DeleteStream(ctx, jslog.StreamName(addr)); err != nil {
			t.Fatal(err)
		}
	}
}

func restart(t *testing.T, c *natstest.Cluster) {
	t.Helper()
	errs := make(chan error, len(c.Servers))
	for _, s := range c.Servers {
		go func() { errs <- s.Restart() }()
	}
	for range c.Servers {
		if err := testkit.Receive(t, "a server restarts", errs); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.Wait(testkit.Patience); err != nil {
		t.Fatal(err)
	}
}

func join(t *testing.T, c *natstest.Cluster) (*nats.Conn, jetstream.JetStream) {
	t.Helper()
	nc, err := c.Connect(0, nats.ReconnectBufSize(-1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	return nc, js
}

// open opens the stream's log as soon as it has a leader.
func open(t *testing.T, nc *nats.Conn, js jetstream.JetStream) (log *jslog.Log) {
	t.Helper()
	testkit.Retry(t, func() (err error) {
		asking, cancel := context.WithTimeout(t.Context(), 2*time.Second) // Real time: it ends one try.
		defer cancel()
		if log, err = jslog.NewClient(nc, js, 0).Open(asking, addr); err == nil {
			_, err = log.Last(asking)
		}
		return err
	})
	return log
}

func again(ctx context.Context, t *testing.T, nc *nats.Conn, js jetstream.JetStream) *jslog.Log {
	t.Helper()
	log, err := jslog.NewClient(nc, js, 0).Open(ctx, addr)
	if err != nil {
		t.Fatal(err)
	}
	return log
}

// TestCreationCutOff: if a stream's creation was interrupted before its first frame was written or recorded, its first leader
// completes it, once.
func TestCreationCutOff(t *testing.T) {
	ctx := testkit.Context(t)
	for _, framed := range []bool{false, true} {
		nc, js := connect(t)
		if _, err := jslog.NewClient(nc, js, 0).Create(ctx, addr, jslog.Config{}); err != nil {
			t.Fatal(err)
		}
		s, err := js.Stream(ctx, jslog.StreamName(addr))
		if err != nil {
			t.Fatal(err)
		}
		config := s.CachedInfo().Config
		if !config.DenyDelete {
			t.Fatal("its creation did not note that it has begun")
		}
		// The state after JetStream has created the stream.
		if err := js.DeleteStream(ctx, jslog.StreamName(addr)); err != nil {
			t.Fatal(err)
		}
		config.DenyDelete = false
		if _, err := js.CreateStream(ctx, config); err != nil {
			t.Fatal(err)
		}
		if framed {
			first, err := nc.RequestMsgWithContext(ctx, &nats.Msg{Subject: "nova.demo.events.r", Data: frame.Append(nil, &frame.Frame{})})
			if err != nil {
				t.Fatal(string(first.Data), err)
			}
		}
		stale := again(ctx, t, nc, js)
		log := again(ctx, t, nc, js)
		for i, log := range []*jslog.Log{log, stale, again(ctx, t, nc, js)} {
			if begun, err := log.Begun(ctx); err != nil || begun != (i > 0) {
				t.Errorf("log %d: has begun: %v, %v", i, begun, err)
			}
			if r, err := start(t, log, string(rune('a'+i))).Append(ctx, Append{Records: bodies("x")}); err != nil || r.Start.SeqNum != uint64(i) {
				t.Errorf("%+v, %v", r, err)
			}
			if err := log.Begin(ctx); err != nil {
				t.Errorf("a log that has begun: %v", err)
			}
		}
		if all := frames(t, log); all[0].Epoch != 0 || slices.ContainsFunc(all[1:], func(f frame.Frame) bool { return f.Epoch == 0 }) {
			t.Errorf("the log does not begin once: %+v", all)
		}
	}
}

// TestBeginIsNotTakenBack: a node that believes that a log has not begun is corrected by JetStream, and writes no frame.
func TestBeginIsNotTakenBack(t *testing.T) {
	ctx := testkit.Context(t)
	nc, js := connect(t)
	log, err := jslog.NewClient(nc, js, 0).Create(ctx, addr, jslog.Config{})
	if err != nil {
		t.Fatal(err)
	}
	s, err := js.Stream(ctx, jslog.StreamName(addr))
	if err != nil {
		t.Fatal(err)
	}
	config := s.CachedInfo().Config
	config.DenyDelete = false
	if _, err := js.UpdateStream(ctx, config); err == nil {
		t.Error("JetStream takes it back")
	}
	if begun, err := log.Begun(ctx); err != nil || !begun {
		t.Errorf("%v, %v", begun, err)
	}
}
