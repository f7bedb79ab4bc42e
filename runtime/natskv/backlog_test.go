package natskv_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// backlogCalls is the number of writes that a busyService makes in one run.
const backlogCalls = 600

// busyService writes to a bucket with one replica on virtual time, and counts its requests.
type busyService struct {
	*natskv.Bucket
	t    *testing.T
	near *rig // another client, without a delay

	delay                              atomic.Int64 // of what it sends, in nanoseconds
	fenceReads, infos, proofs, batches atomic.Int64
}

func newBusyService(t *testing.T, storage jetstream.StorageType, options ...natstest.Options) *busyService {
	config := natskv.BucketConfig{Storage: storage, MessageTTL: natskv.Required}
	s := &busyService{t: t, near: newRig(t, config, options...)}
	s.delay.Store(int64(roundTrip))

	type upload struct {
		to   net.Conn
		data []byte
		due  time.Time
	}
	link, closed := make(chan upload, 1<<14), make(chan struct{})
	t.Cleanup(func() { close(closed) })
	go func() {
		for {
			select {
			case u := <-link:
				time.Sleep(time.Until(u.due))
				_, _ = u.to.Write(u.data) // the server may have stopped
			case <-closed:
				return
			}
		}
	}()

	var inHandshake atomic.Bool
	tap := s.near.Tap(func(c net.Conn, p []byte) (int, error) {
		s.fenceReads.Add(int64(bytes.Count(p, []byte(`"$KV.b.`+kv.FenceKey(0)+`"`))))
		s.infos.Add(int64(bytes.Count(p, []byte("STREAM.INFO."))))
		s.proofs.Add(int64(bytes.Count(p, []byte("Nats-Expected-Last-Subject-Sequence-Subject"))))
		s.batches.Add(int64(bytes.Count(p, []byte("Nats-Batch-Sequence: 1\r"))))

		// A handshake, which ends with a ping, holds the connection's mutex. So time would stand still in a delay.
		if bytes.HasPrefix(p, []byte("CONNECT ")) || inHandshake.Load() {
			inHandshake.Store(!bytes.HasSuffix(p, []byte("PING\r\n")))
			return c.Write(p)
		}
		link <- upload{c, bytes.Clone(p), time.Now().Add(time.Duration(s.delay.Load()))}
		return len(p), nil
	}, nil)
	nc := testkit.Value(natstest.Connect(s.near.URL(), tap, nats.MaxReconnects(-1), nats.ReconnectWait(time.Second)))
	t.Cleanup(nc.Close)
	s.Bucket = testkit.Value(natskv.Bind(t.Context(), testkit.Value(jetstream.New(nc)), "b", natskv.BucketConfig{}))
	return s
}

// run begins backlogCalls writes, evenly over a time. It calls end after the last has begun, and waits for them all.
func (s *busyService) run(over time.Duration, end func(), write func(ctx context.Context, key string) error) {
	var all sync.WaitGroup
	var failed atomic.Int64
	for i := range backlogCalls {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(s.t.Context(), 30*time.Second)
			defer cancel()
			if err := write(ctx, fmt.Sprint("k.", i)); err != nil && failed.Add(1) == 1 {
				s.t.Errorf("write %d: %v", i, err)
			}
		})
		time.Sleep(over / backlogCalls)
	}
	end()
	all.Wait()
	if n := failed.Load(); n > 0 {
		s.t.Errorf("%d of %d writes failed, want none", n, backlogCalls)
	}
}

// restart is run for writes that all begin while the server is down.
func (s *busyService) restart(write func(ctx context.Context, key string) error) {
	s.near.Stop()
	time.Sleep(kvstream.SettingsLife)
	s.run(3*time.Second, func() { testkit.Must(s.t, s.near.Restart()) }, write)
}

// creates returns a function that creates a key through w.
func (s *busyService) creates(w *bucket.FencedWriter) func(context.Context, string) error {
	return func(ctx context.Context, key string) error {
		return w.Write(ctx, s.Bucket, func(ctx context.Context, fence uint64) error {
			_, err := s.Create(ctx, key, nil, kv.PutOptions{Fence: fence})
			return err
		})
	}
}

func (s *busyService) wantAtMost(what string, count *atomic.Int64, most int64) {
	s.t.Helper()
	if got := count.Load(); got > most {
		s.t.Errorf("%d writes sent %d %s, want at most %d", backlogCalls, got, what, most)
	}
}

func TestABacklogSharesItsReadsOfTheFence(t *testing.T) {
	for name, oneWriter := range map[string]bool{"one writer": true, "a writer for each call": false} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				s := newBusyService(t, jetstream.FileStorage)
				create := s.creates(new(bucket.FencedWriter))
				testkit.Must(t, create(t.Context(), "first"))

				s.restart(func(ctx context.Context, key string) error {
					if oneWriter {
						return create(ctx, key)
					}
					return s.creates(new(bucket.FencedWriter))(ctx, key)
				})
				s.wantAtMost("reads of the fence", &s.fenceReads, 3*kvstream.MaxReads)
				s.wantAtMost("batches", &s.batches, 0)
			})
		})
	}
}

func TestABacklogIsLockedOutByAFenceFromDuringItsWait(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s := newBusyService(t, jetstream.MemoryStorage)
		create := s.creates(new(bucket.FencedWriter))
		testkit.Must(t, create(t.Context(), "first"))
		time.Sleep(bucket.SendWithin)

		s.delay.Store(int64(time.Second))
		s.run(0, func() { install(t, s.near.bucket, "other") }, func(ctx context.Context, key string) error {
			if err := create(ctx, key); !errors.As(err, new(*bucket.Refusal)) {
				return fmt.Errorf("got %v, want a refusal", err)
			}
			return nil
		})
	})
}

func TestAFencedBacklogSharesItsReadsAndProofs(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s := newBusyService(t, jetstream.FileStorage)
		install(t, s.near.bucket, "leader")
		create := s.creates(&bucket.FencedWriter{Token: "leader"})
		testkit.Must(t, create(t.Context(), "first"))

		s.restart(create)
		s.wantAtMost("reads of the settings", &s.infos, 2*kvstream.MaxReads)
		s.wantAtMost("proofs", &s.proofs, backlogCalls/4)
		s.wantAtMost("batches", &s.batches, 0)
	})
}

func TestABacklogWithTTLsSharesItsReadsOfTheSettings(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s := newBusyService(t, jetstream.FileStorage)
		s.restart(func(ctx context.Context, key string) error {
			_, err := s.Put(ctx, key, nil, kv.PutOptions{TTL: time.Hour})
			return err
		})
		s.wantAtMost("reads of the settings", &s.infos, 2*kvstream.MaxReads)
	})
}

// The queue takes longer than a read of the fence is valid.
func TestABacklogOfBatchesQueues(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s, w := newBusyService(t, jetstream.MemoryStorage), new(bucket.FencedWriter)
		s.delay.Store(int64(400 * time.Millisecond))
		s.run(0, func() {}, func(ctx context.Context, key string) error {
			return w.Write(ctx, s.Bucket, func(ctx context.Context, fence uint64) error {
				ops := []kv.BatchOp{{Kind: kv.BatchPut, Key: key + ".a"}, {Kind: kv.BatchPut, Key: key + ".b"}}
				_, err := s.WriteBatch(ctx, kv.Batch{Ops: ops, Fence: fence})
				return err
			})
		})
		s.wantAtMost("batches", &s.batches, 5*backlogCalls/2)
		s.wantAtMost("reads of the fence", &s.fenceReads, backlogCalls/2)
	})
}

func TestCreatesGetThroughASlowSpell(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s := newBusyService(t, jetstream.MemoryStorage)
		create := s.creates(new(bucket.FencedWriter))
		testkit.Must(t, create(t.Context(), "first"))

		s.delay.Store(int64(1200 * time.Millisecond))
		s.run(8*time.Second, func() { s.delay.Store(int64(roundTrip)) }, create)
		s.wantAtMost("batches", &s.batches, 2*backlogCalls)
		if s.batches.Load() == 0 {
			t.Error("no create was sent as a batch, want the server to check them on a slow link")
		}
	})
}

func TestCallersThatShareAReadHaveTheirOwnDeadlines(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s := newBusyService(t, jetstream.MemoryStorage)
		install(t, s.near.bucket, "leader")
		testkit.Value(s.FenceRecord(t.Context()))
		s.fenceReads.Store(0)
		s.delay.Store(int64(time.Second))

		var all sync.WaitGroup
		read := func(timeout time.Duration, wantToken string, want error) {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				if record, err := s.FenceRecord(ctx); record.Token != wantToken || !errors.Is(err, want) {
					t.Errorf("with %v: got %q, %v, want %q, %v", timeout, record.Token, err, wantToken, want)
				}
			})
			time.Sleep(time.Millisecond)
		}
		for range kvstream.MaxReads {
			read(time.Minute, "leader", nil)
		}
		read(1500*time.Millisecond, "", context.DeadlineExceeded) // it ends during the shared read
		read(100*time.Millisecond, "", context.DeadlineExceeded)  // and this one before it
		read(time.Minute, "leader", nil)
		read(time.Minute, "leader", nil)
		all.Wait()

		// A read that was under way can't serve the later callers.
		if got, want := s.fenceReads.Load(), int64(kvstream.MaxReads+1); got != want {
			t.Errorf("the callers sent %d reads, want %d", got, want)
		}
	})
}
