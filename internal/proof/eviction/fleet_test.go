package eviction

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/node/setup"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

const (
	originBucket = "hub"
	mirrorBucket = "edge"
)

type routeKey = routesv1fold.RouteKey

// absence is the way in which a node is away.
type absence string

const (
	present absence = ""
	stopped absence = "stopped"
	cutOff  absence = "cut off"
	stalled absence = "stalled"
	frozen  absence = "frozen"
)

// member is a node of a fleet, with what the test knows of its past.
type member struct {
	name string
	// bucket is the one that it follows. Nodes with the same bucket are at one site.
	bucket string
	dir    string
	log    fold.Option
	link   *link
	nc     *nats.Conn
	db     *fold.DB[routesv1fold.EdgeTables] // nil while it is stopped
	away   absence

	// steady means that the node has had no long absence since it last had every write and no doubt.
	steady bool
	// complete is the last revision at which its store had every write and no doubt.
	complete uint64
}

// fleet is a bucket that evicts, its nodes, and the record of all that was written.
type fleet struct {
	scenario
	t      *testing.T
	ctx    context.Context
	rand   *rand.Rand
	began  time.Time
	server *natstest.Server
	js     jetstream.JetStream
	// origin writes as a program without a fold does.
	origin  *natskv.Bucket
	members []*member

	uplink *uplink // nil until there is a mirror
	// siteCut is true while the uplink is cut, and mirrorBehind until the mirror copies again.
	siteCut, mirrorBehind bool
	// copied is the mirror's last revision when it was cut off.
	copied uint64

	// writes has the stored writes of each key, oldest first, and last is the highest revision among them.
	writes map[routeKey][]write
	last   uint64
	// values and fillers count those that were made so far.
	values, fillers int
	// junk has the keys of the operator's last flood.
	junk    []string
	history []string
	// opening is true during the first episode, which takes no easy way out.
	opening bool
}

func newFleet(t *testing.T, s scenario) *fleet {
	f := &fleet{
		scenario: s,
		t:        t,
		ctx:      testkit.Within(t, 24*time.Hour),
		rand:     rand.New(rand.NewPCG(s.seed, s.stream())),
		began:    time.Now(),
		server:   natstest.New(t),
		writes:   map[routeKey][]write{},
	}

	nc := testkit.Value(f.server.Connect())
	t.Cleanup(nc.Close)
	f.js = testkit.Value(jetstream.New(nc))
	f.origin = testkit.Value(natskv.Open(f.ctx, f.js, originBucket, s.config))
	return f
}

// note adds a line to the history.
func (f *fleet) note(format string, args ...any) {
	line := fmt.Sprintf("%7.1fs  %s", time.Since(f.began).Seconds(), fmt.Sprintf(format, args...))
	f.history = append(f.history, line)
}

// fail ends the test, and shows the history and each node's state.
func (f *fleet) fail(format string, args ...any) {
	f.t.Helper()
	for _, m := range f.members {
		f.note("%s", m)
	}
	f.t.Fatalf("%s\n\n%s\n\nreplay: %s", fmt.Sprintf(format, args...), strings.Join(f.history, "\n"), f.replay())
}

func (f *fleet) sleep(d time.Duration) {
	time.Sleep(d) // Real time: none passes, since the fleet is virtual.
}

// within reports whether a condition comes true in that time.
func (f *fleet) within(limit time.Duration, done func() bool) bool {
	deadline := time.Now().Add(limit)
	for pause := 10 * time.Millisecond; !done(); pause = min(2*pause, time.Second) {
		if time.Now().After(deadline) {
			return false
		}
		f.sleep(pause)
	}
	return true
}

func (f *fleet) oneIn(n int) bool { return f.rand.IntN(n) == 0 }

// spares decides whether an episode takes an easy way out, such as an absence in which nothing is lost.
func (f *fleet) spares(n int) bool { return !f.opening && f.oneIn(n) }

// between returns a time from low up to high, in whole milliseconds.
func (f *fleet) between(low, high time.Duration) time.Duration {
	return (low + time.Duration(f.rand.Int64N(int64(high-low)))).Truncate(time.Millisecond)
}

// add starts a new node on a bucket.
func (f *fleet) add(name, bucket string) *member {
	m := &member{
		name:   name,
		bucket: bucket,
		dir:    f.t.TempDir(),
		log:    fold.Logger(testkit.Logger(f.t, name)),
		link:   newLink(f.t, f.server),
	}
	m.link.lowPayload = f.operated && name == "c"
	f.t.Cleanup(func() { f.stop(m) })
	f.members = append(f.members, m)

	f.start(m)
	return m
}

func (f *fleet) start(m *member) {
	configure := func(c *fold.Config) {
		c.BucketName = m.bucket
		c.HTTP.NoSocket = true
		c.Store.Memory = &pebblestore.Memory{Bytes: 4 << 20}
	}
	ctx, cancel := context.WithTimeout(f.ctx, healTime)
	defer cancel()

	f.note("%s starts", m.name)
	m.nc = testkit.Value(natstest.Connect(f.server.URL(),
		nats.InProcessServer(m.link), nats.MaxReconnects(-1), nats.CustomReconnectDelay(reconnectDelay)))
	options := []fold.Option{m.log, nodetest.NoBallast, fold.KeepEvictedRows(), configure}
	if !f.noArtifacts {
		options = append(options, fold.Artifacts())
	}

	db, err := fold.Open(ctx, m.nc, m.dir, routesv1fold.Edge, options...)
	if err != nil {
		f.fail("%s does not open: %v", m.name, err)
	}

	if f.sawTTL {
		core.Follower(db.Fold).NoteTTL()
	}
	m.db = db
	m.away = present
}

// reconnectDelay keeps a short cut short, and a long one cheap.
func reconnectDelay(attempts int) time.Duration {
	if attempts <= 10 {
		return 25 * time.Millisecond
	}
	return time.Second
}

func (f *fleet) stop(m *member) {
	m.link.restore()
	if m.db != nil {
		testkit.Must(f.t, m.db.Close())
	}
	m.nc.Close()

	m.db = nil
	m.away = stopped
}

func (f *fleet) leave(m *member, how absence) {
	f.note("%s is %s", m.name, how)
	switch how {
	case stopped:
		f.stop(m)
	case cutOff:
		m.link.cut()
	case stalled:
		m.link.stall()
	case frozen:
		m.link.freeze()
		if !f.within(time.Minute, m.link.isDown) {
			f.fail("no pull request of %s has expired", m.name)
		}
	}
	m.away = how
}

func (f *fleet) comeBack(m *member) {
	if m.away == stopped {
		f.start(m)
		return
	}

	f.note("%s has its link back", m.name)
	m.link.restore()
	m.away = present
}

// replace gives a node an empty directory. It stays steady only if no peer can pass it a doubt.
func (f *fleet) replace(m *member) {
	f.stop(m)
	testkit.Must(f.t, os.RemoveAll(m.dir))
	f.note("%s loses its store", m.name)

	peers := f.peers(m)
	m.steady = slices.ContainsFunc(peers, f.reachable) && !slices.ContainsFunc(peers, isUnsteady)
	m.steady = m.steady && !f.mayHaveTTLs() // the time since the artifact counts as an absence
	m.complete = 0
	f.start(m)
}

func isUnsteady(m *member) bool { return !m.steady }

func (f *fleet) where(keep func(*member) bool) []*member {
	return slices.DeleteFunc(slices.Clone(f.members), func(m *member) bool { return !keep(m) })
}

// peers returns the other nodes at the site of m.
func (f *fleet) peers(m *member) []*member {
	return f.where(func(other *member) bool { return other != m && other.bucket == m.bucket })
}

// reachable reports whether a write to the origin can reach a node now.
func (f *fleet) reachable(m *member) bool {
	return m.away == present && (m.bucket == originBucket || !f.mirrorBehind)
}

// addSite creates a mirror as the fold command does, and starts two nodes on it.
func (f *fleet) addSite() {
	f.note("a mirror is created")
	f.uplink = &uplink{js: f.js, origin: "KV_" + originBucket}
	f.uplink.restore()
	testkit.Value(setup.Of(f.js, mirrorBucket).Create(f.ctx, setup.Wanted{}, setup.MirrorOf(originBucket, hubDomain)))

	config := f.mirror().Config
	config.MirrorDirect = false // on one server, it would answer the reads of the hub's nodes
	if f.filter == "" {
		testkit.Value(f.js.UpdateStream(f.ctx, config))
	} else {
		config.Mirror.FilterSubject = f.filter
		testkit.Must(f.t, f.js.DeleteStream(f.ctx, config.Name))
		testkit.Value(f.js.CreateStream(f.ctx, config))
	}

	f.add("x", mirrorBucket)
	f.add("y", mirrorBucket)
}

func (f *fleet) mirror() *jetstream.StreamInfo {
	return testkit.Value(f.js.Stream(f.ctx, "KV_"+mirrorBucket)).CachedInfo()
}

func (f *fleet) cutSite() {
	f.note("the site is cut off")
	f.uplink.cut(f.ctx, f.t)
	f.copied = f.mirror().State.LastSeq
	f.siteCut = true
	f.mirrorBehind = true
}

func (f *fleet) restoreSite() {
	if got := f.mirror().State.LastSeq; got != f.copied {
		f.fail("the mirror is at revision %d after the cut, want %d as before it", got, f.copied)
	}

	f.note("the site has its link back")
	f.uplink.restore()
	f.siteCut = false
}

// awaitMirror waits until the mirror hears from its origin again. It retries only every two minutes after a long cut.
func (f *fleet) awaitMirror() {
	if !f.mirrorBehind || f.siteCut {
		return
	}

	since := time.Now()
	hears := func() bool {
		active := f.mirror().Mirror.Active
		return active >= 0 && active < time.Since(since)
	}
	if !f.within(5*time.Minute, hears) {
		f.fail("the mirror does not reach its origin: %+v", f.mirror().Mirror)
	}

	f.sleep(time.Second)
	f.mirrorBehind = false
	f.note("the mirror copies again")
}

// doubts reports whether the node tells its operator that it may have missed evicted writes.
func (m *member) doubts() bool {
	s := m.db.Status()
	return s.Unconfirmed > 0 || strings.Contains(s.Owed, "listing")
}

// reports reports whether the node has a doubt, or at least shows its pending audit as a problem.
func (m *member) reports() bool {
	s := m.db.Status()
	return m.doubts() || (s.Owed != "" && !s.RoutineAudit)
}

func (m *member) String() string {
	if m.db == nil {
		return m.name + " is stopped"
	}

	s := m.db.Status()
	return fmt.Sprintf("%s is %s at revision %d (unconfirmed rows: %d, pending audit: %q, unproven: %t, routine: %t)",
		m.name, s.State, s.Applied, s.Unconfirmed, s.Owed, s.Unproven, s.RoutineAudit)
}
