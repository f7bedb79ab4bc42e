package jslog

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// readable is a log to whose frame subject a test writes arbitrary messages.
type readable struct {
	t   *testing.T
	ctx context.Context
	srv *natstest.Server
	nc  *nats.Conn
	js  jetstream.JetStream
	log *Log
	n   int // messages written
}

func newReadable(t *testing.T) *readable {
	t.Helper()
	r := &readable{t: t, ctx: testkit.Context(t), srv: natstest.New(t)}
	r.nc = connect(t, func(o ...nats.Option) (*nats.Conn, error) {
		return r.srv.Connect(append(o, nats.ReconnectWait(10*time.Millisecond), nats.MaxReconnects(-1))...)
	})
	var err error
	if r.js, err = jetstream.New(r.nc); err != nil {
		t.Fatal(err)
	}
	addr := nova.Addr{Namespace: "demo", Stream: "events"}
	if r.log, err = NewClient(r.nc, r.js, 0).Create(r.ctx, addr, Config{}); err != nil {
		t.Fatal(err)
	}
	return r
}

// write writes n numbered messages, and retries while the server is down.
func (r *readable) write(n int) {
	r.t.Helper()
	for range n {
		m := &nats.Msg{Subject: r.log.record, Data: fmt.Append(nil, r.n)}
		testkit.Retry(r.t, func() error {
			// Real time: it ends one try, whose answer may be lost with the connection.
			ctx, cancel := context.WithTimeout(r.ctx, requestTimeout)
			defer cancel()
			_, err := r.js.PublishMsg(ctx, m, jetstream.WithMsgID(fmt.Sprint(r.n)))
			return err
		})
		r.n++
	}
}

func (r *readable) frames() *Frames {
	r.t.Helper()
	seq, err := r.log.LastSeq(r.ctx)
	if err != nil {
		r.t.Fatal(err)
	}
	f, err := r.log.Frames(r.ctx, seq+1) // behind what creation wrote
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(f.Close)
	return f
}

// read reads messages from one number up to another.
func (r *readable) read(f *Frames, from, to int) {
	r.t.Helper()
	for i := from; i < to; i++ {
		s, err := f.Next(r.ctx)
		if err != nil {
			r.t.Fatalf("message %d: %v", i, err)
		}
		if string(s.Payload) != fmt.Sprint(i) || s.Seq == 0 || time.Since(s.Time) > time.Hour {
			r.t.Fatalf("message %d is %q, at %d of %v", i, s.Payload, s.Seq, s.Time)
		}
	}
}

// TestACancelledReadEnds: it ends even while frames are buffered.
func TestACancelledReadEnds(t *testing.T) {
	r := newReadable(t)
	f := r.frames()
	r.write(3)
	r.read(f, 0, 1)
	testkit.Eventually(t, "the next frame is here", func() bool {
		s, ok, err := f.Ready(r.ctx)
		testkit.Must(t, err)
		return ok && string(s.Payload) == "1"
	})
	ctx, cancel := context.WithCancel(r.ctx)
	cancel()
	if s, ok, err := f.Ready(ctx); ok || !errors.Is(err, context.Canceled) {
		t.Errorf("%q, %v, %v after the cancel", s.Payload, ok, err)
	}
}

func (r *readable) consumers() []string {
	r.t.Helper()
	st, err := r.js.Stream(r.ctx, r.log.name)
	if err != nil {
		r.t.Fatal(err)
	}
	var names []string
	l := st.ConsumerNames(r.ctx)
	for name := range l.Name() {
		names = append(names, name)
	}
	if err := l.Err(); err != nil {
		r.t.Fatal(err)
	}
	return names
}

// TestFramesOutliveTheirConsumer: whatever happens to the consumer, no frame is skipped or repeated.
func TestFramesOutliveTheirConsumer(t *testing.T) {
	for _, c := range []struct {
		name string
		harm func(r *readable, f *Frames)
	}{
		{"deleted", func(r *readable, f *Frames) {
			if err := r.js.DeleteConsumer(r.ctx, r.log.name, f.consumer); err != nil {
				r.t.Fatal(err)
			}
		}},
		{"connection lost", func(r *readable, _ *Frames) {
			if err := r.srv.DropClients(); err != nil {
				r.t.Fatal(err)
			}
		}},
		{"server restarted", func(r *readable, _ *Frames) {
			r.srv.Stop()
			if err := r.srv.Restart(); err != nil {
				r.t.Fatal(err)
			}
		}},
		{"a message lost", func(r *readable, f *Frames) {
			testkit.Receive(r.t, "a message", f.in)
		}},
		{"the last messages lost", func(r *readable, f *Frames) {
			for range 7 {
				testkit.Receive(r.t, "a message", f.in)
			}
			f.in <- &nats.Msg{Header: nats.Header{"Status": {"100"}, "Nats-Last-Consumer": {"10"}}}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newReadable(t)
			f := r.frames()
			r.write(10)
			r.read(f, 0, 3)
			c.harm(r, f)
			r.read(f, 3, 10)
			r.write(5)
			r.read(f, 10, 15)
			if s, ok, err := f.Ready(r.ctx); ok || err != nil {
				t.Errorf("after the last one comes %q, %v", s.Payload, err)
			}
		})
	}
}

// TestAStalledReaderIsBounded: a reader that stalls is sent a bounded number of messages, and loses none.
func TestAStalledReaderIsBounded(t *testing.T) {
	r := newReadable(t)
	f := r.frames()
	if _, ok, err := f.Ready(r.ctx); ok || err != nil {
		t.Fatal("it has something", err)
	}
	r.write(aheadMessages + 500)
	testkit.Eventually(t, "messages come ahead of the reader", func() bool { return len(f.in) > aheadMessages/2 })
	consumer := f.consumer
	r.read(f, 0, aheadMessages+500)
	if f.consumer != consumer {
		t.Error("the consumer was replaced")
	}
}

// TestClosedFramesLeaveNoConsumer: replaced consumers are deleted too.
func TestClosedFramesLeaveNoConsumer(t *testing.T) {
	r := newReadable(t)
	f := r.frames()
	if err := f.replaceConsumer(r.ctx, errNoHeartbeat); err != nil {
		t.Fatal(err)
	}
	f.Close()
	testkit.Eventually(t, "no consumer is left", func() bool { return len(r.consumers()) == 0 })
}

// TestFramesOfALogThatIsGone: the read ends, even if another log has that name by then.
func TestFramesOfALogThatIsGone(t *testing.T) {
	for _, anew := range []bool{false, true} {
		r := newReadable(t)
		f := r.frames()
		r.write(1)
		r.read(f, 0, 1)
		if err := r.js.DeleteStream(r.ctx, r.log.name); err != nil {
			t.Fatal(err)
		}
		if anew {
			if _, err := NewClient(r.nc, r.js, 0).Create(r.ctx, r.log.addr, Config{}); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := f.Next(r.ctx); !errors.Is(err, ErrNotFound) {
			t.Errorf("re-created %v: %v", anew, err)
		}
	}
}

func TestFramesEndWithTheirContext(t *testing.T) {
	r := newReadable(t)
	f := r.frames()
	ctx, cancel := context.WithCancel(r.ctx)
	time.AfterFunc(time.Millisecond, cancel) // Real time: the error is the same if this comes before the call.
	if _, err := f.Next(ctx); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	r.srv.Stop()
	ctx, cancel = context.WithCancel(r.ctx)
	time.AfterFunc(time.Millisecond, cancel)                      // Real time: the error is the same if this comes before the call.
	if _, err := f.Next(ctx); !errors.Is(err, context.Canceled) { // without a server to begin again at
		t.Fatal(err)
	}
}

func TestFramesGoOnBeyondTheirEstimate(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		r := newReadable(t)
		seq := testkit.Value(r.log.LastSeq(r.ctx))
		for i := range 20 {
			// The second frame ends the first request early, while the reader may be waiting for it.
			testkit.Value(r.js.Publish(r.ctx, r.log.record, make([]byte, 1+i%2*2*minPullBytes)))
		}

		none := func([]byte) int64 { return 0 }
		f := testkit.Value(r.log.FramesFor(r.ctx, seq+1, Estimate{Frames: 3, After: none}))
		defer f.Close()

		ctx, cancel := context.WithTimeout(r.ctx, maxQuiet/2) // before a silent consumer is replaced
		defer cancel()
		for want := seq + 1; want <= seq+20; want++ {
			if got, err := f.Next(ctx); err != nil || got.Seq != want {
				t.Fatalf("got frame %d and %v, want frame %d", got.Seq, err, want)
			}
		}
	})
}
