package natskv_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// The replies of a deposed leader, whose log ends at revision 1.
const (
	staleRevision = `{"error":{"code":400,"err_code":10071,"description":"wrong last sequence: 1"}}`
	staleInFlight = `{"error":{"code":400,"err_code":10164,"description":"wrong last sequence"}}`
	staleBatch    = `{"error":{"code":400,"err_code":10176,"description":"atomic publish batch is incomplete"}}`
	staleFull     = `{"error":{"code":503,"err_code":10077,"description":"maximum bytes exceeded"}}`
	staleRead     = `{"error":{"code":404,"err_code":10037}}`
)

// split is a bucket on three servers, behind a proxy that plays a deposed leader. The rig reaches the current one.
type split struct {
	*rig
	proxy  *proxy
	writer *natskv.Bucket
}

// replicated creates bucket b on three servers, and waits until its leader has heard from the others.
func replicated(t *testing.T, url string) *rig {
	t.Helper()
	r := rigOn(t, natskv.ConnectOptions{URL: url}, natskv.BucketConfig{Replicas: 3, History: 64})
	r.put(t, "first", "1")
	testkit.Eventually(t, "both followers are current", func() bool {
		s, err := r.js.Stream(testkit.Context(t), "KV_b")
		if err != nil {
			return false
		}
		followers := s.CachedInfo().Cluster.Replicas
		return len(followers) == 2 && followers[0].Current && followers[1].Current
	})
	return r
}

// The followers that a proxy can claim.
const (
	bothFollow = `[{"name":"a","current":true,"active":1},{"name":"b","current":true,"active":1}]`
	oneStopped = `[{"name":"a","current":true,"active":1},{"name":"b","offline":true,"active":5000000000}]`
	oneKilled  = `[{"name":"a","current":true,"active":1},{"name":"b","active":5000000000}]`
)

// newSplit puts a proxy before the rig. On one server it claims the followers, and otherwise that one is silent.
func newSplit(t *testing.T, r *rig, followers ...string) *split {
	t.Helper()
	s := &split{rig: r, proxy: newProxyOn(t, r, r.nc)}
	t.Cleanup(func() { s.proxy.close(t) })
	s.proxy.silent.Store(len(followers) == 0)
	if len(followers) > 0 {
		s.proxy.claimsReplicas.Store(&followers[0])
	}
	var err error
	s.writer, err = natskv.Bind(testkit.Context(t), s.proxy.js, "b", natskv.BucketConfig{})
	wantErr(t, err, nil)
	return s
}

// wantHistory fails unless the key has had exactly these values.
func (s *split) wantHistory(t *testing.T, key string, want ...string) {
	t.Helper()
	var got []string
	for seq := range last(t, s.bucket) {
		if e, err := s.bucket.EntryAt(testkit.Context(t), seq+1); err == nil && e.Key == key {
			got = append(got, string(e.Value))
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("key %q has had the values %q, want %q", key, got, want)
	}
}

// wantStoredAt fails unless the write succeeded, and the key has the value at its revision.
func (s *split) wantStoredAt(t *testing.T, v kv.Version, err error, key, value string) {
	t.Helper()
	wantErr(t, err, nil)
	e := testkit.Value(s.bucket.EntryAt(testkit.Context(t), v.Seq()))
	if e.Key != key || string(e.Value) != value {
		t.Errorf("revision %v is %s = %q, want %s = %q", v, e.Key, e.Value, key, value)
	}
}

func wantOnlyUnknown(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, kv.ErrOutcomeUnknown) || errors.Is(err, kv.ErrConflict) || errors.Is(err, kv.ErrNotWritten) {
		t.Errorf("error %v, want an unknown outcome and no other class", err)
	}
}

func TestServersTwoLeaders(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		r := replicated(t, natstest.NewProcesses(t, v, 3, "").URL())
		further := oldServerTests
		if v.AtLeast(12) {
			further = deduplicationTests
		}
		for i, test := range slices.Concat(twoLeaderTests, further) {
			t.Run(test.name, func(t *testing.T) { test.run(t, newSplit(t, r), "k"+strconv.Itoa(i)) })
		}
	})
}

func TestTwoLeaders(t *testing.T) {
	t.Parallel()
	r := rigOn(t, natskv.ConnectOptions{URL: natstest.New(t).URL()}, natskv.BucketConfig{History: 64})
	r.put(t, "first", "1")
	for i, test := range slices.Concat(twoLeaderTests, deduplicationTests) {
		if test.name == needsIDCheckedFirst {
			continue
		}
		t.Run(test.name, func(t *testing.T) { test.run(t, newSplit(t, r, oneKilled), "k"+strconv.Itoa(i)) })
	}
}

type twoLeaderTest struct {
	name string
	run  func(t *testing.T, s *split, key string)
}

var twoLeaderTests = []twoLeaderTest{
	{"a refused update that is stored succeeds", func(t *testing.T, s *split, key string) {
		at := kv.Revision(s.put(t, key, "old"))
		s.proxy.then(answer{subject: "$KV.b." + key, reply: staleRevision, forward: true})
		v, err := s.writer.Update(testkit.Context(t), key, []byte("new"), at, kv.PutOptions{})
		s.wantStoredAt(t, v, err, key, "new")
		s.wantHistory(t, key, "old", "new")
	}},
	{"a current revision gets no conflict", func(t *testing.T, s *split, key string) {
		at := kv.Revision(s.put(t, key, "old"))
		s.proxy.then(answer{subject: "$KV.b." + key, reply: staleRevision},
			answer{subject: "MSG.GET", reply: staleRead})
		v, err := s.writer.Update(testkit.Context(t), key, []byte("new"), at, kv.PutOptions{})
		s.wantStoredAt(t, v, err, key, "new")
	}},
	{"a stale read is replaced", func(t *testing.T, s *split, key string) {
		s.put(t, key, "current")
		s.proxy.then(answer{subject: "MSG.GET", reply: staleRead})
		e, err := bucket.CurrentEntry(testkit.Context(t), s.writer, key)
		if err != nil || string(e.Value) != "current" {
			t.Errorf("read %q, %v; want the current value", e.Value, err)
		}
	}},
	{"true conflicts stay definite", func(t *testing.T, s *split, key string) {
		at := kv.Revision(s.put(t, key, "1"))
		now := s.put(t, key, "2")
		_, err := s.writer.Update(testkit.Context(t), key, nil, at, kv.PutOptions{})
		wantErr(t, err, kv.ErrConflict)
		if last(t, s.bucket) != now {
			t.Error("a conflict with a later revision has stored a marker")
		}
		_, err = s.writer.Create(testkit.Context(t), key, nil, kv.PutOptions{})
		wantErr(t, err, kv.ErrKeyExists)
		_, err = s.writer.Update(testkit.Context(t), key+".absent", nil, at, kv.PutOptions{})
		wantErr(t, err, kv.ErrConflict)
	}},
	{"a refusal that can't be checked is an unknown outcome", func(t *testing.T, s *split, key string) {
		at := kv.Revision(s.put(t, key, "old"))
		ctx, cancel := context.WithCancel(testkit.Context(t))
		defer cancel()
		s.proxy.then(answer{subject: "$KV.b." + key, reply: staleRevision}, answer{subject: "MSG.GET", before: cancel})
		_, err := s.writer.Update(ctx, key, nil, at, kv.PutOptions{}) // the read uses up the time for late checks
		wantOnlyUnknown(t, err)
	}},
	{"a write that is too large for an ID is not taken for a rival's", func(t *testing.T, s *split, key string) {
		at := kv.Revision(s.put(t, key, "old"))
		s.proxy.then(answer{subject: "$KV.b." + key, reply: staleRevision, forward: true})
		_, err := s.writer.Update(testkit.Context(t), key, make([]byte, s.nc.MaxPayload()-100), at, kv.PutOptions{})
		wantOnlyUnknown(t, err)
	}},
	{"stale reads prove no conflict", func(t *testing.T, s *split, key string) {
		s.put(t, key, "older")
		get := fmt.Appendf(nil, `{"last_by_subj":"$KV.b.%s"}`, key)
		older := testkit.Value(s.nc.RequestWithContext(testkit.Context(t), "$JS.API.STREAM.MSG.GET.KV_b", get))
		at := kv.Revision(s.put(t, key, "old"))
		s.proxy.then(answer{subject: "$KV.b." + key, reply: staleRevision, forward: true})
		s.proxy.then(slices.Repeat([]answer{{subject: "MSG.GET", reply: string(older.Data)}}, 3)...)
		if _, err := s.writer.Update(testkit.Context(t), key, nil, at, kv.PutOptions{}); err != nil {
			wantOnlyUnknown(t, err)
		}
	}},
	{"a lost marker is sent again", func(t *testing.T, s *split, key string) {
		s.put(t, key, "current")
		s.proxy.then(answer{subject: "_fold.check"})
		_, err := s.writer.Create(testkit.Context(t), key, nil, kv.PutOptions{})
		wantErr(t, err, kv.ErrKeyExists)
	}},
	{"a pipeline checks its refusals", func(t *testing.T, s *split, key string) {
		at := kv.Revision(s.put(t, key, "old"))
		s.put(t, key+".lost", "1")
		s.proxy.then(answer{subject: "$KV.b." + key, reply: staleInFlight, forward: true})
		answers := testkit.Value(s.writer.Bulk().Pipeline(testkit.Context(t), []kv.BatchOp{
			{Kind: kv.BatchUpdate, Key: key, Value: []byte("new"), At: at},
			{Kind: kv.BatchUpdate, Key: key + ".lost", At: at},
			{Kind: kv.BatchUpdate, Key: key + ".lost"},
		}))
		s.wantStoredAt(t, kv.Revision(answers[0].Revision), answers[0].Err, key, "new")
		wantErr(t, answers[1].Err, kv.ErrNotWritten)
		wantErr(t, answers[2].Err, kv.ErrNotWritten)
	}},
}

var oldServerTests = []twoLeaderTest{
	{"an update that a rival may have overwritten is unknown", func(t *testing.T, s *split, key string) {
		at := kv.Revision(s.put(t, key, "old"))
		rival := func() { s.put(t, key, "rival") }
		s.proxy.then(answer{subject: "$KV.b." + key, reply: staleInFlight, forward: true, after: rival})
		_, err := s.writer.Update(testkit.Context(t), key, []byte("new"), at, kv.PutOptions{})
		wantOnlyUnknown(t, err)
	}},
	{"an update that has lost to a rival is a conflict", func(t *testing.T, s *split, key string) {
		at := kv.Revision(s.put(t, key, "old"))
		rival := func() { testkit.Value(s.bucket.Update(testkit.Context(t), key, nil, at, kv.PutOptions{})) }
		s.proxy.then(answer{subject: "$KV.b." + key, reply: staleInFlight, after: rival})
		_, err := s.writer.Update(testkit.Context(t), key, []byte("new"), at, kv.PutOptions{})
		wantErr(t, err, kv.ErrConflict)
	}},
	{"a put is not sent again", func(t *testing.T, s *split, key string) {
		const notLeader = `{"error":{"code":503,"description":"raft: not leader"}}`
		s.proxy.then(answer{subject: "$KV.b." + key, reply: notLeader, forward: true})
		_, err := s.writer.Put(testkit.Context(t), key, []byte("once"), kv.PutOptions{})
		wantOnlyUnknown(t, err)
		s.wantHistory(t, key, "once")
	}},
}

// needsIDCheckedFirst names a test that one server fails, since it checks a message's condition before its ID.
const needsIDCheckedFirst = "an update that a rival has overwritten succeeds"

var deduplicationTests = []twoLeaderTest{
	{needsIDCheckedFirst, func(t *testing.T, s *split, key string) {
		for i, refusal := range []string{staleRevision, staleInFlight} {
			key := key + "." + strconv.Itoa(i)
			at := kv.Revision(s.put(t, key, "old"))
			rival := func() { s.put(t, key, "rival") }
			s.proxy.then(answer{subject: "$KV.b." + key, reply: refusal, forward: true, after: rival})
			v, err := s.writer.Update(testkit.Context(t), key, []byte("new"), at, kv.PutOptions{})
			s.wantStoredAt(t, v, err, key, "new")
		}
	}},
	{"a create is not repeated after a delete", func(t *testing.T, s *split, key string) {
		rival := func() { s.delete(t, key) }
		s.proxy.then(answer{subject: "$KV.b." + key, reply: staleRevision, forward: true, after: rival})
		v, err := s.writer.Create(testkit.Context(t), key, []byte("once"), kv.PutOptions{})
		s.wantStoredAt(t, v, err, key, "once")
		s.wantHistory(t, key, "once", "")
	}},
	{"a put that fails is not stored later", func(t *testing.T, s *split, key string) {
		var late nats.Msg
		s.proxy.then(answer{subject: "$KV.b." + key, reply: staleFull, keep: &late})
		_, err := s.writer.Put(testkit.Context(t), key, []byte("late"), kv.PutOptions{})
		if !s.writer.Bulk().IsFull(err) || errors.Is(err, kv.ErrOutcomeUnknown) {
			t.Fatalf("error %v, want the refusal of a full bucket", err)
		}
		testkit.Value(s.nc.RequestMsgWithContext(testkit.Context(t), &late))
		s.wantHistory(t, key)
	}},
	{"its own marker is not taken for the write", func(t *testing.T, s *split, key string) {
		s.proxy.then(answer{subject: "$KV.b." + key, reply: staleFull},
			answer{subject: "_fold.check", reply: staleInFlight, forward: true})
		_, err := s.writer.Put(testkit.Context(t), key, nil, kv.PutOptions{})
		if !s.writer.Bulk().IsFull(err) || errors.Is(err, kv.ErrOutcomeUnknown) {
			t.Errorf("error %v, want the refusal of a full bucket", err)
		}
	}},
	{"a batch is stored once", func(t *testing.T, s *split, key string) {
		for i, refusal := range []string{staleRevision, staleInFlight, staleBatch} {
			key := key + "." + strconv.Itoa(i)
			batch := puts(key+".first", key+".last")
			s.proxy.then(answer{subject: key + ".last", reply: refusal, forward: true})
			v, err := s.writer.WriteBatch(testkit.Context(t), batch)
			s.wantStoredAt(t, v, err, key+".last", string(batch.Ops[1].Value))
			s.wantHistory(t, key+".first", string(batch.Ops[0].Value))
		}
	}},
	{"a match is not failed by its own batch", func(t *testing.T, s *split, key string) {
		batch := puts(key+".first", key+".last")
		batch.Match = new(last(t, s.bucket))
		s.proxy.then(answer{subject: key + ".last", reply: staleRevision, forward: true})
		v, err := s.writer.WriteBatch(testkit.Context(t), batch)
		s.wantStoredAt(t, v, err, key+".last", string(batch.Ops[1].Value))
		_, err = s.writer.WriteBatch(testkit.Context(t), batch)
		wantErr(t, err, kv.ErrConflict)
		if last(t, s.bucket) != v.Seq() {
			t.Error("a failed match has stored a marker, which fails the matches of other writers")
		}
	}},
	{"a fence and a fenced put are stored once", func(t *testing.T, s *split, key string) {
		s.proxy.then(answer{subject: kv.FenceKey(63), reply: staleBatch, forward: true})
		v, err := s.writer.InstallFence(testkit.Context(t), "")
		value := string(testkit.Value(kv.FenceValue("")))
		s.wantStoredAt(t, v, err, kv.FenceKey(63), value)
		s.wantHistory(t, kv.FenceKey(0), value)

		fence := testkit.Value(s.writer.FenceRecord(testkit.Context(t))).Revision
		everyAttempt := answer{subject: "$KV.b." + key, reply: staleRevision, forward: true}
		s.proxy.then(slices.Repeat([]answer{everyAttempt}, 10)...)
		v, err = s.writer.Put(testkit.Context(t), key, []byte("once"), kv.PutOptions{Fence: fence})
		s.wantStoredAt(t, v, err, key, "once")
		s.wantHistory(t, key, "once")
	}},
}

func TestServersContendingWritersGetConflicts(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		r := replicated(t, natstest.NewProcesses(t, v, 3, "").URL())
		b := testkit.Value(natskv.Bind(testkit.Context(t), r.js, "b", natskv.BucketConfig{}))
		before := r.put(t, "counter", "0")
		var added atomic.Uint64
		var wg sync.WaitGroup
		for range 16 {
			wg.Go(func() {
				for range 10 {
					switch err := increment(testkit.Context(t), b, "counter"); {
					case err == nil:
						added.Add(1)
					case !errors.Is(err, kv.ErrConflict):
						t.Errorf("error %v, want a conflict", err)
					}
				}
			})
		}
		wg.Wait()
		_, err := b.Create(testkit.Context(t), "counter", nil, kv.PutOptions{})
		wantErr(t, err, kv.ErrKeyExists)
		e := testkit.Value(bucket.CurrentEntry(testkit.Context(t), b, "counter"))
		if want := strconv.FormatUint(added.Load(), 10); string(e.Value) != want {
			t.Errorf("the counter is %s, want %s", e.Value, want)
		}
		if got := last(t, b) - before; got != added.Load() {
			t.Errorf("%d messages are stored for %d increments, want no marker", got, added.Load())
		}
	})
}

func TestADeadlineBetweenAttemptsIsNoUnknownOutcome(t *testing.T) {
	t.Parallel()
	r := replicated(t, natstest.NewCluster(t, 3).Servers[0].URL())
	p := newProxyOn(t, r, r.nc)
	b := testkit.Value(natskv.Bind(testkit.Context(t), p.js, "b", natskv.BucketConfig{}))
	at := kv.Revision(r.put(t, "k", "1"))
	// Real time: the check after the deadline is brief, so a busy machine may miss it.
	testkit.Eventually(t, "the write has a definite outcome", func() bool {
		ctx, cancel := context.WithCancel(testkit.Context(t))
		defer cancel()
		p.then(answer{subject: "$KV.b.k", reply: staleRevision}, answer{subject: "MSG.GET", before: cancel, pass: true})
		_, err := b.Update(ctx, "k", nil, at, kv.PutOptions{})
		return errors.Is(err, context.Canceled) && !errors.Is(err, kv.ErrOutcomeUnknown)
	})
}

func TestReadsAreConfirmedWhileAReplicaIsDown(t *testing.T) {
	t.Parallel()
	leader, followers := replicatedOn(t, natstest.Newest)
	r := rigOn(t, natskv.ConnectOptions{URL: leader.URL()}, natskv.BucketConfig{})
	followers[0].Kill()
	testkit.Eventually(t, "the leader misses a replica", func() bool {
		_, err := r.bucket.Info(testkit.Context(t))
		return err == nil && r.bucket.Bulk().MayHaveTwoLeaders()
	})
	var wg sync.WaitGroup
	for range 32 {
		wg.Go(func() {
			e, err := bucket.CurrentEntry(testkit.Context(t), r.bucket, "first")
			if err != nil || string(e.Value) != "1" {
				t.Errorf("read %q, %v; want 1", e.Value, err)
			}
		})
	}
	wg.Wait()
}

func increment(ctx context.Context, b kv.Bucket, key string) error {
	e, err := b.Get(ctx, key)
	if err != nil {
		return err
	}
	n, err := strconv.Atoi(string(e.Value))
	if err == nil {
		_, err = b.Update(ctx, key, []byte(strconv.Itoa(n+1)), e.Version, kv.PutOptions{})
	}
	return err
}

func TestOneReplicaNeedsNoID(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{})
	stream := testkit.Value(r.js.Stream(testkit.Context(t), "KV_b"))
	msg := testkit.Value(stream.GetMsg(testkit.Context(t), r.put(t, "k", "1")))
	if msg.Header.Get(jetstream.MsgIDHeader) != "" {
		t.Errorf("the message has the headers %v, want no ID", msg.Header)
	}
}

func TestAValueAtTheLimitNeedsNoRoomForAnID(t *testing.T) {
	t.Parallel()
	c := natstest.NewCluster(t, 3)
	const limit = 1024
	r := rigOn(t, natskv.ConnectOptions{URL: c.Servers[0].URL()}, natskv.BucketConfig{Replicas: 3, MaxValueSize: limit})
	r.put(t, "k", string(make([]byte, limit)))
}
