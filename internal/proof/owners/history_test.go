package owners

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/client"
	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/internal/testkit"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/server"
)

// In a history three candidates, each on its own server, lead and write. A leader's clock is slow: it ignores the end of its term
// and writes until it is fenced out. Meanwhile servers are cut off, candidates are paused with requests in hand, and a candidate's
// clock is fast, so that it finds a live leader silent.

// historyTTL is the TTL of the terms. A candidate counts a leader's silence only while its reads end at most a third of the TTL
// apart, and it pauses for up to 0.15 TTL between them. So a read may take 550 ms. With a TTL of 1 s it may take 183 ms, which a
// replicated read can exceed for minutes on a busy machine. Then nobody takes over.
const historyTTL = 3 * time.Second

// term is what fold.Term and client.Term have in common.
type term interface {
	Token() string
	Resign()
}

type candidate struct {
	h        *history
	number   int
	campaign func(context.Context) (term, error)
	write    func(ctx context.Context, token, id string) error

	lastWrite atomic.Value // the text of its result, for the log of a history that is stuck

	paused sync.RWMutex
	// fast hides the heartbeats.
	fast atomic.Bool
	// slowClaim, if set, holds the next claim.
	slowClaim atomic.Pointer[heldClaim]
}

// heldClaim is a claim that is not sent before released is closed.
type heldClaim struct {
	reached  atomic.Bool
	released chan struct{}
}

// written is a write in the log.
type written struct{ id, token string }

// reign is a term that has written. A later term has a higher rank.
type reign struct {
	leader int
	rank   uint64
}

type history struct {
	ctx  context.Context
	mu   sync.Mutex
	read map[string]uint64 // by token: the fence that its claim followed
	// results holds nil for a write that was acknowledged.
	results map[string]error
	newest  reign
	refused int
	ids     atomic.Int64
}

// record notes the result of a candidate's write. An old leader may get an acknowledgment later than the new one.
func (h *history) record(candidate int, token, id string, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.results[id] = err
	if rank := h.read[token] + 1; err == nil && rank > h.newest.rank {
		h.newest = reign{candidate, rank}
	}
	if fencedOut(err) {
		h.refused++
	}
}

func (h *history) current() reign {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.newest
}

func (h *history) hasRefusal() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.refused > 0
}

// pass returns when a request may be sent.
func (c *candidate) pass() {
	c.paused.RLock()
	defer c.paused.RUnlock()
}

// claim records a claim, and returns when it may be sent.
func (c *candidate) claim(token string, after uint64) {
	c.h.mu.Lock()
	c.h.read[token] = after
	c.h.mu.Unlock()
	if held := c.slowClaim.Swap(nil); held != nil {
		held.reached.Store(true)
		<-held.released
	}
	c.pass()
}

func (c *candidate) run(t *testing.T) {
	h := c.h
	for h.ctx.Err() == nil {
		won, err := c.campaign(h.ctx)
		if err != nil {
			if h.ctx.Err() == nil {
				t.Errorf("campaign: %v", err)
			}
			t.Logf("candidate %d ends in a campaign: %v", c.number, err)
			return
		}
		c.fast.Store(false)
		var writers sync.WaitGroup
		for range 3 {
			writers.Go(func() { c.writeUntilFencedOut(won.Token()) })
		}
		writers.Wait()
		won.Resign()
	}
	t.Logf("candidate %d ends as a writer; its last whole attempt returned: %v", c.number, c.lastWrite.Load())
}

func fencedOut(err error) bool {
	return errors.Is(err, runtime.ErrFencedOut) || errors.Is(err, client.ErrFencedOut)
}

func (c *candidate) writeUntilFencedOut(token string) {
	h := c.h
	for err := error(nil); !fencedOut(err) && h.ctx.Err() == nil; {
		id := fmt.Sprint("w", h.ids.Add(1))
		ctx, cancel := context.WithTimeout(h.ctx, 5*time.Second) // Real time: a write may have an unknown outcome.
		err = c.write(ctx, token, id)
		cancel()
		h.record(c.number, token, id, err)
		if h.ctx.Err() == nil {
			c.lastWrite.Store(fmt.Sprint(err))
		}
		time.Sleep(30 * time.Millisecond) // Real time: it paces the writes.
	}
}

// pause holds the candidate's requests until end is called.
func (c *candidate) pause() (end func()) {
	c.paused.Lock()
	return c.paused.Unlock
}

// hurry gives the candidate a fast clock until it wins, or end is called.
func (c *candidate) hurry() (end func()) {
	c.fast.Store(true)
	return func() { c.fast.Store(false) }
}

// holdClaim makes the candidate claim, and holds the claim until end is called. If a later term than old writes first, there
// may be no claim: the candidate may be that term's leader.
func (c *candidate) holdClaim(t *testing.T, old reign) (held bool, end func()) {
	claim := &heldClaim{released: make(chan struct{})}
	end = sync.OnceFunc(func() {
		c.slowClaim.Store(nil)
		close(claim.released)
	})
	context.AfterFunc(c.h.ctx, end)
	c.slowClaim.Store(claim)
	defer c.hurry()()
	testkit.Eventually(t, "a claim or a new term", func() bool { return claim.reached.Load() || c.h.current() != old })
	return claim.reached.Load(), end
}

// awaitTerm returns when a later term than old has written for a while.
func (h *history) awaitTerm(t *testing.T, after string, old reign) {
	t.Helper()
	testkit.Eventually(t, "a new term after "+after, func() bool { return h.current() != old })
	time.Sleep(300 * time.Millisecond) // Real time: the length of a fault.
}

// record runs the candidates under faults, each of which lasts until a new term has written. Nothing of a fault outlasts it.
func record(t *testing.T, cluster *natstest.Cluster, candidates []*candidate) *history {
	random := testkit.Rand(t, rand.Uint64(), 0)
	ctx, cancel := context.WithCancel(t.Context())
	h := &history{ctx: ctx, read: map[string]uint64{}, results: map[string]error{}}
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	for i, c := range candidates {
		c.h, c.number = h, i
		running.Go(func() { c.run(t) })
	}
	h.awaitTerm(t, "the start", reign{})

	// play reports whether the fault has struck.
	play := func(fault string) bool {
		old := h.current()
		leader, other := candidates[old.leader], candidates[(old.leader+1+random.IntN(2))%3]
		switch fault {
		case "pause":
			defer leader.pause()()
		case "partition":
			defer cluster.Isolate(t, old.leader)()
		case "fast clock":
			defer other.hurry()()
		case "slow winner":
			held, end := other.holdClaim(t, old)
			defer end()
			if !held {
				return false
			}
			defer leader.pause()()
		}
		h.awaitTerm(t, fault, old)
		return true
	}
	faults := []string{"pause", "pause", "partition", "fast clock", "fast clock", "slow winner", "slow winner"}
	random.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	for _, fault := range faults {
		testkit.Eventually(t, fault+" strikes", func() bool { return play(fault) })
	}
	testkit.Eventually(t, "an old leader is refused", h.hasRefusal)
	return h
}

// check compares the history with the log's writes, in their order.
func (h *history) check(t *testing.T, log []written) {
	stored := map[string]bool{}
	for i, w := range log {
		stored[w.id] = true
		if before := log[max(i-1, 0)]; w.token != before.token && h.read[w.token] <= h.read[before.token] {
			t.Errorf("%v of the term after fence %d is stored behind %v of the term after fence %d", w, h.read[w.token], before, h.read[before.token])
		}
	}
	for id, err := range h.results {
		if err == nil && !stored[id] || fencedOut(err) && stored[id] {
			t.Errorf("write %s returned %v; stored: %v", id, err, stored[id])
		}
	}
	t.Logf("%d claims, %d writes stored, %d fenced out", len(h.read), len(log), h.refused)
}

// candidateBucket applies a candidate's faults to a bucket.
type candidateBucket struct {
	fullBucket
	c *candidate
}

func (b candidateBucket) Put(ctx context.Context, key string, value []byte, o kv.PutOptions) (kv.Version, error) {
	b.c.pass()
	return b.fullBucket.Put(context.WithoutCancel(ctx), key, value, o)
}

func (b candidateBucket) ReplaceFence(ctx context.Context, token string, after uint64) (kv.Version, error) {
	b.c.claim(token, after)
	return b.fullBucket.ReplaceFence(context.WithoutCancel(ctx), token, after)
}

func (b candidateBucket) Entry(ctx context.Context, key string) (kv.Entry, error) {
	if b.c.fast.Load() {
		return kv.Entry{}, kv.ErrKeyNotFound
	}
	return b.fullBucket.Entry(ctx, key)
}

func (b candidateBucket) Heartbeats(ctx context.Context, create bool) (kv.Bucket, error) {
	beats, err := b.fullBucket.Heartbeats(ctx, create)
	if err != nil {
		return nil, err
	}
	return candidateBucket{beats.(fullBucket), b.c}, nil
}

func TestBucketHistory(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	cluster := natstest.NewCluster(t, 3)
	var candidates []*candidate
	for _, s := range cluster.Servers {
		c := new(candidate)
		// A leader that knows another server keeps its term through a partition.
		own := openBucket(t, s.URL(), "control", natskv.BucketConfig{Replicas: 3, Timeout: 10 * time.Second}, nats.IgnoreDiscoveredServers())
		n := startNode(t, candidateBucket{own, c})
		var writers sync.Map // by token; a writer remembers the fence that it has read
		c.campaign = func(ctx context.Context) (term, error) { return n.Campaign(ctx, historyTTL) }
		c.write = func(ctx context.Context, token, id string) error {
			w, _ := writers.LoadOrStore(token, ownedv1fold.NewPolicyWriter(n.bucket, runtime.WithFencingToken(token)))
			_, err := w.(ownedv1fold.PolicyWriter).Put(ctx, &ownedv1.Policy{Id: id, Writer: token})
			return err
		}
		candidates = append(candidates, c)
	}
	h := record(t, cluster, candidates)

	b := openBucket(t, cluster.Servers[0].URL(), "control", natskv.BucketConfig{})
	var entries []kv.Entry
	testkit.Eventually(t, "a listing", func() bool {
		entries = nil
		if b.ConfirmLeader(testkit.Context(t)) != nil {
			return false
		}
		for e, err := range b.Scan(testkit.Context(t), kv.AllKeys()) {
			entries = append(entries, e)
			if err != nil {
				return false
			}
		}
		return true
	})
	slices.SortFunc(entries, func(a, b kv.Entry) int { return cmp.Compare(a.Version.Seq(), b.Version.Seq()) })
	var log []written
	for _, e := range entries {
		row := new(ownedv1.Policy)
		testkit.Must(t, proto.Unmarshal(e.Value, row))
		log = append(log, written{row.GetId(), row.GetWriter()})
	}
	h.check(t, log)
}

// candidateHTTP applies a candidate's faults to its calls of nova.
type candidateHTTP struct{ c *candidate }

func (h candidateHTTP) Do(q *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(q.Body)
	if err != nil {
		return nil, err
	}
	q.Body = io.NopCloser(bytes.NewReader(body))
	ballot, elects := new(novav1.ElectRequest), strings.HasSuffix(q.URL.Path, "/Elect")
	if elects && proto.Unmarshal(body, ballot) == nil && ballot.GetAction() == novav1.ElectAction_ELECT_ACTION_CLAIM {
		h.c.claim(ballot.GetFencingToken(), ballot.GetAfterFence())
	}
	h.c.pass()
	if q.Context().Err() != nil {
		q = q.WithContext(context.WithoutCancel(q.Context()))
		q.Header.Del("Connect-Timeout-Ms")
	}
	r, err := http.DefaultClient.Do(q)
	if err != nil || !elects || r.StatusCode != http.StatusOK || !h.c.fast.Load() {
		return r, err
	}
	defer r.Body.Close()
	seen := new(novav1.ElectResponse)
	if body, err = io.ReadAll(r.Body); err == nil {
		err = proto.Unmarshal(body, seen)
	}
	seen.Beat = 0
	r.Body = io.NopCloser(bytes.NewReader(testkit.Value(proto.Marshal(seen))))
	return r, err
}

func TestStreamHistory(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	cluster := natstest.NewCluster(t, 3)
	var candidates []*candidate
	var direct *client.Client
	for _, s := range cluster.Servers {
		c, url := new(candidate), startNova(t, s.URL(), server.Options{}, nil)
		nova := testkit.Value(client.New(url, client.WithHTTPClient(candidateHTTP{c})))
		c.campaign = func(ctx context.Context) (term, error) { return nova.Campaign(ctx, addr, historyTTL) }
		c.write = func(ctx context.Context, token, id string) error {
			_, err := nova.Presenting(token).Append(ctx, addr, client.Bodies([]byte(id+" "+token))...)
			return err
		}
		candidates, direct = append(candidates, c), testkit.Value(client.New(url))
	}
	testkit.Eventually(t, "the stream is created", func() bool {
		err := direct.CreateStream(testkit.Context(t), addr, client.StreamConfig{Replicas: 3})
		return err == nil || errors.Is(err, client.ErrExists)
	})
	h := record(t, cluster, candidates)

	var log []written
	testkit.Eventually(t, "a read", func() bool {
		log = nil
		for rec, err := range direct.Read(testkit.Context(t), addr, client.ReadOptions{}) {
			if err != nil {
				return false
			}
			id, token, _ := strings.Cut(string(rec.Body), " ")
			log = append(log, written{id, token})
		}
		return true
	})
	h.check(t, log)
}
