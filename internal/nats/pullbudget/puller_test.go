package pullbudget

import (
	"context"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

type rig struct {
	t   *testing.T
	ctx context.Context
	nc  *nats.Conn
	js  jetstream.JetStream
}

func newRig(t *testing.T, connect func(...nats.Option) (*nats.Conn, error)) *rig {
	t.Helper()
	ctx := testkit.Context(t)
	r := &rig{t: t, ctx: ctx}
	var err error
	r.nc, err = connect(nats.NoReconnect())
	testkit.Must(r.t, err)
	t.Cleanup(r.nc.Close)
	r.js, err = jetstream.New(r.nc)
	testkit.Must(r.t, err)
	_, err = r.js.CreateStream(ctx, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, Storage: jetstream.MemoryStorage})
	testkit.Must(r.t, err)
	return r
}

func (r *rig) publish(subject string, sizes ...int) {
	r.t.Helper()
	for _, size := range sizes {
		_, err := r.js.Publish(r.ctx, subject, make([]byte, size))
		testkit.Must(r.t, err)
	}
}

// consume counts the messages of a subject. A consumer that stalls stops asking after its first delivery.
func (r *rig) consume(subject string, stalls bool, count *atomic.Int64) *Puller {
	r.t.Helper()
	c, err := r.js.CreateConsumer(r.ctx, "S", jetstream.ConsumerConfig{FilterSubject: subject, AckPolicy: jetstream.AckNonePolicy, InactiveThreshold: time.Hour})
	testkit.Must(r.t, err)
	p := New(r.nc, Config{Subject: "$JS.API.CONSUMER.MSG.NEXT.S." + c.CachedInfo().Name, Inbox: r.nc.NewInbox(), Expires: time.Hour})
	stalled := false
	_, err = r.nc.Subscribe(p.cfg.Inbox+".*", func(m *nats.Msg) {
		if meta, err := m.Metadata(); err == nil {
			p.Delivered(m, meta.NumPending)
			count.Add(1)
			stalled = stalls
		} else {
			p.Status(m)
		}
		if !stalled {
			_ = p.Pull(1000, 8<<20) // a failure shows in the count
		}
	})
	testkit.Must(r.t, err)
	testkit.Must(r.t, p.Pull(1000, 8<<20))
	return p
}

func (r *rig) open() (standing, bulk pool) {
	b := budgetOf(r.nc)
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.standing, b.bulk
}

// Every message is larger than most shares, and the copies of one exceed max_pending.
func TestServersDeliverABurstWithinTheBudget(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		r := newRig(t, natstest.NewProcess(t, v, "max_pending: 34MB\njetstream { limits { max_request_batch: 2 } }").Connect)
		var got, other atomic.Int64
		var all []*Puller
		for range 60 {
			all = append(all, r.consume("s.idle", false, &other), r.consume("s.busy", true, &other), r.consume("s.busy", false, &got))
		}
		r.publish("s.busy", 700_000, 1, 1, 1, 300_000)
		testkit.Eventually(t, "all messages", func() bool {
			if standing, bulk := r.open(); standing.bytes > standingBytes || bulk.bytes > bulkBytes {
				t.Fatalf("requested: %+v standing, %+v bulk", standing, bulk)
			}
			return got.Load() == 60*5
		})
		testkit.Eventually(t, "the end of all bulk requests", func() bool { _, bulk := r.open(); return bulk == pool{} })
		for _, p := range all {
			p.Close()
		}
		testkit.Eventually(t, "an empty budget", func() bool { standing, _ := r.open(); return standing == pool{} })
	})
}

func TestMessageLargerThanTheBudget(t *testing.T) {
	r := newRig(t, natstest.New(t, natstest.Options{MaxPayload: 2 * bulkBytes}).Connect)
	r.publish("s.a", bulkBytes+1, 1)
	var got atomic.Int64
	r.consume("s.a", false, &got)
	testkit.Eventually(t, "both messages", func() bool { return got.Load() == 2 })
}

func TestALimitedConsumerIsAskedInParts(t *testing.T) {
	const limit = 10_000
	natstest.Virtual(t, func(t *testing.T) {
		r := newRig(t, natstest.New(t).Connect)
		for pending, parts := range map[uint64]int{1: 1, 3: 2, 100: 4} {
			p := New(r.nc, Config{Subject: "silent", Inbox: r.nc.NewInbox(), MaxRequestBytes: limit})
			p.Delivered(&nats.Msg{Data: make([]byte, 4000)}, pending)
			sent := r.nc.Stats().OutMsgs
			testkit.Must(t, p.Pull(1000, 4*limit))
			if sent = r.nc.Stats().OutMsgs - sent; sent != uint64(parts) {
				t.Fatalf("%d pending: got %d parts, want %d", pending, sent, parts)
			}
			if earlier := p.open.messages / parts * (parts - 1); uint64(earlier) >= pending {
				t.Errorf("the parts before the last ask for %d messages, want fewer than %d", earlier, pending)
			}
			end := &nats.Msg{Subject: p.open.reply, Header: nats.Header{
				"Status": {"408"}, "Nats-Pending-Bytes": {strconv.Itoa(limit)},
			}}
			p.Delivered(&nats.Msg{Data: make([]byte, limit)}, 0) // ends a part without a status
			for left := parts - 1; left > 0; left-- {
				if _, got := r.open(); got != (pool{1, left * limit}) {
					t.Fatalf("%d pending: got %+v, want one request of %d bytes", pending, got, left*limit)
				}
				p.Status(end)
			}
			if _, got := r.open(); got != (pool{}) {
				t.Errorf("%d pending: got %+v after the last part, want no request", pending, got)
			}
			p.Close()
		}
	})
}

func TestLostRequestsGiveUpTheirTurn(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		r := newRig(t, natstest.New(t).Connect)
		requests, err := r.nc.SubscribeSync("silent")
		testkit.Must(r.t, err)
		lost := New(r.nc, Config{Subject: "silent", Inbox: r.nc.NewInbox(), Expires: time.Hour})
		lost.Delivered(&nats.Msg{Data: make([]byte, bulkBytes)}, 1)
		testkit.Must(r.t, lost.Pull(1, 1))
		r.publish("s.a", 1e6, 1e6, 1e6)
		var got atomic.Int64
		r.consume("s.a", false, &got)
		testkit.Eventually(t, "the other consumer's messages", func() bool { return got.Load() == 3 })
		for range 2 { // the lost request and its replacement
			_, err := requests.NextMsgWithContext(r.ctx)
			testkit.Must(r.t, err)
		}
	})
}

// The test is the server: it answers every open request in full, round by round. In a bubble, no request becomes overdue.
func TestReadersWithABacklogGetEqualShares(t *testing.T) {
	for _, size := range []int{64 << 10, 3 << 20, bulkBytes} { // all eight requests fit at once, some, or one
		synctest.Test(t, func(t *testing.T) {
			b, m := new(budget), &nats.Msg{Data: make([]byte, size)}
			readers, got := make([]*Puller, 8), make([]int, 8)
			for i := range readers {
				readers[i] = &Puller{b: b, maxBatch: 1000, backlog: true, nextSize: size}
				_ = readers[i].Pull(1000, 8<<20) // without a connection the publish fails, but the request is open
			}
			for range 200 {
				for i, p := range slices.Backward(readers) {
					for open := p.open; open != nil && p.open == open; got[i]++ {
						p.Delivered(m, 1)
					}
					_ = p.Pull(1000, 8<<20)
				}
			}
			if least, most := slices.Min(got), slices.Max(got); least == 0 || least < most*9/10 {
				t.Errorf("messages of %d bytes: the readers got %v", size, got)
			}
		})
	}
}

func TestBudgetGoesWithItsConnection(t *testing.T) {
	nc := new(nats.Conn)
	if b := budgetOf(nc); b != budgetOf(nc) || b == budgetOf(new(nats.Conn)) {
		t.Fatal("want one budget for each connection")
	}
	key := weak.Make(nc)
	testkit.Eventually(t, "the entry's removal", func() bool {
		runtime.GC()
		_, found := budgets.Load(key)
		return !found
	})
}
