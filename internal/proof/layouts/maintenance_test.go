//go:build unix

package layouts

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1/lbv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

var allEvents = flag.Bool("all-events", false, "put TestMaintenance through all events, not just the short ones")

// fenced is a bucket that has the tables of edge, and a fence with this token.
const fenced, token = "fenced", "writer"

// event is something that an operator does to the hub.
type event struct {
	name string
	run  func(*load)
}

func TestMaintenance(t *testing.T) {
	testkit.Long(t)
	command := buildCommand(t)
	t.Run("hub", func(t *testing.T) { maintainHub(t, command) })
	t.Run("single", func(t *testing.T) { maintainOneServer(t, command) })
}

// history makes a bucket keep a second copy of a write.
var history = []string{"--history", "64"}

func maintainHub(t *testing.T, command string) {
	events := []event{{"a step-down", stepDowns(1)}}
	if *allEvents {
		events = []event{{"five step-downs", stepDowns(5)}, {"a rolling restart", restartEach}, {"a kill", killLeader}}
	}
	w := newWorld(t, layout{start: replicatedHub, flags: history, only: writeSteps}, command)
	w.mirrored = false // a mirror refuses fenced writes
	w.createBucket(fenced, history...)

	l := &load{run: w.newRun(t, step{}, testkit.Patience)}
	defer func() { testkit.Must(t, l.close()) }()
	l.addClient("hub", w.cluster.URL())
	l.addClient("leaf", w.url(), func(c *fold.Config) { c.Domain = "hub" })
	l.addClient("mirror", w.url())
	l.addClient("account", strings.ReplaceAll(w.cluster.URL(), "//", "//app:secret@"),
		func(c *fold.Config) { c.APIPrefix = apiPrefix })
	for _, e := range events {
		l.during(e)
		l.report(e)
	}
	l.awaitMirror()
	l.checkStoredOnce(edge)
	l.checkStoredOnce(fenced)
}

// maintainOneServer restarts a server behind a relay, which accepts and closes connections meanwhile, as a load
// balancer does.
func maintainOneServer(t *testing.T, command string) {
	events := []event{{"a restart", outage(100, (*natstest.Process).Stop)}}
	if *allEvents {
		events = []event{
			{"five resets", resets(5)},
			{"a restart", outage(600, (*natstest.Process).Stop)},
			{"a kill", outage(600, (*natstest.Process).Kill)},
		}
	}
	w := newWorld(t, layout{start: oneServer, flags: history, only: writeSteps}, command)
	w.createBucket(fenced, history...)

	l := &load{run: w.newRun(t, step{}, testkit.Patience)}
	defer func() { testkit.Must(t, l.close()) }()
	l.arriveAt = l.addClient("relay", w.url())
	for _, e := range events {
		l.during(e)
		l.report(e)
	}
	l.checkStoredOnce(edge)
	l.checkStoredOnce(fenced)
}

func resets(n int) func(*load) {
	return func(l *load) {
		for range n {
			l.midCall(func() { l.relay.Set(natstest.Carrying) })
			l.awaitBacklog()
		}
	}
}

// outage stops the only server, and starts it once so many more calls have arrived.
func outage(calls int64, stop func(*natstest.Process)) func(*load) {
	return func(l *load) {
		l.midCall(func() { stop(l.entry) })
		want := l.arrived.Load() + calls
		testkit.Eventually(l.t, "calls arrive", func() bool { return l.arrived.Load() >= want })
		testkit.Must(l.t, l.entry.Restart(l.version))
		l.awaitBacklog()
	}
}

// replicatedHub is a hub of three servers that has two accounts, and a site that may connect to any of the three.
func replicatedHub(w *world) {
	etc, users := certificates(w.t), accounts()+"no_auth_user: data\nlame_duck_grace_period: 1s"
	var configs, urls []string
	for range 3 {
		addr := natstest.FreeAddr(w.t)
		urls = append(urls, hubURL(addr))
		configs = append(configs,
			w.deployed("hub.conf", etc, addr, "include users.conf", users, "user: leaf", "account: DATA, user: leaf"))
	}
	w.cluster = natstest.NewProcessesWith(w.t, w.version, configs)
	w.origin, w.mirrored = w.cluster.URL(), true
	w.startLeaf(w.deployed("leaf.conf", etc, "", "url: $HUB_URL", "urls: ["+strings.Join(urls, ", ")+"]"))
}

// addClient opens a node for each bucket, and gives it a writer for each kind of round that it supports. It
// returns the node of edge.
func (l *load) addClient(name, url string, opts ...fold.Option) *edgeDB {
	nc, err := fold.Connect(l.t.Context(), url, nats.Timeout(testkit.Patience))
	testkit.Must(l.t, err)
	l.t.Cleanup(nc.Close)
	openBucket := func(bucket string) *edgeDB {
		inBucket := func(c *fold.Config) { c.BucketName = bucket }
		db, err := open(l.run, nc, l.t.TempDir(), lbv1fold.Edge, append(opts, inBucket)...)
		testkit.Must(l.t, err)
		l.closers = append(l.closers, db.Close)
		return db
	}
	l.clients = append(l.clients, name)
	rounds := []round{puts, creates, updates, mutations, deletes}
	if name != "mirror" {
		if l.replicas() > 1 { // one replica leaves a batch without a reply unknown
			rounds = append(rounds, batches)
		}
		db := openBucket(fenced)
		testkit.Must(l.t, l.once("fence", func() error { return errOf(db.Fence(l.ctx, token)) }))
		l.addWriters(name, fenced, db, rounds, fold.WithFencingToken(token))
	}
	db := openBucket(edge)
	l.addWriters(name, edge, db, rounds)
	return db
}

func stepDowns(n int) func(*load) {
	return func(l *load) {
		for range n {
			for _, bucket := range []string{edge, fenced} {
				next := (slices.Index(l.cluster, l.leader(bucket)) + 1) % len(l.cluster)
				l.midCall(func() { l.moveLeader(bucket, l.cluster[next]) })
			}
			l.awaitCalls()
		}
	}
}

func restartEach(l *load) {
	for _, p := range l.cluster {
		testkit.Must(l.t, p.LameDuck())
		testkit.Must(l.t, p.Restart(l.version))
		l.awaitReplicas(edge)
		l.awaitReplicas(fenced)
		l.awaitCalls()
	}
}

// killLeader kills a server that leads both buckets, and leaves it down.
func killLeader(l *load) {
	leader := l.leader(edge)
	l.moveLeader(fenced, leader)
	l.awaitCalls()
	l.midCall(leader.Kill)
	l.leader(edge)
	l.leader(fenced)
	l.awaitCalls()
}

// leader waits until a bucket has a stream leader, and returns it.
func (w *world) leader(bucket string) *natstest.Process {
	p, err := w.cluster.Leader("KV_" + bucket)
	testkit.Must(w.t, err)
	return p
}

// moveLeader makes a bucket's stream leader step down until a certain server leads.
func (w *world) moveLeader(bucket string, to *natstest.Process) {
	request := fmt.Appendf(nil, `{"placement": {"preferred": %q}}`, to.Name)
	w.retry(func(ctx context.Context) error {
		if w.leader(bucket) == to {
			return nil
		}
		reply, err := w.admin.Conn().RequestWithContext(ctx, "$JS.API.STREAM.LEADER.STEPDOWN.KV_"+bucket, request)
		if err != nil {
			return err
		}
		return fmt.Errorf("%s does not lead %s after the reply %s", to.Name, bucket, reply.Data)
	})
}

// awaitReplicas waits until all replicas of a bucket are current, as an operator does between two restarts.
func (w *world) awaitReplicas(bucket string) {
	began := time.Now()
	w.retry(func(ctx context.Context) error {
		waited := time.Since(began)
		s, err := w.admin.Stream(ctx, "KV_"+bucket)
		if err != nil {
			return err
		}
		c := s.CachedInfo().Cluster
		if c == nil || c.Leader == "" {
			return fmt.Errorf("%s has no leader", bucket)
		}
		for _, r := range c.Replicas {
			if !r.Current || r.Active > waited {
				return fmt.Errorf("%s has a replica that is not current: %+v", bucket, r)
			}
		}
		return nil
	})
}

// awaitMirror waits until the site's mirror has all writes. nats-server can take a minute to resume it.
func (w *world) awaitMirror() {
	site := w.jetStream(w.entry.URL())
	w.retry(func(ctx context.Context) error {
		origin, err := w.admin.Stream(ctx, "KV_"+edge)
		if err != nil {
			return err
		}
		mirror, err := site.Stream(ctx, "KV_"+edge)
		if err != nil {
			return err
		}
		if got, want := mirror.CachedInfo().State.LastSeq, origin.CachedInfo().State.LastSeq; got != want {
			return fmt.Errorf("the mirror is at revision %d, want %d: %+v", got, want, mirror.CachedInfo().Mirror)
		}
		return nil
	})
}
