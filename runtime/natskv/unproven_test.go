package natskv_test

import (
	"encoding/json"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// These tests take the rare ways to a proof, and those that end without one. Their sleeps are in virtual time.

const (
	failedRequest     = `{"error":{"code":500,"err_code":10051,"description":"general failure"}}`
	duplicateInFlight = `{"error":{"code":409,"err_code":10158,"description":"duplicate message id is in process"}}`
	anyMarker         = "_fold.check"
)

var (
	failedInfo = answer{subject: "STREAM.INFO", reply: failedRequest}
	emptyRead  = answer{subject: "MSG.GET", reply: staleRead}
	refusedPut = answer{subject: "$KV.b.k", reply: staleFull}
)

// inSplit runs a subtest whose proxy claims the followers, and a version of the leader unless that is "".
func inSplit(t *testing.T, name, followers, version string, test func(*testing.T, *split)) {
	t.Run(name, func(t *testing.T) {
		natstest.Virtual(t, func(t *testing.T) {
			s := newSplit(t, newRig(t, natskv.BucketConfig{History: 64}), followers)
			s.put(t, "first", "1")
			if version != "" {
				s.proxy.claimsVersion.Store(&version)
			}
			s.rebind(t)
			test(t, s)
		})
	})
}

// rebind replaces the writer with one that has the current settings, and time for all its attempts.
func (s *split) rebind(t *testing.T) {
	cfg := natskv.BucketConfig{Timeout: time.Minute}
	s.writer = testkit.Value(natskv.Bind(testkit.Context(t), s.proxy.js, "b", cfg))
	time.Sleep(time.Millisecond) // so that Bind's report covers no later request
}

func (s *split) putK(t *testing.T) error {
	_, err := s.writer.Put(testkit.Context(t), "k", []byte("new"), kv.PutOptions{})
	return err
}

func (s *split) wantCurrent(t *testing.T, want string) {
	t.Helper()
	if e, err := bucket.CurrentEntry(testkit.Context(t), s.writer, "k"); err != nil || string(e.Value) != want {
		t.Errorf("a confirmed read returned %q, %v; want %q", e.Value, err, want)
	}
}

func (s *split) wantMarkers(t *testing.T, want int) {
	t.Helper()
	if got := s.proxy.count(anyMarker); got != want {
		t.Errorf("%d markers were sent, want %d", got, want)
	}
}

func (s *split) wantFull(t *testing.T, err error) {
	t.Helper()
	if !s.writer.Bulk().IsFull(err) || errors.Is(err, kv.ErrOutcomeUnknown) {
		t.Errorf("error %v, want the refusal of a full bucket", err)
	}
}

// infoWithOneKilled is editedInfo for three replicas, of which one is silent.
func (s *split) infoWithOneKilled(t *testing.T, edit func(*jetstream.StreamInfo)) answer {
	return editedInfo(t, s.rig, func(i *jetstream.StreamInfo) {
		i.Config.Replicas = 3
		testkit.Must(t, json.Unmarshal([]byte(oneKilled), &i.Cluster.Replicas))
		edit(i)
	})
}

func wantOnlyNotWritten(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, kv.ErrNotWritten) || errors.Is(err, kv.ErrOutcomeUnknown) {
		t.Errorf("error %v, want kv.ErrNotWritten and no unknown outcome", err)
	}
}

func editStream(t *testing.T, r *rig, edit func(*jetstream.StreamConfig)) {
	cfg := testkit.Value(r.js.Stream(testkit.Context(t), "KV_b")).CachedInfo().Config
	edit(&cfg)
	testkit.Value(r.js.UpdateStream(testkit.Context(t), cfg))
}

func TestConfirmationOfAStaleRead(t *testing.T) {
	inSplit(t, "a message after the marker is current", oneKilled, "", func(t *testing.T, s *split) {
		s.put(t, "k", "old")
		s.proxy.then(emptyRead)
		s.proxy.delay("MSG.GET", func() { s.put(t, "k", "later") })
		s.wantCurrent(t, "later")
		s.wantMarkers(t, 2)
	})
	inSplit(t, "a purged key is absent", oneKilled, "", func(t *testing.T, s *split) {
		ctx, began := testkit.Context(t), time.Now()
		s.put(t, "k", "old")
		read := testkit.Value(s.writer.Entry(ctx, "k"))
		testkit.Must(t, testkit.Value(s.js.Stream(ctx, "KV_b")).Purge(ctx))
		if e, err := s.writer.ConfirmEntry(ctx, "k", read, bucket.Since(began)); err != nil || e.Version.Seq() != 0 {
			t.Errorf("got revision %v, %v; want no entry", e.Version, err)
		}
	})
	inSplit(t, "2.10 asks the leader whether a key is absent", oneKilled, "2.10.29", func(t *testing.T, s *split) {
		s.wantCurrent(t, "")
		s.put(t, "k", "current")
		s.proxy.then(emptyRead, emptyRead)
		s.wantCurrent(t, "current")
	})
	inSplit(t, "reads that stay stale fail", oneKilled, "", func(t *testing.T, s *split) {
		s.put(t, "k", "current")
		s.proxy.then(slices.Repeat([]answer{emptyRead}, 100)...)
		_, err := bucket.CurrentEntry(testkit.Context(t), s.writer, "k")
		wantOnlyNotWritten(t, err)
	})
	inSplit(t, "a read fails without the leader's report", bothFollow, "", func(t *testing.T, s *split) {
		s.proxy.then(failedInfo)
		_, err := s.writer.ConfirmEntry(testkit.Context(t), "first", kv.Entry{}, bucket.Since(time.Now()))
		wantOnlyNotWritten(t, err)
	})
	inSplit(t, "a read from before the election is made again", bothFollow, "", func(t *testing.T, s *split) {
		s.put(t, "k", "current")
		earlier := bucket.Since(time.Now().Add(-time.Minute))
		e, err := s.writer.ConfirmEntry(testkit.Context(t), "k", kv.Entry{}, earlier)
		if err != nil || string(e.Value) != "current" {
			t.Errorf("read %q, %v; want the current value", e.Value, err)
		}
		s.wantMarkers(t, 0)
	})
	inSplit(t, "one report covers earlier reads, and no later one", bothFollow, "", func(t *testing.T, s *split) {
		confirm := func(during bucket.Span, want int) {
			t.Helper()
			before := s.proxy.count("STREAM.INFO")
			testkit.Value(s.writer.ConfirmEntry(testkit.Context(t), "k", kv.Entry{}, during))
			if got := s.proxy.count("STREAM.INFO") - before; got != want {
				t.Errorf("the confirmation took %d reports, want %d", got, want)
			}
		}
		during := bucket.Since(time.Now())
		confirm(during, 1)
		confirm(during, 0)
		time.Sleep(time.Millisecond)
		confirm(bucket.Since(during.Began), 1)
	})
}

func TestConfirmationOfALeader(t *testing.T) {
	inSplit(t, "a marker's unknown outcome is not the caller's", oneKilled, "", func(t *testing.T, s *split) {
		s.proxy.then(answer{subject: anyMarker, reply: "{}"})
		wantOnlyNotWritten(t, s.writer.ConfirmLeader(testkit.Context(t)))
	})
	inSplit(t, "a full bucket gets one marker", oneKilled, "", func(t *testing.T, s *split) {
		s.proxy.then(answer{subject: anyMarker, reply: staleFull})
		for range 2 {
			wantErr(t, s.writer.ConfirmLeader(testkit.Context(t)), nil)
			s.wantMarkers(t, 1)
		}
	})
}

func TestProofOfARefusal(t *testing.T) {
	inSplit(t, "an attempt after its marker has a new ID", oneKilled, "", func(t *testing.T, s *split) {
		const window = 2 * time.Second
		editStream(t, s.rig, func(c *jetstream.StreamConfig) { c.Duplicates = window })
		s.rebind(t)
		s.proxy.then(answer{
			subject: "$KV.b.k", reply: `{"error":{"code":503,"description":"raft: not leader"}}`,
			before: func() { time.Sleep(window / 2) },
		})
		v, err := s.writer.Put(testkit.Context(t), "k", []byte("once"), kv.PutOptions{})
		s.wantStoredAt(t, v, err, "k", "once")
		s.wantHistory(t, "k", "once")
		s.wantMarkers(t, 1)
	})
	inSplit(t, "a marker completes a tenure", oneStopped, "2.11.9", func(t *testing.T, s *split) {
		s.proxy.then(refusedPut)
		s.wantFull(t, s.putK(t))
		s.wantMarkers(t, 1)
	})
	inSplit(t, "a tenure needs a report after the marker", oneStopped, "2.11.9", func(t *testing.T, s *split) {
		s.proxy.then(refusedPut)
		s.proxy.delay(anyMarker, func() { s.proxy.then(failedInfo) })
		wantOnlyUnknown(t, s.putK(t))
	})
	inSplit(t, "an idle writer sends no create without a report", oneStopped, "2.11.9", func(t *testing.T, s *split) {
		time.Sleep(time.Minute)
		s.proxy.then(failedInfo)
		_, err := s.writer.Create(testkit.Context(t), "k", []byte("new"), kv.PutOptions{})
		if err == nil || errors.Is(err, kv.ErrOutcomeUnknown) {
			t.Errorf("error %v, want that of the report", err)
		}
		s.wantHistory(t, "k")
	})
	inSplit(t, "a failed report proves nothing", bothFollow, "", func(t *testing.T, s *split) {
		s.proxy.then(refusedPut, failedInfo)
		wantOnlyUnknown(t, s.putK(t))
	})
	inSplit(t, "a refused marker proves nothing", oneKilled, "", func(t *testing.T, s *split) {
		s.proxy.then(refusedPut, refusedPut, answer{subject: anyMarker, reply: staleFull})
		for range 2 {
			wantOnlyUnknown(t, s.putK(t))
			s.wantMarkers(t, 1)
		}
	})
	inSplit(t, "an unread message with the ID proves nothing", oneKilled, "", func(t *testing.T, s *split) {
		s.proxy.then(answer{subject: "$KV.b.k", reply: staleFull, forward: true},
			answer{subject: anyMarker, reply: staleInFlight}, answer{subject: "MSG.GET", reply: failedRequest})
		wantOnlyUnknown(t, s.putK(t))
	})
	inSplit(t, "a marker waits for an ID in flight", oneKilled, "", func(t *testing.T, s *split) {
		s.proxy.then(refusedPut, answer{subject: anyMarker, reply: duplicateInFlight})
		s.wantFull(t, s.putK(t))
		s.wantMarkers(t, 2)
	})
	inSplit(t, "but not without a report", oneKilled, "", func(t *testing.T, s *split) {
		fail := func() { s.proxy.then(failedInfo) }
		s.proxy.then(refusedPut, answer{subject: anyMarker, reply: duplicateInFlight, before: fail})
		wantOnlyUnknown(t, s.putK(t))
	})
	inSplit(t, "nor if an older server leads by now", oneKilled, "", func(t *testing.T, s *split) {
		downgrade := func() { s.proxy.claimsVersion.Store(new("2.11.9")) }
		s.proxy.then(refusedPut, answer{subject: anyMarker, reply: duplicateInFlight, before: downgrade})
		wantOnlyUnknown(t, s.putK(t))
		s.wantMarkers(t, 1)
	})
	inSplit(t, "a pipeline asks a failing leader once", bothFollow, "", func(t *testing.T, s *split) {
		s.proxy.then(refusedPut, refusedPut, failedInfo)
		before := s.proxy.count("STREAM.INFO")
		ops := []kv.BatchOp{{Kind: kv.BatchUpdate, Key: "k1"}, {Kind: kv.BatchUpdate, Key: "k2"}}
		for _, a := range testkit.Value(s.writer.Bulk().Pipeline(testkit.Context(t), ops)) {
			wantOnlyUnknown(t, a.Err)
		}
		if got := s.proxy.count("STREAM.INFO") - before; got != 1 {
			t.Errorf("the pipeline asked for %d reports, want 1", got)
		}
	})
	inSplit(t, "an unreadable reply is no refusal", bothFollow, "", func(t *testing.T, s *split) {
		for _, reply := range []string{"not JSON", "{}"} {
			s.proxy.then(answer{subject: "$KV.b.k", reply: reply, forward: true})
			wantOnlyUnknown(t, s.putK(t))
		}
		s.wantHistory(t, "k", "new", "new")
	})
}

func TestBatchesThatMeetAnotherLeader(t *testing.T) {
	inSplit(t, "a stale last revision fails no match", oneKilled, "", func(t *testing.T, s *split) {
		batch := puts("k1", "k2")
		batch.Match = new(s.put(t, "second", "2"))
		stale := s.infoWithOneKilled(t, func(i *jetstream.StreamInfo) { i.State.LastSeq-- })
		s.proxy.then(answer{subject: "$KV.b.k2", reply: staleRevision, before: func() { s.proxy.then(stale) }})
		v, err := s.writer.WriteBatch(testkit.Context(t), batch)
		s.wantStoredAt(t, v, err, "k2", string(batch.Ops[1].Value))
		s.wantHistory(t, "k1", string(batch.Ops[0].Value))
	})
	inSplit(t, "a batch that is refused at its start is sent again", oneKilled, "", func(t *testing.T, s *split) {
		batch := puts("k1", "k2")
		s.proxy.then(answer{subject: "$KV.b.k1", reply: staleBatch})
		v, err := s.writer.WriteBatch(testkit.Context(t), batch)
		s.wantStoredAt(t, v, err, "k2", string(batch.Ops[1].Value))
		s.wantHistory(t, "k1", string(batch.Ops[0].Value))
	})
	inSplit(t, "a failed read is no conflict", bothFollow, "", func(t *testing.T, s *split) {
		batch := puts("k1", "k2")
		batch.Ops[0].Kind, batch.Ops[0].At = kv.BatchUpdate, kv.Revision(s.put(t, "k1", "old"))
		s.proxy.then(answer{subject: "$KV.b.k2", reply: staleRevision},
			answer{subject: "MSG.GET", reply: failedRequest})
		_, err := s.writer.WriteBatch(testkit.Context(t), batch)
		failed, ok := errors.AsType[*kv.BatchError](err)
		if !ok || failed.Key != "k1" || errors.Is(err, kv.ErrConflict) {
			t.Errorf("error %v, want that of the read of k1, and no conflict", err)
		}
	})
	inSplit(t, "a batch that has not begun is sent to the successor", oneKilled, "", func(t *testing.T, s *split) {
		batch := puts("k1", "k2")
		elected := s.infoWithOneKilled(t, func(i *jetstream.StreamInfo) { i.Cluster.Leader = "successor" })
		s.proxy.then(answer{subject: "$KV.b.k1", before: func() { s.proxy.then(elected) }})
		v, err := s.writer.WriteBatch(testkit.Context(t), batch)
		s.wantStoredAt(t, v, err, "k2", string(batch.Ops[1].Value))
		s.wantHistory(t, "k1", string(batch.Ops[0].Value))
	})
}

func TestAFirstLoadFailsIfTheHistoryGrowsWhileItOpens(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx, r := testkit.Context(t), newRig(t, lasting)
		r.put(t, "k", "1")
		p := newProxy(t, r)
		b := testkit.Value(natskv.Bind(ctx, p.js, "b", lasting))
		p.delay("CONSUMER.CREATE", func() {
			editStream(t, r, func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = 5 })
		})
		_, err := b.Open(ctx, kv.OpenRequest{})
		wantErr(t, err, kv.ErrWatchLost)
		r.wantConsumers(t, 0)
		openWatch(t, b, kv.OpenRequest{})
	})
}

func TestAFirstWatchTakesThePlaceOfAnAbandonedConsumer(t *testing.T) {
	const atLimit = `{"error":{"code":400,"err_code":10026,"description":"maximum consumers limit reached"}}`
	natstest.Virtual(t, func(t *testing.T) {
		ctx, r := testkit.Context(t), newRig(t, lasting)
		closed := testkit.Value(r.bucket.Open(ctx, kv.OpenRequest{}))
		testkit.Must(t, closed.Close(ctx))
		name := closed.Info().Consumer
		testkit.Value(r.js.CreateConsumer(ctx, "KV_b", jetstream.ConsumerConfig{Durable: name}))
		p := newProxy(t, r, answer{subject: "CONSUMER.CREATE", reply: atLimit})
		b := testkit.Value(natskv.Bind(ctx, p.js, "b", lasting))
		r.wantOnly(t, openWatch(t, b, kv.OpenRequest{Abandoned: name}))
	})
}

func TestAMirrorStandsInForAnOriginThatItsUserMayNotAsk(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		denied := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"other.API.STREAM.>"}}}
		ctx, r := testkit.Context(t), newRig(t, natskv.BucketConfig{}, natstest.Options{Tune: func(o *server.Options) {
			o.Users, o.NoAuthUser = []*server.User{{Username: "site", Permissions: denied}}, "site"
		}})
		relay := testkit.Value(r.nc.Subscribe("other.API.CONSUMER.>", func(m *nats.Msg) {
			_ = r.nc.PublishRequest("$JS"+m.Subject[len("other"):], m.Reply, m.Data)
		}))
		defer func() { _ = relay.Unsubscribe() }()
		testkit.Value(r.js.CreateStream(ctx, jetstream.StreamConfig{
			Name: "KV_m", MaxMsgsPerSubject: 1,
			Mirror: &jetstream.StreamSource{Name: "KV_b", External: &jetstream.ExternalStream{APIPrefix: "other.API"}},
		}))
		r.put(t, "k", "1")
		site := testkit.Value(natskv.Bind(ctx, r.js, "m", natskv.BucketConfig{}))
		testkit.Eventually(t, "the mirror has the row", func() bool {
			_, err := site.Get(ctx, "k")
			return err == nil
		})
		want := r.put(t, "k", "2")
		if e, err := bucket.CurrentEntry(ctx, site, "k"); err != nil || e.Version.Seq() != want {
			t.Errorf("a confirmed read returned revision %v (%v), want %d", e.Version, err, want)
		}
	})
}
