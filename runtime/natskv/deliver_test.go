package natskv_test

import (
	"bytes"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// leafSite is a leaf node of a hub that has the bucket "b".
type leafSite struct {
	server *natstest.Server
	hub    *natskv.Bucket // on a connection to the hub
	nc     *nats.Conn     // to the leaf node
}

func hubOptions() natstest.Options {
	return natstest.Options{Domain: "hub", Tune: func(o *server.Options) {
		o.LeafNode.Host, o.LeafNode.Port = "127.0.0.1", -1
	}}
}

func newLeafSite(t *testing.T, hub *natstest.Server, cfg natskv.BucketConfig) *leafSite {
	t.Helper()
	varz, err := natstest.Raw(hub).Varz(nil)
	testkit.Must(t, err)
	s := &leafSite{server: natstest.New(t, natstest.Options{Domain: "site", Tune: func(o *server.Options) {
		to := &url.URL{Scheme: "nats", Host: fmt.Sprint("127.0.0.1:", varz.LeafNode.Port)}
		o.ServerName, o.LeafNode.Remotes = "site", []*server.RemoteLeafOpts{{URLs: []*url.URL{to}}}
	}})}
	s.hub, err = natskv.Open(testkit.Context(t), jetStreamOf(t, natskv.ConnectOptions{URL: hub.URL()}), "b", cfg)
	testkit.Must(t, err)
	s.nc, err = s.server.Connect()
	testkit.Must(t, err)
	t.Cleanup(s.nc.Close)
	testkit.Eventually(t, "the site reaches the hub", func() bool {
		_, err := s.nc.RequestWithContext(testkit.Context(t), "$JS.hub.API.STREAM.INFO.KV_b", nil)
		return err == nil
	})
	return s
}

// viaDomain opens the hub's bucket from the site.
func (s *leafSite) viaDomain(t *testing.T) *natskv.Bucket {
	t.Helper()
	js, err := jetstream.NewWithDomain(s.nc, "hub")
	testkit.Must(t, err)
	b, err := natskv.Bind(testkit.Context(t), js, "b", natskv.BucketConfig{})
	testkit.Must(t, err)
	return b
}

// viaMirror creates a mirror at the site, and opens it.
func (s *leafSite) viaMirror(t *testing.T) *natskv.Bucket {
	t.Helper()
	js, err := jetstream.New(s.nc)
	testkit.Must(t, err)
	_, err = js.CreateStream(testkit.Context(t), jetstream.StreamConfig{
		Name: "KV_b", MaxMsgsPerSubject: 1,
		Mirror: &jetstream.StreamSource{Name: "KV_b", External: &jetstream.ExternalStream{APIPrefix: "$JS.hub.API"}},
	})
	testkit.Must(t, err)
	b, err := natskv.Bind(testkit.Context(t), js, "b", natskv.BucketConfig{})
	testkit.Must(t, err)
	return b
}

// link returns the ID of the site's connection to the hub, which changes if that is closed.
func (s *leafSite) link(t *testing.T) uint64 {
	t.Helper()
	leafz, err := natstest.Raw(s.server).Leafz(nil)
	if err != nil || len(leafz.Leafs) != 1 {
		t.Fatalf("the site's links are %+v (%v), want one", leafz, err)
	}
	return leafz.Leafs[0].ID
}

// count returns the requests to the hub's API that f causes, and how many of those create a consumer.
func (s *leafSite) count(t *testing.T, f func()) (requests, consumers int) {
	t.Helper()
	sub, err := s.nc.SubscribeSync("$JS.hub.API.>")
	testkit.Must(t, err)
	f()
	testkit.Must(t, s.nc.Flush())
	seen := map[string]bool{} // a request that takes seconds is sent again
	for n, _, _ := sub.Pending(); n > 0; n-- {
		m, err := sub.NextMsgWithContext(testkit.Context(t))
		testkit.Must(t, err)
		request := m.Subject + string(m.Data)
		if seen[request] {
			continue
		}
		seen[request] = true
		requests++
		if strings.Contains(m.Subject, ".CONSUMER.CREATE.KV_b.fold-") {
			consumers++
		}
	}
	testkit.Must(t, sub.Unsubscribe())
	return requests, consumers
}

// follow watches a bucket, as a node does. await returns once the watch has delivered a version.
func follow(t *testing.T, b *natskv.Bucket) (await func(kv.Version)) {
	w := testkit.Value(b.Open(testkit.Context(t), kv.OpenRequest{}))
	t.Cleanup(func() { _ = w.Close(context.Background()) })
	return func(v kv.Version) {
		for arrived := false; !arrived; {
			d, err := w.Next(testkit.Context(t), kv.Delivery{}, 10, 8<<20)
			testkit.Must(t, err)
			arrived = slices.ContainsFunc(d.Updates, func(u kv.Update) bool { return u.Version == v })
		}
	}
}

// readsLargeValues has a node read values up to max_payload in each way that a bucket has.
func readsLargeValues(t *testing.T, s *leafSite, site *natskv.Bucket) {
	ctx, link := testkit.Context(t), s.link(t)
	origin, err := site.Origin(ctx)
	testkit.Must(t, err)
	await := follow(t, site)
	for _, size := range []int{10, 780_000, 790_000, int(s.nc.MaxPayload()), 10} {
		key, value := fmt.Sprint("k", size), bytes.Repeat([]byte{'v'}, size)
		v, err := s.hub.Put(ctx, key, value, kv.PutOptions{})
		testkit.Must(t, err)
		await(v)
		want, err := s.hub.Entry(ctx, key)
		testkit.Must(t, err)
		for name, read := range map[string]func() (kv.Entry, error){
			"Entry":     func() (kv.Entry, error) { return origin.Entry(ctx, key) },
			"EntryAt":   func() (kv.Entry, error) { return origin.EntryAt(ctx, v.Seq()) },
			"EntryFrom": func() (kv.Entry, error) { return origin.EntryFrom(ctx, v.Seq()) },
		} {
			got, err := read()
			same := got.Key == key && got.Version == v && got.UnixNano == want.UnixNano && bytes.Equal(got.Value, value)
			if err != nil || !same {
				t.Fatalf("%s returned key %q at %v with %d bytes (%v), want %q at %v with %d",
					name, got.Key, got.Version, len(got.Value), err, key, v, size)
			}
		}
		_, err = site.Create(ctx, key, nil, kv.PutOptions{})
		wantErr(t, err, kv.ErrKeyExists)
	}
	_, err = origin.Entry(ctx, "absent")
	wantErr(t, err, kv.ErrKeyNotFound)
	_, err = origin.EntryAt(ctx, 1) // it is overwritten, and a large value follows
	wantErr(t, err, kv.ErrKeyNotFound)
	_, err = origin.EntryFrom(ctx, 1000)
	wantErr(t, err, kv.ErrKeyNotFound)
	if now := s.link(t); now != link {
		t.Fatalf("the site's link is connection %d, want %d as before the reads", now, link)
	}
}

func TestNoValueClosesALeafLink(t *testing.T) {
	t.Parallel()
	t.Run("domain", func(t *testing.T) {
		t.Parallel()
		s := newLeafSite(t, natstest.New(t, hubOptions()), natskv.BucketConfig{})
		readsLargeValues(t, s, s.viaDomain(t))
	})
	t.Run("mirror", func(t *testing.T) {
		t.Parallel()
		s := newLeafSite(t, natstest.New(t, hubOptions()), natskv.BucketConfig{})
		readsLargeValues(t, s, s.viaMirror(t))
	})
}

func TestNoValueClosesALeafLinkToACluster(t *testing.T) {
	t.Parallel()
	s := newLeafSite(t, natstest.NewCluster(t, 3, hubOptions()).Servers[0], natskv.BucketConfig{Replicas: 3})
	readsLargeValues(t, s, s.viaDomain(t))
}

func TestLargeRowsCloseTheLinkOfAWriterWithoutAWatchOnce(t *testing.T) {
	t.Parallel()
	ctx, s := testkit.Context(t), newLeafSite(t, natstest.New(t, hubOptions()), natskv.BucketConfig{})
	for _, key := range []string{"a", "b"} {
		testkit.Value(s.hub.Put(ctx, key, make([]byte, 900_000), kv.PutOptions{}))
	}
	site := s.viaDomain(t)
	testkit.Eventually(t, "the row is read", func() bool { // the first read closes the link
		e, err := site.Get(ctx, "a")
		return err == nil && len(e.Value) == 900_000
	})
	link := s.link(t)
	testkit.Value(site.Get(ctx, "a"))
	testkit.Value(site.Get(ctx, "b"))
	if now := s.link(t); now != link {
		t.Errorf("the site's link is connection %d, want %d as after the first read", now, link)
	}
}

// inRemoteSplit runs a subtest on a large bucket of another cluster, which puts each consumer on a follower. The
// keys "large", "first" and "k" are known to have been large.
func inRemoteSplit(t *testing.T, name string, test func(*testing.T, *split)) {
	inSplit(t, name, bothFollow, "", func(t *testing.T, s *split) {
		s.put(t, "large", strings.Repeat("v", 800_000))
		s.proxy.remote.Store(true)
		s.rebind(t)
		for _, key := range []string{"large", "first", "k"} {
			bucket.LargeKeysOf(s.writer).Add(key)
		}
		test(t, s)
	})
}

func (s *split) wantRead(t *testing.T, key, want string, gets int) {
	t.Helper()
	before := s.proxy.count("MSG.GET")
	e, err := s.writer.Entry(testkit.Context(t), key)
	if got := s.proxy.count("MSG.GET") - before; err != nil || string(e.Value) != want || got != gets {
		t.Errorf("read %.10q (%v) with %d STREAM.MSG.GET requests, want %.10q with %d", e.Value, err, got, want, gets)
	}
}

func TestReadThroughAConsumer(t *testing.T) {
	inRemoteSplit(t, "a follower's small value is read again", func(t *testing.T, s *split) {
		s.put(t, "k", "stale")
		s.proxy.delay("MSG.NEXT", func() { s.put(t, "k", "current") })
		s.wantRead(t, "k", "current", 1)
	})
	inRemoteSplit(t, "a large value comes from a consumer on the leader", func(t *testing.T, s *split) {
		current := strings.Repeat("c", 800_000)
		s.proxy.delay("MSG.NEXT", func() {
			s.put(t, "large", current)
			s.proxy.delay("CONSUMER.CREATE", func() { s.proxy.claimsReplicas.Store(nil) })
		})
		s.wantRead(t, "large", current, 0)
		if got := s.proxy.count("MSG.NEXT"); got != 2 {
			t.Errorf("got %d pulls, want one from the first follower and one from the leader", got)
		}
	})
	for name, reply := range map[string]string{"a lost pull": "", "a reply without a message": "{}"} {
		inRemoteSplit(t, name+" is no absent key", func(t *testing.T, s *split) {
			s.proxy.claimsReplicas.Store(nil) // the consumer is on the leader
			s.proxy.then(editedInfo(t, s.rig, func(i *jetstream.StreamInfo) {
				i.Cluster, i.State.Subjects = nil, map[string]uint64{"$KV.b.first": 1}
			}), answer{subject: "MSG.NEXT", reply: reply})
			s.wantRead(t, "first", "1", 0)
		})
	}
	inRemoteSplit(t, "at the limit of consumers the leader is asked", func(t *testing.T, s *split) {
		s.proxy.then(answer{subject: "CONSUMER.CREATE", reply: `{"error":{"code":400,"err_code":10026}}`})
		s.wantRead(t, "first", "1", 1)
	})
	inRemoteSplit(t, "a consumer with nothing to deliver is no absent key", func(t *testing.T, s *split) {
		s.proxy.claimsReplicas.Store(nil)
		s.proxy.then(editedInfo(t, s.rig, func(i *jetstream.StreamInfo) {
			i.Cluster, i.State.Subjects = nil, map[string]uint64{"$KV.b.k": 1}
		}))
		s.proxy.delay("CONSUMER.DELETE", func() { s.put(t, "k", "rewritten") })
		s.wantRead(t, "k", "rewritten", 0)
	})
	inRemoteSplit(t, "a read that outlives its caller is not repeated", func(t *testing.T, s *split) {
		value := strings.Repeat("v", 800_000)
		s.put(t, "new", value)
		s.proxy.then(answer{subject: "MSG.GET"}) // as if it had closed the link
		s.proxy.delay("MSG.NEXT", func() { s.proxy.claimsReplicas.Store(nil) })
		_, err := s.writer.Entry(testkit.Within(t, 100*time.Millisecond), "new")
		wantErr(t, err, context.DeadlineExceeded)
		testkit.Eventually(t, "the key is known to be large", func() bool {
			return bucket.LargeKeysOf(s.writer).MayHave("new")
		})
	})
	inRemoteSplit(t, "a lost reply slows down one read", func(t *testing.T, s *split) {
		s.put(t, "small", "1")
		s.proxy.then(answer{subject: "MSG.GET"})
		s.wantRead(t, "small", "1", 2)
		s.wantRead(t, "small", "1", 1)
		if got := s.proxy.count("CONSUMER.CREATE"); got != 1 {
			t.Errorf("two reads created %d consumers, want 1", got)
		}
	})
}

func TestAUserWithoutConsumersReadsALargeBucket(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		denied := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{proxyPrefix + "CONSUMER.>"}}}
		s := newSplit(t, newRig(t, natskv.BucketConfig{}, natstest.Options{Tune: func(o *server.Options) {
			o.Users, o.NoAuthUser = []*server.User{{Username: "site", Permissions: denied}}, "site"
		}}), bothFollow)
		s.put(t, "large", strings.Repeat("v", 800_000))
		s.put(t, "k", "1")
		s.proxy.remote.Store(true)
		s.rebind(t)
		bucket.LargeKeysOf(s.writer).Add("k")
		for range 2 { // the second read remembers the denial
			s.wantRead(t, "k", "1", 1)
		}
	})
}

func TestSmallValuesAreReadOverALeafLinkWithoutAConsumer(t *testing.T) {
	t.Parallel()
	ctx, s := testkit.Context(t), newLeafSite(t, natstest.New(t, hubOptions()), natskv.BucketConfig{})
	testkit.Value(s.hub.Put(ctx, "small", make([]byte, 100_000), kv.PutOptions{}))
	testkit.Value(s.hub.Put(ctx, "large", make([]byte, 900_000), kv.PutOptions{}))
	for name, c := range map[string]struct {
		ctx      context.Context
		requests int
	}{"a service": {ctx, 1}, "a command": {bucket.ShortLived(ctx), 2}} {
		site := s.viaDomain(t)
		bucket.LargeKeysOf(site).Add("large")
		testkit.Retry(t, func() error { // a read that takes seconds counts as unanswered
			requests, consumers := s.count(t, func() { testkit.Value(site.Get(c.ctx, "small")) })
			if requests != c.requests || consumers != 0 {
				return fmt.Errorf("%s took %d requests and %d consumers, want %d and 0",
					name, requests, consumers, c.requests)
			}
			return nil
		})
	}
}

// One large row may have been read before the watch had it. A second shows that the watch does not see them all.
func TestAWatchExcusesOneUnexpectedLargeRow(t *testing.T) {
	onOneReplica(t, "two rows", 1, func(t *testing.T, s *split, _ kv.Version) {
		large := strings.Repeat("v", 800_000)
		s.put(t, "a", large)
		s.put(t, "b", large)
		s.proxy.remote.Store(true)
		s.rebind(t)
		natsperm.Local(s.nc).Store(kvstream.WatchedKeys("$KV.b."), new(bucket.LargeKeys))

		for _, step := range []struct {
			key        string
			directGets int
		}{{"a", 0}, {"b", 1}} {
			s.proxy.then(answer{subject: "MSG.GET"}) // the link closes
			testkit.Value(s.writer.Entry(testkit.Context(t), step.key))

			testkit.Value(s.writer.Entry(testkit.Context(t), "k"))
			if got := s.proxy.count("DIRECT.GET"); got != step.directGets {
				t.Errorf("after %s, a small row's size was asked for %d times, want %d", step.key, got, step.directGets)
			}
		}
	})
}
