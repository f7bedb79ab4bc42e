package repairs

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
)

// TestLiveSilentClamp shows why the window rule is needed: the server silently starts a consumer later if it is asked for less
// than its first revision.
func TestLiveSilentClamp(t *testing.T) {
	t.Parallel()
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		l := rig.NewLive(t, b, natskv.BucketConfig{})
		l.Put(t, "a", "1")
		was, cursor := l.Visit(t, "node", rig.StartOptions{})
		for i := range 3 {
			l.Put(t, "a", fmt.Sprint("later", i))
		}
		if info := l.Info(t); cursor.Revision() != 1 || info.First != 4 {
			t.Fatalf("cursor %v, log %+v", cursor, info)
		}
		c, err := l.Stream(t).CreateOrUpdateConsumer(testkit.Context(t), jetstream.ConsumerConfig{
			DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 2, AckPolicy: jetstream.AckNonePolicy,
		})
		if err != nil {
			t.Fatalf("the server refuses a start below its first revision by now: %v", err)
		}
		msg, err := c.Next(jetstream.FetchMaxWait(testkit.Patience))
		if err != nil {
			t.Fatal(err)
		}
		if meta, err := msg.Metadata(); err != nil || meta.Sequence.Stream != 4 || meta.Sequence.Consumer != 1 {
			t.Fatalf("began with %+v, %v", meta, err)
		}

		tb := l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: runtime.RepairOptions{Mode: runtime.RepairOff}}})
		wantRefused(t, tb, "stop", runtime.ErrCursorExpired, was)
		var expired *runtime.ExpiredError
		if !errors.As(tb.Fold.Err(), &expired) || expired.First != 4 || expired.Cursor.Revision() != 1 {
			t.Errorf("stopped with %v", tb.Fold.Err())
		}
	})
}

func TestLiveOfflineDeleteReconciledByRelist(t *testing.T) {
	t.Parallel()
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		l := rig.NewLive(t, b, natskv.BucketConfig{})
		for _, domain := range []string{"kept", "gone", "back"} {
			l.Put(t, domain, "1")
		}
		l.Visit(t, "node", rig.StartOptions{})
		l.Del(t, "gone")
		l.Del(t, "back")
		l.Put(t, "kept", "2")
		l.PurgeMarkers(t)
		l.Put(t, "back", "2")
		if info := l.Info(t); info.First != 6 {
			t.Fatalf("log %+v", info)
		}
		r := newReports()
		tb := l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Events: r.events()}})
		tb.Hydrated(t)
		rig.WantRoute(t, tb, "t", "kept", "2")
		rig.WantRoute(t, tb, "t", "back", "2")
		rig.WantRoute(t, tb, "t", "gone", "")
		l.WantTruth(t, tb)
		if st := tb.Fold.Status(); st.Repair == nil || st.Repair.Plan != "relist" || st.Repair.Deleted != 1 || st.Repair.Rows != 3 || st.Owed != "" {
			t.Errorf("status %+v, repair %+v", st, st.Repair)
		}
		if why := r.started(); len(why) != 1 || !errors.Is(why[0], runtime.ErrCursorExpired) {
			t.Errorf("repairs began because of %v", why)
		}
		tb.Close(t)
		r = newReports()
		l.Visit(t, "node", rig.StartOptions{Fold: runtime.Options{Events: r.events()}})
		if why := r.started(); len(why) != 0 {
			t.Errorf("the next start repairs again: %v", why)
		}
	})
}

// TestLiveSupersessionOnlyRestartResumes: every key of a bucket with an age limit is rewritten while the node is away, and
// nothing can have aged out. The node resumes from the first retained revision.
func TestLiveSupersessionOnlyRestartResumes(t *testing.T) {
	t.Parallel()
	for name, rewrites := range map[string]int{
		"cursor with a time": 5, // the log's head has moved, so the fold has its eviction flag
		"by its samples":     1,
	} {
		t.Run(name, func(t *testing.T) {
			rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
				l := rig.NewLive(t, b, natskv.BucketConfig{MaxAge: time.Hour})
				for i := range rewrites {
					l.Put(t, "hot", fmt.Sprint(i))
				}
				_, cursor := l.Visit(t, "node", rig.StartOptions{})
				if memo := rewrites > 1; cursor.SeenEvicting != memo || (cursor.WrittenAt != 0) != memo {
					t.Fatalf("cursor %+v", cursor)
				}
				var last uint64
				for i := range 5 {
					last = l.Put(t, "hot", fmt.Sprint("new", i))
				}
				if info := l.Info(t); info.First != last || last <= cursor.Revision()+1 {
					t.Fatalf("cursor %v, log %+v", cursor, info)
				}
				r := newReports()
				opened := make(chan uint64, 8)
				events := r.events()
				events.WatchOpened = func(after runtime.Cursor, _ uint64) { opened <- after.Revision() }
				tb := l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Events: events}})
				tb.Hydrated(t)
				l.CaughtUp(t, tb)
				rig.WantRoute(t, tb, "t", "hot", "new4")
				if why := r.started(); len(why) != 0 {
					t.Errorf("repairs began because of %v", why)
				}
				if st := tb.Fold.Status(); st.Updates != 1 || <-opened != cursor.Revision() {
					t.Errorf("%d updates came", st.Updates)
				}
			})
		})
	}
}

// TestLivePrefixScopeRestartsOnABusyBucket: what the node follows was evicted long ago, and the rest of the bucket is busy.
// The frontier keeps its cursor within the log.
func TestLivePrefixScopeRestartsOnABusyBucket(t *testing.T) {
	t.Parallel()
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		l := rig.NewLive(t, b, natskv.BucketConfig{MaxBytes: 64 << 10, DiscardOld: true, Watch: natskv.WatchConfig{ProbeEvery: 20 * time.Millisecond}})
		scope, err := runtime.Prefixes("route.mine.")
		if err != nil {
			t.Fatal(err)
		}
		w := ft.NewRouteWriter(l.Bucket)
		if _, err := w.Put(testkit.Context(t), rig.Route("mine", "quiet", "1")); err != nil {
			t.Fatal(err)
		}
		follow := func(events runtime.Events) *rig.Tables {
			t.Helper()
			builder := runtime.NewBuilder(l.Bucket, l.Store(t, "node"), runtime.Options{Scope: scope, Logger: rig.Quiet, Events: events})
			var tb rig.Tables
			var err error
			if tb.Routes, err = ft.RegisterRoute(builder); err != nil {
				t.Fatal(err)
			}
			if tb.Fold, err = builder.Start(testkit.Context(t)); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = tb.Fold.Close() })
			return &tb
		}
		r := newReports()
		tb := follow(r.events())
		tb.Hydrated(t)
		for i := range 100 { // no more than the node can follow
			l.Put(t, fmt.Sprint(i), strings.Repeat("x", 2000))
			if i%10 == 9 {
				l.CaughtUp(t, tb)
			}
		}
		if info := l.Info(t); info.First < 10 {
			t.Fatalf("nothing was evicted: %+v", info)
		}
		rig.WantRoute(t, tb, "mine", "quiet", "1")
		tb.Close(t)
		l.Put(t, "away", "1")
		opened := make(chan uint64, 8)
		events := r.events()
		events.WatchOpened = func(after runtime.Cursor, _ uint64) { opened <- after.Revision() }
		tb = follow(events)
		tb.Hydrated(t)
		rev, err := w.Put(testkit.Context(t), rig.Route("mine", "new", "1"))
		if err != nil {
			t.Fatal(err)
		}
		rig.WaitApplied(t, tb, rev)
		rig.WantRoute(t, tb, "mine", "quiet", "1")
		rig.WantRoute(t, tb, "mine", "new", "1")
		if after := testkit.Receive(t, "a watch opens", opened); after < 101 {
			t.Errorf("resumed after revision %d", after)
		}
		if why := r.started(); len(why) != 0 {
			t.Errorf("repairs began because of %v", why)
		}
	})
}

// TestLivePrefixesOverlapAndSplitTokens uses a prefix that covers another, and one that ends inside a token. A re-list deletes
// what is gone in scope, and nothing outside it.
func TestLivePrefixesOverlapAndSplitTokens(t *testing.T) {
	t.Parallel()
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		l := rig.NewLive(t, b, natskv.BucketConfig{})
		scope, err := runtime.Prefixes("n.", "n.k", "nod")
		if err != nil {
			t.Fatal(err)
		}
		follow := func() (*rig.Tables, store.Store) {
			t.Helper()
			s := l.Store(t, "node")
			f, err := runtime.NewBuilder(l.Bucket, s, runtime.Options{Scope: scope, Logger: rig.Quiet}).Start(testkit.Context(t))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = f.Close() })
			return &rig.Tables{Fold: f}, s
		}
		in := []string{"n.1", "n.k", "n.k.2", "nod", "node", "node.x"}
		stale := []string{"n.gone", "n.k.gone", "n.kgone", "nodgone", "nod.gone"}
		out := []string{"n", "no", "noc", "noe", "m.n.k", "o"}
		want := map[string]string{}
		for _, key := range slices.Concat(in, stale) {
			l.PutRaw(t, key, "1")
		}
		tb, _ := follow()
		tb.Hydrated(t)
		tb.Close(t)

		// A repair ignores rows outside the scope, wherever they came from.
		s := l.Store(t, "node")
		var planted store.Batch
		for _, key := range out {
			planted.Updates = append(planted.Updates, kv.Update{Key: key, Value: []byte("planted"), Op: kv.OpPut, Version: kv.Revision(1)})
			want[key] = "planted"
		}
		if err := errors.Join(s.Apply(testkit.Context(t), &planted, s.Cursor()), s.Close()); err != nil {
			t.Fatal(err)
		}
		for _, key := range stale {
			if _, err := l.Bucket.Delete(testkit.Context(t), key, kv.DeleteOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		for _, key := range in {
			l.PutRaw(t, key, "2")
			want[key] = "2"
		}
		l.PurgeMarkers(t)
		tb, s = follow()
		tb.Hydrated(t)
		l.CaughtUp(t, tb)
		if r := tb.Fold.Status().Repair; r == nil || r.Plan != "relist" || r.Deleted != uint64(len(stale)) || r.Rows != uint64(len(in)+len(stale)) || r.Listed != uint64(len(in)) {
			t.Errorf("repair %+v", r)
		}
		if got := rowsOf(t, s); !maps.Equal(got, want) {
			t.Errorf("rows %v, want %v", got, want)
		}
	})
}

// rowsOf returns a store's keys and their newest values.
func rowsOf(t *testing.T, s store.Store) map[string]string {
	t.Helper()
	lower := []byte{byte(store.SpaceData)}
	it, err := s.Iter(store.IterOptions{Lower: lower, Upper: store.PrefixEnd(lower)})
	if err != nil {
		t.Fatal(err)
	}
	rows := map[string]string{}
	for it.Next() {
		value, err := it.Value()
		if err != nil {
			t.Fatal(err)
		}
		r, err := store.ParseRecord(value)
		if err != nil {
			t.Fatal(err)
		}
		rows[store.NATSKey(it.Key())] = string(r.Value)
	}
	if err := errors.Join(it.Err(), it.Close()); err != nil {
		t.Fatal(err)
	}
	return rows
}

func TestCursorExpired(t *testing.T) {
	srv, dir := natstest.New(t), t.TempDir()
	js := rig.Connect(t, srv.URL(), natskv.ConnectOptions{})
	bucket := rig.OpenBucket(t, js, natskv.BucketConfig{})
	w := ft.NewRouteWriter(bucket)
	rev, err := w.Put(testkit.Context(t), rig.Route("t", "a", "1"))
	if err != nil {
		t.Fatal(err)
	}
	tb := rig.Start(t, bucket, rig.OpenStore(t, rig.Backends[1], dir), rig.StartOptions{})
	rig.WaitApplied(t, tb, rev)
	tb.Close(t)
	for i := range 10 {
		if _, err := w.Put(testkit.Context(t), rig.Route("t", fmt.Sprint(i), "2")); err != nil {
			t.Fatal(err)
		}
	}
	stream, err := js.Stream(testkit.Context(t), "KV_test")
	if err != nil {
		t.Fatal(err)
	}
	if err := stream.Purge(testkit.Context(t), jetstream.WithPurgeSequence(8)); err != nil {
		t.Fatal(err)
	}
	tb = rig.Start(t, bucket, rig.OpenStore(t, rig.Backends[1], dir), rig.StartOptions{Fold: runtime.Options{Repair: runtime.RepairOptions{Mode: runtime.RepairOff}}})
	rig.WaitEnded(t, tb)
	var expired *runtime.ExpiredError
	if err := tb.Fold.Err(); !errors.Is(err, runtime.ErrCursorExpired) || !errors.As(err, &expired) || expired.First != 8 || expired.Cursor.Revision() != 1 {
		t.Fatalf("stopped with %v", err)
	}
	rig.WantRoute(t, tb, "t", "a", "1")
	rig.WantRoute(t, tb, "t", "9", "")
	tb.Close(t)

	tb = rig.Start(t, bucket, rig.OpenStore(t, rig.Backends[1], dir), rig.StartOptions{})
	tb.Hydrated(t)
	rig.WantRoute(t, tb, "t", "a", "")
	rig.WantRoute(t, tb, "t", "9", "2")
	rig.WantRoute(t, tb, "t", "5", "") // revision 7, purged with its key
	if r := tb.Fold.Status().Repair; r == nil || r.Plan != "relist" || r.Deleted != 1 {
		t.Errorf("status has the repair %+v", r)
	}
}
