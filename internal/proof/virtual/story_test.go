package virtual

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// maxAge is how long an evicting bucket keeps a message, in virtual time.
const maxAge = time.Hour

// kinds are the bucket configurations that stories run on.
var kinds = map[string]struct {
	cfg    natskv.BucketConfig
	purges bool
}{
	"keeps":  {cfg: natskv.BucketConfig{}},
	"sealed": {cfg: natskv.BucketConfig{Sealed: true}},
	"purged": {cfg: natskv.BucketConfig{History: 3}, purges: true},
	"ages":   {cfg: natskv.BucketConfig{MaxAge: maxAge}},
	// With TTLs, supersession looks like eviction, so the history is long enough that it never moves a head.
	"markers": {cfg: natskv.BucketConfig{MaxAge: maxAge, MarkerTTL: 10 * time.Minute, History: 64}},
}

var stores = map[string]func(dir string) (store.Store, error){
	"logstore": func(dir string) (store.Store, error) {
		return logstore.Open(filepath.Join(dir, "fold.log"), logstore.Options{Durability: logstore.None})
	},
	"pebble": func(dir string) (store.Store, error) {
		return pebblestore.Open(filepath.Join(dir, "pebble"), pebblestore.Options{Durability: pebblestore.None})
	},
}

// node is a fold that can be stopped and started again.
type node struct {
	name    string
	dir     string
	client  *client
	seen    *recorder
	f       *runtime.Fold
	routes  ft.RouteTable
	repairs map[string]int
	noted   time.Time // end of the last repair that was counted
	audits  atomic.Int64
}

// story is a run of one bucket with two nodes: a steady one that exports, and a visitor that comes and goes.
type story struct {
	t       *testing.T
	seed    uint64
	r       *rand.Rand
	backend string
	kind    string
	dir     string
	host    *host
	writer  *client
	history *history
	steady  *node
	visitor *node
	exports int
	kept    map[string]uint64 // the artifacts that are there, and their cursors
	counts  map[string]int
}

// cfg makes watches probe less often than by default, because the quiet hours dominate the test's cost.
func (s *story) cfg() natskv.BucketConfig {
	c := kinds[s.kind].cfg
	c.Watch = natskv.WatchConfig{Heartbeat: 15 * time.Second, ProbeEvery: 30 * time.Second}
	return c
}

func (s *story) newNode(name string, seed uint64) *node {
	n := &node{name: name, dir: filepath.Join(s.dir, name), repairs: map[string]int{}}
	testkit.Must(s.t, os.MkdirAll(n.dir, 0o700))
	n.client = dial(s.t, s.host, seed, s.cfg())
	n.seen = &recorder{Bucket: n.client.bucket}
	return n
}

func (s *story) source() *artifact.LocalSource {
	return &artifact.LocalSource{Dir: filepath.Join(s.dir, "artifacts"), Scratch: s.dir, Artifact: artifact.Options{Kinds: []store.Kind{pebblestore.Kind(), logstore.Kind()}}}
}

// start starts a node. An artifact is usable until a write after its cursor is gone, even by supersession, so the visitor gets a
// new one where values age out. That one too may be stale by the time the visitor reaches the server: see refusal.
func (s *story) start(n *node) {
	s.t.Helper()
	if s.history.evicts && n == s.visitor {
		s.export()
	}
	st, err := stores[s.backend](n.dir)
	testkit.Must(s.t, err)
	b := runtime.NewBuilder(n.seen, st, runtime.Options{
		Logger: slog.New(slog.DiscardHandler),
		Repair: runtime.RepairOptions{Source: s.source(), Scratch: s.dir, AuditEvery: time.Minute},
		Events: runtime.Events{AuditDone: func(r *runtime.RepairReport) {
			if r.Error == "" {
				n.audits.Add(1)
			}
		}},
	})
	n.routes, err = ft.RegisterRoute(b)
	testkit.Must(s.t, err)
	n.f, err = b.Start(testkit.Within(s.t, bound))
	testkit.Must(s.t, err)
}

func (s *story) stop(n *node) {
	s.t.Helper()
	s.note(n)
	if err := n.f.Err(); err != nil {
		if wrong := s.refusal(n, err); wrong != nil {
			s.t.Errorf("%s, seed %d: %v", n.name, s.seed, wrong)
		}
		s.counts["refused"]++
	}
	testkit.Must(s.t, n.f.Close())
	n.f = nil
}

// note counts the node's last repair once.
func (s *story) note(n *node) {
	if r := n.f.Status().Repair; r != nil && r.Plan != "" && r.Began.After(n.noted) {
		n.noted = r.Began
		n.repairs[r.Plan]++
	}
}

func (s *story) write(domain string, remove bool) {
	s.t.Helper()
	key := ft.RouteKey{Tenant: "t", Domain: domain}
	w := written{key: key.String(), node: fmt.Sprint("n", len(s.history.all)), delete: remove, sent: time.Now()}
	var v kv.Version
	var err error
	if remove {
		v, err = s.writer.bucket.Delete(testkit.Within(s.t, bound), w.key, kv.DeleteOptions{})
	} else {
		var rev runtime.Rev[ft.RouteKey]
		rev, err = ft.NewRouteWriter(s.writer.bucket).Put(testkit.Within(s.t, bound), &foldtestv1.Route{Tenant: "t", Domain: domain, NodeId: w.node})
		v = kv.Revision(rev.Seq())
	}
	testkit.Must(s.t, err)
	w.rev = v.Seq()
	s.history.add(w)
}

func (s *story) scribble(n int) {
	for range n {
		s.write(fmt.Sprint("d", s.r.IntN(12)), s.r.IntN(4) == 0)
	}
}

// caughtUp waits until the node has applied the log up to its end. A visitor that stopped for lack of a usable artifact is
// restarted once with the next one.
func (s *story) caughtUp(n *node) {
	s.t.Helper()
	info, err := s.writer.bucket.Info(testkit.Within(s.t, bound))
	testkit.Must(s.t, err)
	err = n.f.WaitApplied(testkit.Within(s.t, bound), runtime.Seq(info.Last))
	if n == s.visitor && errors.Is(err, runtime.ErrRepairRefused) {
		s.stop(n)
		s.start(n)
		err = n.f.WaitApplied(testkit.Within(s.t, bound), runtime.Seq(info.Last))
	}
	if err != nil {
		s.t.Fatalf("%s, seed %d: %v; status %+v", n.name, s.seed, err, n.f.Status())
	}
}

func (s *story) export() {
	s.t.Helper()
	s.caughtUp(s.steady)
	s.exports++
	name := func(n int) string { return fmt.Sprint("a", n) }
	dir := filepath.Join(s.dir, "artifacts")
	testkit.Must(s.t, os.MkdirAll(dir, 0o700))
	m, err := s.steady.f.Export(testkit.Within(s.t, bound), filepath.Join(dir, name(s.exports)))
	testkit.Must(s.t, err)
	s.kept[name(s.exports)] = m.Cursor.Revision()
	old := name(s.exports - 2)
	if s.exports > 2 {
		testkit.Must(s.t, os.RemoveAll(filepath.Join(dir, old)))
		delete(s.kept, old)
	}
}

// atomic checks that a snapshot equals the bucket at its cursor. Where markers are purged, a node may keep a deleted row until an
// audit removes it.
func (s *story) atomic(n *node) {
	s.t.Helper()
	if n.f == nil || kinds[s.kind].purges {
		return
	}
	snap, err := n.f.Snapshot()
	testkit.Must(s.t, err)
	defer snap.Close()
	if snap.Cursor().IsNone() || n.f.Status().State != runtime.StateLive {
		return // a re-list or a restore is under way
	}
	s.counts["views"]++
	s.compare(n, snap, snap.Cursor().Revision())
}

// compare compares a node's rows with what was written up to a revision.
func (s *story) compare(n *node, snap *runtime.Snapshot, upTo uint64) {
	s.t.Helper()
	at := snap.Cursor().Revision()
	got := map[string]uint64{}
	for row, err := range n.routes.At(snap).List(context.Background(), ft.RouteAll()) {
		testkit.Must(s.t, err)
		rev := row.Rev.Seq()
		got[row.Key.String()] = rev
		if w, ok := s.history.at(rev); !ok || w.key != row.Key.String() || w.node != row.Value.GetNodeId() || rev > at {
			s.t.Errorf("%s, seed %d, at cursor %d: a row %v that is none of the log's: %+v", n.name, s.seed, at, row, w)
		}
	}
	for key := range s.history.latest {
		if want, ok := s.history.mayShow(key, got[key], upTo); !ok {
			s.t.Errorf("%s, seed %d, at cursor %d: %s is at revision %d, want %d", n.name, s.seed, at, key, got[key], want)
		}
	}
}

// restart restarts the server on its files. It first breaks all connections and lets the server drain, because the server sleeps with
// a lock held while it stops, and a bubble's clock does not advance while a goroutine waits for a lock.
func (s *story) restart() {
	s.t.Helper()
	lines := []*line{s.writer.line, s.steady.client.line, s.visitor.client.line}
	for _, l := range lines {
		l.cut()
	}
	synctest.Wait()
	s.host.stop()
	time.Sleep(time.Duration(s.r.Int64N(int64(20 * time.Second))))
	s.host.start(s.t)
	for _, l := range lines {
		l.restore()
	}
	s.counts["restarts"]++
	ctx := testkit.Within(s.t, bound)
	testkit.EventuallyWithin(s.t, bound, "the server answers after a restart", func() bool {
		_, err := s.writer.bucket.Info(ctx)
		return err == nil
	})
}

func (s *story) purge() {
	s.t.Helper()
	js, err := s.writer.conn.JetStream()
	testkit.Must(s.t, err)
	bucket, err := js.KeyValue(testkit.Within(s.t, bound), "test")
	testkit.Must(s.t, err)
	testkit.Must(s.t, bucket.PurgeDeletes(testkit.Within(s.t, bound), jetstream.DeleteMarkersOlderThan(-1)))
	s.counts["purges"]++
}

func (s *story) step() {
	s.t.Helper()
	switch s.r.IntN(10) {
	case 0, 1, 2, 3:
		s.scribble(1 + s.r.IntN(8))
	case 4:
		time.Sleep(time.Duration(s.r.Int64N(int64(maxAge / 2))))
	case 5:
		s.restart()
	case 6:
		if kinds[s.kind].purges {
			s.purge()
		}
	case 7:
		if s.visitor.f == nil {
			s.start(s.visitor)
		} else {
			s.stop(s.visitor)
		}
	case 8:
		for _, n := range []*node{s.steady, s.visitor} {
			n.client.line.frail.Store(s.r.IntN(2) == 0)
		}
	case 9:
		time.Sleep(time.Duration(s.r.Int64N(int64(time.Minute))))
	}
	s.atomic(s.steady)
	s.atomic(s.visitor)
}

// away makes the visitor miss more than the log keeps and, where markers are purged, a delete whose marker is gone.
func (s *story) away() {
	s.t.Helper()
	if s.visitor.f == nil {
		s.start(s.visitor)
	}
	s.caughtUp(s.visitor)
	s.stop(s.visitor)
	if kinds[s.kind].purges {
		s.write("d0", false)
		s.write("d0", true)
		s.purge()
	}
	for range 3 {
		s.scribble(4)
		time.Sleep(maxAge / 2)
	}
	s.start(s.visitor)
	s.caughtUp(s.visitor)
}

// set starts the server, the writer, and the nodes' connections.
func (s *story) set() {
	s.host = &host{dir: filepath.Join(s.dir, "server")}
	s.host.start(s.t)
	s.writer = dial(s.t, s.host, s.seed, s.cfg())
	s.history, s.kept = newHistory(s.cfg().History), map[string]uint64{}
	s.history.evicts, s.history.purges, s.history.markers = s.cfg().MaxAge != 0, kinds[s.kind].purges, s.cfg().MarkerTTL != 0
	s.steady, s.visitor = s.newNode("steady", s.seed+1), s.newNode("visitor", s.seed+2)
}

// clear stops everything that runs, since the bubble waits for it.
func (s *story) clear() {
	for _, n := range []*node{s.steady, s.visitor} {
		if n.f != nil {
			_ = n.f.Close()
		}
		n.client.close(s.t)
	}
	s.writer.close(s.t)
	s.host.stop()
}

func (s *story) play() {
	s.set()
	defer s.clear()
	s.start(s.steady)
	testkit.Must(s.t, s.steady.f.WaitHydrated(testkit.Within(s.t, bound))) // while the bucket is empty, so that it needs no artifact
	s.scribble(10)
	s.export()
	for range 12 {
		s.step()
	}
	s.restart()
	for _, n := range []*node{s.steady, s.visitor} {
		n.client.line.frail.Store(true)
	}
	s.scribble(20)
	time.Sleep(10 * time.Minute)
	s.away()
	for range 12 {
		s.step()
	}
	s.end()
}

// settled waits until a node has no pending audit; its lines may break meanwhile. Audits take at most a fiftieth of the time, so
// retrying an interrupted one can take hours of virtual time. Where values age out, an audit may stay pending forever.
func (s *story) settled(n *node) {
	s.t.Helper()
	for deadline := time.Now().Add(6 * time.Hour); kinds[s.kind].purges && n.f.Status().Owed != ""; time.Sleep(time.Minute) {
		if time.Now().After(deadline) {
			s.t.Fatalf("%s, seed %d: not settled: %+v", n.name, s.seed, n.f.Status())
		}
	}
}

// end lets everything settle, and checks both nodes and all their events against what was written.
func (s *story) end() {
	s.t.Helper()
	if s.visitor.f == nil {
		s.start(s.visitor)
	}
	s.write("last", false)
	for _, n := range []*node{s.steady, s.visitor} {
		s.caughtUp(n)
	}
	time.Sleep(5 * time.Minute) // audits
	for _, n := range []*node{s.steady, s.visitor} {
		s.caughtUp(n)
		s.settled(n)
		snap, err := n.f.Snapshot()
		testkit.Must(s.t, err)
		s.compare(n, snap, s.history.all[len(s.history.all)-1].rev)
		testkit.Must(s.t, snap.Close())
		s.stop(n)
		if err := n.seen.check(s.history); err != nil {
			s.t.Errorf("%s, seed %d: %v", n.name, s.seed, err)
		}
		s.counts["watches"] += len(n.seen.sessions)
		s.counts["expired"] += n.seen.refused
		s.counts["cuts"] += int(n.client.line.cuts.Load())
		s.counts["audits"] += int(n.audits.Load())
		s.counts["aged out"] += n.seen.agedOut()
		for plan, count := range n.repairs {
			s.counts[plan] += count
		}
	}
	s.counts["writes"] += len(s.history.all)
}

// TestStories: whatever happens to connections, server, retention and markers, both nodes end as every write minus every
// delete, each snapshot on the way is the bucket at its cursor, and every watch keeps its promises. The first tier has one story.
func TestStories(t *testing.T) {
	for kind := range kinds {
		for backend := range stores {
			t.Run(kind+"/"+backend, func(t *testing.T) {
				if kind != "purged" || backend != "logstore" {
					testkit.Long(t)
				}
				counts := map[string]int{}
				for range seeds() {
					one(t, kind, backend, counts)
				}
				t.Logf("%v", counts)
				want := []string{"writes", "watches", "restarts", "cuts"}
				if !kinds[kind].purges {
					want = append(want, "views")
				}
				if kinds[kind].cfg.MaxAge != 0 {
					want = append(want, "restore", "expired")
				}
				if kinds[kind].cfg.MarkerTTL != 0 {
					want = append(want, "aged out")
				}
				if kinds[kind].purges {
					want = append(want, "purges", "audits")
				}
				for _, what := range want {
					if counts[what] == 0 {
						t.Errorf("no %s in any story", what)
					}
				}
			})
		}
	}
}

// seeds returns how many stories run for each kind on each store.
func seeds() int {
	if n, err := strconv.Atoi(os.Getenv("VIRTUAL_STORIES")); err == nil && n > 0 {
		return n
	}
	return 1
}

// seedOf returns the next story's random seed. VIRTUAL_SEED replays the one that a failure printed.
func seedOf(t *testing.T) uint64 {
	t.Helper()
	text := os.Getenv("VIRTUAL_SEED")
	if text == "" {
		return rand.Uint64()
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	testkit.Must(t, err)
	return seed
}

func one(t *testing.T, kind, backend string, counts map[string]int) {
	t.Helper()
	seed, dir := seedOf(t), t.TempDir()
	t.Logf("VIRTUAL_SEED=%d", seed)
	bubble(t, func(t *testing.T) {
		s := &story{t: t, seed: seed, r: rand.New(rand.NewPCG(seed, 0)), backend: backend, kind: kind, dir: dir, counts: counts}
		s.play()
	})
}
