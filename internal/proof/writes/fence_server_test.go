package writes

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// fenceRig is a bucket of one kind, with a history that keeps what is overwritten, so that a test can read it all.
type fenceRig struct {
	name    string
	bucket  func(*testing.T) runtime.Bucket // another connection each time
	js      jetstream.JetStream
	disturb func() // gives the log another leader; nil if it has only one server
}

func eachFenceRig(t *testing.T, f func(t *testing.T, r *fenceRig)) {
	for _, storage := range []jetstream.StorageType{jetstream.MemoryStorage, jetstream.FileStorage} {
		t.Run("one server, "+strings.ToLower(storage.String()), func(t *testing.T) {
			srv := natstest.New(t)
			cfg := natskv.BucketConfig{Storage: storage, History: 64}
			r := &fenceRig{name: storage.String(), js: rig.Connect(t, srv.URL(), natskv.ConnectOptions{})}
			r.bucket = func(t *testing.T) runtime.Bucket {
				return rig.OpenBucket(t, rig.Connect(t, srv.URL(), natskv.ConnectOptions{}), cfg)
			}
			f(t, r)
		})
	}
	t.Run("three servers", func(t *testing.T) {
		c := natstest.NewCluster(t, 3)
		cfg := natskv.BucketConfig{Storage: jetstream.MemoryStorage, History: 64, Replicas: 3, Timeout: 5 * time.Second}
		r := &fenceRig{name: "cluster", js: rig.Connect(t, c.Servers[0].URL(), natskv.ConnectOptions{})}
		var next atomic.Uint32
		r.bucket = func(t *testing.T) runtime.Bucket {
			srv := c.Servers[int(next.Add(1))%len(c.Servers)]
			return rig.OpenBucket(t, rig.Connect(t, srv.URL(), natskv.ConnectOptions{}), cfg)
		}
		r.disturb = func() { _ = c.StepDown("KV_test") } // it may have no leader right now
		f(t, r)
	})
}

// A logged is one message of the log.
type logged struct {
	seq   uint64
	key   string
	value string // a row's node; of the fence's first key the token
}

// scan reads the whole log, in order.
func (r *fenceRig) scan(t *testing.T) (all []logged) {
	t.Helper()
	ctx := testkit.Context(t)
	s, err := r.js.Stream(ctx, "KV_test")
	if err != nil {
		t.Fatal(err)
	}
	info, err := s.Info(ctx)
	if err != nil {
		t.Fatal(err)
	}
	consumer, err := s.OrderedConsumer(ctx, jetstream.OrderedConsumerConfig{DeliverPolicy: jetstream.DeliverAllPolicy})
	if err != nil {
		t.Fatal(err)
	}
	it, err := consumer.Messages()
	if err != nil {
		t.Fatal(err)
	}
	defer it.Stop()
	for len(all) == 0 || all[len(all)-1].seq < info.State.LastSeq {
		msg, err := it.Next(jetstream.NextContext(ctx))
		if err != nil {
			t.Fatal(err)
		}
		meta, err := msg.Metadata()
		if err != nil {
			t.Fatal(err)
		}
		one := logged{seq: meta.Sequence.Stream, key: strings.TrimPrefix(msg.Subject(), "$KV.test.")}
		switch {
		case one.key == kv.FenceKey(0):
			rec, err := kv.ReadFenceRecord("test", &kv.Entry{Update: kv.Update{Op: kv.OpPut, Value: msg.Data()}})
			if err != nil {
				t.Fatal(err)
			}
			one.value = rec.Token
		case !kv.Reserved(one.key):
			row, rej := ft.ParseRoute(runtime.RawEntry{Key: one.key, Value: msg.Data(), Op: kv.OpPut, Version: kv.Revision(one.seq)})
			if rej != nil {
				t.Fatal(rej)
			}
			one.value = row.New.GetNodeId()
		}
		all = append(all, one)
	}
	return all
}

// scribe writes its own rows under one token, in every way, and records each outcome.
type scribe struct {
	bucket runtime.Bucket
	w      ft.RouteWriter
	token  string
	prefix string

	mu     sync.Mutex
	acked  map[string]uint64 // by the value
	denied map[string]bool
	unsure int
	out    int // refusals by the fence
	odd    int // spurious ones
	errs   []error
}

func (s *scribe) note(value string, rev uint64, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case err == nil:
		s.acked[value] = rev
		return
	case errors.Is(err, runtime.ErrOutcomeUnknown):
		s.unsure++
		return
	case errors.Is(err, runtime.ErrFencedOut):
		s.out++
		var of *runtime.FencedError
		if !errors.As(err, &of) || of.Installed == s.token || of.Presented != s.token {
			s.errs = append(s.errs, err)
		}
	case errors.Is(err, runtime.ErrNotWritten):
		s.odd++
	}
	s.denied[value] = true // whatever else it is, it says that nothing was stored
}

// write writes one value to each of rows.
func (s *scribe) write(ctx context.Context, n int, r *rand.Rand) {
	w := s.w
	value := fmt.Sprintf("%s/%s-%d", s.token, s.prefix, n)
	row := func(i int) *foldtestv1.Route { return rig.Route("t", fmt.Sprintf("%s-%d-%d", s.prefix, n, i), value) }
	switch r.IntN(4) {
	case 0:
		rev, err := w.Put(ctx, row(0))
		s.note(value, rev.Seq(), err)
	case 1:
		rev, err := w.Create(ctx, row(0))
		s.note(value, rev.Seq(), err)
	case 2:
		b := runtime.NewBatch(s.bucket)
		w.PutIn(b, row(0))
		w.CreateIn(b, row(1))
		err := b.Commit(ctx)
		s.note(value, b.Revision().Seq(), err)
	default:
		b := runtime.NewBatch(s.bucket)
		w.CreateIn(b, row(0))
		w.CreateIn(b, row(1))
		err := b.Commit(ctx)
		s.note(value, b.Revision().Seq(), err)
	}
}

// TestFencedLog reads the log after racing writers and fences. Every message is under the token that its writer presented,
// acknowledged writes are there, and refused ones are not. Fence returns the end of its own record, so no write of an earlier
// token follows it.
func TestFencedLog(t *testing.T) {
	t.Parallel()
	eachFenceRig(t, func(t *testing.T, r *fenceRig) {
		const generations, writers, each = 5, 4, 20
		ctx := testkit.Context(t)
		first := r.bucket(t)
		fenced(t, first, "g0")
		var scribes []*scribe
		for range writers {
			scribes = append(scribes, nil)
		}
		tails := map[string]uint64{}
		var all []*scribe
		var old sync.WaitGroup
		seed := historySeed(t)
		buckets := make([]runtime.Bucket, writers)
		for i := range buckets {
			buckets[i] = r.bucket(t)
		}
		for g := range generations {
			token := fmt.Sprintf("g%d", g)
			var now sync.WaitGroup
			for i := range scribes {
				s := &scribe{bucket: buckets[i], w: presenting(buckets[i], token), token: token, prefix: fmt.Sprintf("%d-%d", g, i), acked: map[string]uint64{}, denied: map[string]bool{}}
				all = append(all, s)
				rnd := rand.New(rand.NewPCG(seed, uint64(g*writers+i)))
				now.Add(1)
				old.Go(func() { // it writes on under the next generation
					for n := range 2 * each {
						if n == each {
							now.Done()
						}
						s.write(ctx, n, rnd)
					}
				})
			}
			if r.disturb != nil {
				r.disturb()
			}
			now.Wait()
			next := fmt.Sprintf("g%d", g+1)
			testkit.Retry(t, func() error {
				tail, err := runtime.Fence(ctx, first, next)
				tails[next] = tail.Seq()
				return err
			})
		}
		old.Wait()
		checkFencedLog(t, r.scan(t), all, tails)
	})
}

func checkFencedLog(t *testing.T, log []logged, scribes []*scribe, tails map[string]uint64) {
	t.Helper()
	stale, token := 0, ""
	ends := map[string]uint64{} // of each token's last record
	at := map[string]uint64{}   // the last message of each value
	for _, m := range log {
		switch {
		case m.key == kv.FenceKey(0):
			token = m.value
			ends[token] = m.seq + 63
		case !kv.Reserved(m.key):
			at[m.value] = m.seq
			if wrote, _, _ := strings.Cut(m.value, "/"); wrote != token {
				stale++
				t.Errorf("%s at %d was stored under token %s", m.value, m.seq, token)
			}
		}
	}
	for token, tail := range tails {
		if end := ends[token]; tail < end { // above it where the answer was that of a token installed already
			t.Errorf("the fence of %s answered %d, its record ends at %d", token, tail, end)
		}
	}
	acked, denied, out, odd, unsure := 0, 0, 0, 0, 0
	for _, s := range scribes {
		for value, rev := range s.acked {
			if at[value] != rev {
				t.Errorf("%s was acknowledged at %d and is at %d", value, rev, at[value])
			}
		}
		for value := range s.denied {
			if seq := at[value]; seq != 0 {
				t.Errorf("%s was refused and is at %d", value, seq)
			}
		}
		for _, err := range s.errs {
			t.Error(err)
		}
		acked, denied, out, odd, unsure = acked+len(s.acked), denied+len(s.denied), out+s.out, odd+s.odd, unsure+s.unsure
	}
	t.Logf("%d messages: %d writes acknowledged, %d refused (%d by the fence, %d spuriously), %d of unknown outcome; %d stale", len(log), acked, denied, out, odd, unsure, stale)
	if acked == 0 || out == 0 {
		t.Error("no write succeeded, or none was fenced out")
	}
}

// beforeTheFence is a bucket whose reads lack the fence record until its leader is confirmed.
type beforeTheFence struct {
	*natskv.Bucket
	stale bool
}

func (b *beforeTheFence) FenceRecord(ctx context.Context) (kv.FenceRecord, error) {
	if b.stale {
		return kv.FenceRecord{}, kv.ErrKeyNotFound
	}
	return b.Bucket.FenceRecord(ctx)
}

func (b *beforeTheFence) ConfirmLeader(context.Context) error {
	b.stale = false
	return nil
}

func TestMissingFenceRecordIsConfirmed(t *testing.T) {
	t.Parallel()
	b := &beforeTheFence{Bucket: rig.NewLive(t, rig.Backends[0], natskv.BucketConfig{}).Bucket}
	anybody, owner := ft.NewRouteWriter(b), ft.NewRouteWriter(b, runtime.WithFencingToken("owner"))
	for i, step := range []struct {
		token  string
		stale  bool
		writer ft.RouteWriter
		want   error
	}{{"", false, anybody, nil}, {"owner", true, owner, nil}, {"owner", true, anybody, runtime.ErrFencedOut}} {
		if _, err := runtime.Fence(testkit.Context(t), b.Bucket, step.token); err != nil {
			t.Fatal(err)
		}
		b.stale = step.stale
		if _, err := step.writer.Put(testkit.Context(t), rig.Route("t", "a", "1")); !errors.Is(err, step.want) {
			t.Errorf("step %d: %v, want %v", i, err, step.want)
		}
	}
}
