package fleet

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// worldWithout returns a world in which the user "limited" may not publish to a subject. The default user is "admin".
func worldWithout(t *testing.T, subject string) *world {
	return newWorld(t, natskv.BucketConfig{}, natstest.Options{Tune: func(o *server.Options) {
		limits := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{subject}}}
		o.Users = []*server.User{{Username: "admin", Password: "p"}, {Username: "limited", Password: "p", Permissions: limits}}
		o.NoAuthUser = "admin"
	}})
}

func (w *world) connectAs(user string, options ...nats.Option) jetstream.JetStream {
	return w.connect(append(options, nats.UserInfo(user, "p"), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))...)
}

func (w *world) open(js jetstream.JetStream) *Fleet {
	w.t.Helper()
	f, err := Open(w.ctx, js, "test")
	testkit.Must(w.t, err)
	return f
}

func TestAFleetWithNoEcho(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := worldWithout(t, "_FOLD.test.reply.*")
		js := w.connect(nats.NoEcho())
		w.node("a", nodeConfig{js: js})
		b := w.node("b", nodeConfig{js: js})
		w.node("c", nodeConfig{})
		w.expect(w.put("a", "1"), nil, "3 applied")
		own := w.open(js)
		w.expectOf(own.WaitAll, nil, "3 applied")
		testkit.Must(t, b.Close())
		w.expectOf(own.WaitAll, nil, "2 applied")
		w.node("a", nodeConfig{js: js})
		if got := fmt.Sprint(w.listed()); got != "[a a c]" {
			t.Errorf("with a twin on the same connection, the roster has %s", got)
		}
		mute := w.start("mute", nodeConfig{js: w.connectAs("limited", nats.NoEcho())})
		testkit.Eventually(t, "the denial is reported", func() bool { return strings.Contains(mute.Status().Fleet.Error, "no permission") })
	})
}

func TestBucketsOfOneNameHaveTheirOwnFleets(t *testing.T) {
	t.Parallel()
	for _, domains := range [][2]string{{"hub", "site"}, {"", ""}} {
		t.Run(fmt.Sprint(domains), func(t *testing.T) {
			t.Parallel()
			hub := newWorld(t, natskv.BucketConfig{}, natstest.Options{Domain: domains[0], Tune: func(o *server.Options) {
				o.ServerName, o.LeafNode.Host, o.LeafNode.Port = "hub", "127.0.0.1", -1
			}})
			varz, err := natstest.Raw(hub.srv).Varz(nil)
			if err != nil || varz.LeafNode.Port <= 0 {
				t.Fatal("the hub has no port for leaf nodes:", err)
			}
			site := newWorld(t, natskv.BucketConfig{}, natstest.Options{Domain: domains[1], Tune: func(o *server.Options) {
				to := &url.URL{Scheme: "nats", Host: fmt.Sprint("127.0.0.1:", varz.LeafNode.Port)}
				o.ServerName, o.LeafNode.Remotes = "site", []*server.RemoteLeafOpts{{URLs: []*url.URL{to}}}
			}})
			testkit.Must(t, errors.Join(hub.Create(hub.ctx), site.Create(site.ctx)))
			hub.node("a", nodeConfig{})
			site.node("a", nodeConfig{})
			entries, _, err := site.roster.read(site.ctx)
			testkit.Must(t, err)
			testkit.Eventually(t, "questions cross", func() bool {
				answered, _ := hub.ping(hub.ctx, entries[0].Instance)
				return answered
			})
			hub.expect(hub.put("a", "1"), nil, "1 applied")
			site.expectOf(site.WaitAll, nil, "1 applied")
		})
	}
}

func TestANodeOfALostRosterCounts(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		testkit.Must(t, w.Create(w.ctx))
		n := &node{responder: &responder{}, origin: w.origin, roster: w.roster}
		_, err := n.findRoster(w.ctx)
		testkit.Must(t, errors.Join(err, w.js.DeleteKeyValue(w.ctx, "test-fleet"), w.Create(w.ctx)))
		info, err := w.roster.Info(w.ctx)
		testkit.Must(t, err)
		if h := n.home.Load(); h.elsewhere(w.domain, info.Created) {
			t.Errorf("%+v is taken for another fleet than that of %v", h, info.Created)
		}
	})
}

func TestAFleetWithoutItsBucket(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		patient := nodeConfig{KeepRetrying: true, forgetAfter: pod.forgetAfter}
		a := w.node("a", patient)
		testkit.Must(t, w.js.DeleteKeyValue(w.ctx, "test"))
		w.start("late", patient)
		f := w.open(w.js)
		testkit.Eventually(t, "both nodes answer", func() bool {
			nodes, err := f.Nodes(w.ctx)
			testkit.Must(t, err)
			return len(nodes) == 2 && !nodes[0].Missing && !nodes[1].Missing && len(w.listed()) == 2
		})
		w.expectOf(f.WaitAll, kv.ErrBucketNotFound, "0 applied")

		testkit.Must(t, w.js.DeleteKeyValue(w.ctx, "test-fleet"))
		testkit.Eventually(t, "the node has tried again", func() bool { return strings.Contains(a.Status().Fleet.Error, `"test" does not exist`) })
		if err := f.Create(w.ctx); !errors.Is(err, sidebucket.ErrNoData) {
			t.Errorf("Create returns %v", err)
		}
		if _, err := Open(w.ctx, w.js, "test"); !errors.Is(err, kv.ErrBucketNotFound) {
			t.Errorf("without bucket and roster, Open returns %v", err)
		}
	})
}

func TestAUsersBucketThatReplacesTheRosterIsLeftAlone(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := worldWithout(t, "$JS.API.STREAM.CREATE.>")
		testkit.Must(t, w.Create(w.ctx))
		beats := w.node("a", nodeConfig{js: w.connectAs("limited"), forgetAfter: pod.forgetAfter})
		leaves := w.node("b", nodeConfig{js: w.connectAs("limited")})
		w.expectOf(w.WaitAll, nil, "2 applied")
		testkit.Must(t, w.js.DeleteKeyValue(w.ctx, "test-fleet"))
		hosts, err := w.js.CreateKeyValue(w.ctx, jetstream.KeyValueConfig{Bucket: "test-fleet"})
		testkit.Must(t, err)
		for _, key := range []string{"a", "b", "c"} {
			_, err := hosts.PutString(w.ctx, key, "rack 1")
			testkit.Must(t, err)
		}
		testkit.Must(t, leaves.Close())
		testkit.Eventually(t, "the node reports it", func() bool {
			s := beats.Status().Side
			return len(s) == 1 && s[0].Part == "roster" && strings.Contains(s[0].Error, "another program's")
		})
		testkit.Must(t, beats.Close())
		w.expectOf(w.WaitAll, sidebucket.ErrForeign, "0 applied")
		for _, err := range []error{w.Forget(w.ctx, "c"), w.Create(w.ctx)} {
			if !errors.Is(err, sidebucket.ErrForeign) {
				t.Errorf("got %v", err)
			}
		}
		if info, err := w.roster.Info(w.ctx); err != nil || info.Last != 3 || info.Messages != 3 {
			t.Errorf("the user's bucket: %+v, %v", info, err)
		}
	})
}

func TestAWaitNeedsNoConsumer(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := worldWithout(t, "$JS.API.CONSUMER.>")
		f := w.open(w.connectAs("limited"))
		a := w.node("a", nodeConfig{})
		w.expectOf(f.WaitAll, nil, "1 applied")
		testkit.Must(t, a.Close())
		w.node("b", nodeConfig{})
		if r := w.expectOf(f.WaitAll, nil, "1 applied"); r.Applied[0].Name != "b" {
			t.Errorf("got %+v, want node b", r.Applied)
		}
	})
}

func TestAListingHasTheEntriesThatMoveMeanwhile(t *testing.T) {
	t.Parallel()
	const nodes = 300
	w := newWorld(t, natskv.BucketConfig{})
	testkit.Must(t, w.Create(w.ctx))
	for i := range nodes {
		testkit.Must(t, w.enter(entry{Name: fmt.Sprint(i)}, false))
	}
	ctx, stop := context.WithCancel(w.ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	wg.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			if err := w.enter(entry{Name: fmt.Sprint(i * 7 % nodes)}, false); err != nil {
				t.Error(err)
			}
		}
	})
	for i := range 20 {
		if i%2 == 0 {
			w.roster.listed.Store(nil)
		}
		if n := len(w.listed()); n != nodes {
			t.Fatalf("listing %d has %d of %d entries", i, n, nodes)
		}
	}
}

func TestAFleetObeysASmallMaxPayload(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{}, natstest.Options{MaxPayload: 2048})
		w.fill(8000)
		w.node("a", nodeConfig{})
		b := w.node("b", nodeConfig{})
		since, _ := w.marked()
		for i := range 100 {
			w.put(fmt.Sprint("new", i), "1")
		}
		w.expectOf(since, nil, "2 applied")
		for i := range 60 {
			plant(t, b, kv.Update{Key: routeKey(i), Op: kv.OpDelete})
		}
		if c := w.verify(); len(c.Differences) != 60 || len(c.Compared) != 2 {
			t.Errorf("%d differences on %d nodes, want 60 on 2", len(c.Differences), len(c.Compared))
		}

		labels := map[string]string{}
		for i := range 7 {
			labels[fmt.Sprint(i)] = strings.Repeat("v", maxLabelBytes)
		}
		c := w.node("c", nodeConfig{labels: labels})
		for i := range maxRejected {
			testkit.Must(t, c.WaitApplied(w.ctx, w.putRaw(routeKey(i)+strings.Repeat("k", 90), "\xff")))
		}
		w.expectOf(w.WaitAll, ErrNotServed, "0 applied, 1 rejected", Where("0", labels["0"]))
	})
}

func TestAWaitCoversBothProcessesOfAnOverlap(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		old, next := w.node("a", nodeConfig{}), w.node("a", nodeConfig{overlaps: true})
		for _, n := range []*testNode{old, next} {
			n.gate.Lock()
			unlock := sync.OnceFunc(n.gate.Unlock)
			t.Cleanup(unlock)
			rev := w.put("a", "1")
			w.expectTimeout(rev, "1 applied, 1 behind")
			unlock()
			w.expect(rev, nil, "2 applied")
		}
		if log := next.log.String(); strings.Contains(log, "another process") {
			t.Errorf("log:\n%s", log)
		}
	})
}
