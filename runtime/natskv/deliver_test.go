package natskv_test

import (
	"bytes"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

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

// readsLargeValues reads values up to max_payload in each way that a bucket has.
func readsLargeValues(t *testing.T, s *leafSite, site *natskv.Bucket) {
	ctx, link := testkit.Context(t), s.link(t)
	origin, err := site.Origin(ctx)
	testkit.Must(t, err)
	for _, size := range []int{10, 780_000, 790_000, int(s.nc.MaxPayload()), 10} {
		key, value := fmt.Sprint("k", size), bytes.Repeat([]byte{'v'}, size)
		v, err := s.hub.Put(ctx, key, value, kv.PutOptions{})
		testkit.Must(t, err)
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

func TestARowThatIsOlderThanTheBucketsLimitCanBeRead(t *testing.T) {
	t.Parallel()
	ctx, s := testkit.Context(t), newLeafSite(t, natstest.New(t, hubOptions()), natskv.BucketConfig{})
	testkit.Value(s.hub.Put(ctx, "k", make([]byte, 900_000), kv.PutOptions{}))
	js := testkit.Value(jetstream.NewWithDomain(s.nc, "hub"))
	config := testkit.Value(js.Stream(ctx, "KV_b")).CachedInfo().Config
	config.MaxMsgSize = 700_000
	testkit.Value(js.UpdateStream(ctx, config))
	site := s.viaDomain(t)
	testkit.Eventually(t, "the row is read", func() bool { // the first read closes the link
		e, err := site.Get(ctx, "k")
		return err == nil && len(e.Value) == 900_000
	})
}

func TestSmallValuesAreReadOverALeafLinkWithoutAConsumer(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cfg                 natskv.BucketConfig
		rows                int // of 100 kB
		requests, consumers int
	}{
		"limited values": {cfg: natskv.BucketConfig{MaxValueSize: 700_000}, rows: 10, requests: 1},
		"small bucket":   {rows: 1, requests: 2},
		"large bucket":   {rows: 10, requests: 4, consumers: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, s := testkit.Context(t), newLeafSite(t, natstest.New(t, hubOptions()), c.cfg)
			for i := range c.rows {
				_, err := s.hub.Put(ctx, fmt.Sprint("k", i), make([]byte, 100_000), kv.PutOptions{})
				testkit.Must(t, err)
			}
			site := s.viaDomain(t)
			requests, consumers := s.count(t, func() {
				_, err := site.Get(ctx, "k0")
				testkit.Must(t, err)
			})
			if requests != c.requests || consumers != c.consumers {
				t.Fatalf("a read took %d requests and %d consumers, want %d and %d",
					requests, consumers, c.requests, c.consumers)
			}
		})
	}
}
