package natskv_test

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// openMirror creates the mirror "m" of the rig's bucket, writes the key "k" through it, and waits for the copy.
func openMirror(t *testing.T, r *rig) *natskv.Bucket {
	ctx := testkit.Context(t)
	config := jetstream.StreamConfig{Name: "KV_m", MaxMsgsPerSubject: 1, Mirror: &jetstream.StreamSource{Name: "KV_b"}}
	testkit.Value(r.js.CreateStream(ctx, config))
	site := testkit.Value(natskv.Bind(ctx, r.js, "m", natskv.BucketConfig{}))
	testkit.Value(site.Put(ctx, "k", []byte("1"), kv.PutOptions{}))
	testkit.Retry(t, func() error {
		_, err := site.Get(ctx, "k")
		return err
	})
	return site
}

// promote turns the mirror "m" into an ordinary stream, and reads its state as a fold's poll does.
func promote(t *testing.T, r *rig, site *natskv.Bucket, subject string) {
	ctx := testkit.Context(t)
	testkit.Value(r.js.UpdateStream(ctx, jetstream.StreamConfig{
		Name: "KV_m", MaxMsgsPerSubject: 1, Subjects: []string{subject}, AllowAtomicPublish: true,
	}))
	testkit.Value(site.Info(ctx))
}

func TestAPromotedMirrorWritesNothingToItsFormerOrigin(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx := testkit.Context(t)
		r := newRig(t, natskv.BucketConfig{})
		site := openMirror(t, r)
		origin := testkit.Value(site.Origin(ctx))
		beats := testkit.Value(site.Heartbeats(ctx, true))
		promote(t, r, site, "$KV.m.>")
		before := testkit.Value(origin.Info(ctx)).Last

		var none kv.PutOptions
		ops := []kv.BatchOp{{Kind: kv.BatchPut, Key: "a"}, {Kind: kv.BatchPut, Key: "b"}}
		writes := map[string]func() (any, error){
			"Put":          func() (any, error) { return site.Put(ctx, "k", nil, none) },
			"Create":       func() (any, error) { return site.Create(ctx, "new", nil, none) },
			"Update":       func() (any, error) { return site.Update(ctx, "k", nil, kv.Revision(1), none) },
			"Delete":       func() (any, error) { return site.Delete(ctx, "k", kv.DeleteOptions{}) },
			"WriteBatch":   func() (any, error) { return site.WriteBatch(ctx, kv.Batch{Ops: ops}) },
			"Pipeline":     func() (any, error) { return site.Bulk().Pipeline(ctx, ops) },
			"InstallFence": func() (any, error) { return site.InstallFence(ctx, "token") },
			"Heartbeats":   func() (any, error) { return site.Heartbeats(ctx, true) },
			"a heartbeat":  func() (any, error) { return beats.Put(ctx, "session", nil, none) },
			"a trim":       func() (any, error) { return nil, site.Trimmer().Record(ctx, trim.Record{UpTo: 1}) },
			"a plan":       func() (any, error) { return origin.Bulk().Pipeline(ctx, ops) },
		}
		for range 2 { // with the settings from before the promotion, and with the new ones
			for name, write := range writes {
				_, err := write()
				refusal, _ := errors.AsType[*kv.UnsupportedError](err)
				if refusal == nil || !strings.Contains(refusal.Hint(), "restart the node") {
					t.Errorf("%s returns %v, want a refusal that advises a restart", name, err)
				}
			}
			_, _, err := site.Head(ctx)
			testkit.Must(t, err)
		}
		if after := testkit.Value(origin.Info(ctx)).Last; after != before {
			t.Errorf("the former origin is at revision %d, want %d", after, before)
		}

		r.put(t, "k", "only in the former origin")
		if e, err := bucket.CurrentEntry(ctx, site, "k"); err != nil || string(e.Value) != "1" {
			t.Errorf("a confirmed read returns %q, %v; want 1", e.Value, err)
		}
	})
}

func TestAPromotedMirrorWithTheSubjectsOfItsOriginTakesWrites(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx := testkit.Context(t)
		r := newRig(t, natskv.BucketConfig{})
		site := openMirror(t, r)
		testkit.Must(t, r.js.DeleteStream(ctx, "KV_b"))
		promote(t, r, site, "$KV.b.>")

		testkit.Value(site.Put(ctx, "k", []byte("2"), kv.PutOptions{}))
		if e, err := site.Get(ctx, "k"); err != nil || string(e.Value) != "2" {
			t.Errorf("Get returns %q, %v; want 2", e.Value, err)
		}
	})
}

func TestAClientThatMovesFromAMirrorToItsOriginStillWrites(t *testing.T) {
	for name, isRecreated := range map[string]bool{"the same origin": false, "a re-created origin": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := testkit.Context(t)
			hub := natstest.New(t, hubOptions())
			s := newLeafSite(t, hub, natskv.BucketConfig{})
			s.nc = testkit.Value(natstest.Connect(s.server.URL()+","+hub.URL(), nats.DontRandomize()))
			t.Cleanup(s.nc.Close)
			site := s.viaMirror(t)

			if isRecreated {
				testkit.Value(site.Put(ctx, "k", []byte("0"), kv.PutOptions{}))
				js := jetStreamOf(t, natskv.ConnectOptions{URL: hub.URL()})
				testkit.Must(t, js.DeleteKeyValue(ctx, "b"))
				testkit.Value(natskv.Open(ctx, js, "b", natskv.BucketConfig{}))
			}

			s.server.Stop()
			testkit.Eventually(t, "the client reads the origin", func() bool {
				log, err := site.Info(ctx)
				return err == nil && !log.Mirror
			})
			testkit.Value(site.Put(ctx, "k", []byte("1"), kv.PutOptions{}))
			if e, err := s.hub.Get(ctx, "k"); err != nil || string(e.Value) != "1" {
				t.Errorf("the origin has %q, %v; want 1", e.Value, err)
			}
		})
	}
}

func TestAMirrorThatIsReplacedWritesNothingToItsFormerOrigin(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx := testkit.Context(t)
		r := newRig(t, natskv.BucketConfig{})
		site := openMirror(t, r)
		testkit.Must(t, r.js.DeleteStream(ctx, "KV_m"))
		testkit.Value(r.js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "m"}))
		testkit.Value(site.Info(ctx))

		if _, err := site.Put(ctx, "k", []byte("2"), kv.PutOptions{}); !errors.Is(err, kv.ErrUnsupported) {
			t.Errorf("Put returns %v, want ErrUnsupported", err)
		}
	})
}

// In these settings, the client can't recognize the hub's stream as the origin of its mirror.
func TestAClientThatMovesToTheHubWritesWithoutKnowingItsOrigin(t *testing.T) {
	for name, c := range map[string]struct{ mirrored, denied string }{
		"a mirror of a mirror":    {"site", "none"},
		"no right to ask the hub": {"hub", "$JS.hub.API.STREAM.>"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := testkit.Context(t)
			hub := natstest.New(t, hubOptions())
			s := newLeafSite(t, hub, natskv.BucketConfig{})
			s.viaMirror(t)
			edge := newEdge(t, hub, c.mirrored, c.denied)

			urls := edge.URL() + "," + hub.URL()
			nc := testkit.Value(natstest.Connect(urls, nats.UserInfo("node", "secret"), nats.DontRandomize()))
			t.Cleanup(nc.Close)
			b := testkit.Value(natskv.Bind(ctx, testkit.Value(jetstream.New(nc)), "b", natskv.BucketConfig{}))
			testkit.Retry(t, func() error {
				_, err := b.Put(ctx, "k", []byte("1"), kv.PutOptions{})
				return err
			})

			edge.Stop()
			testkit.Eventually(t, "the client reads the hub's stream", func() bool {
				log, err := b.Info(ctx)
				return err == nil && !log.Mirror
			})
			testkit.Value(b.Put(ctx, "k", []byte("2"), kv.PutOptions{}))
			if e, err := s.hub.Get(ctx, "k"); err != nil || string(e.Value) != "2" {
				t.Errorf("the hub has %q, %v; want 2", e.Value, err)
			}
		})
	}
}

// newEdge starts a leaf server that mirrors bucket "b" of a domain. Its user "node" may not publish to a subject.
func newEdge(t *testing.T, hub *natstest.Server, domain, denied string) *natstest.Server {
	ctx := testkit.Context(t)
	port := testkit.Value(natstest.Raw(hub).Varz(nil)).LeafNode.Port
	edge := natstest.New(t, natstest.Options{Domain: "edge", Tune: func(o *server.Options) {
		to := &url.URL{Scheme: "nats", Host: fmt.Sprint("127.0.0.1:", port)}
		limited := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{denied}}}
		o.ServerName = "edge"
		o.LeafNode.Remotes = []*server.RemoteLeafOpts{{URLs: []*url.URL{to}}}
		o.Users = []*server.User{{Username: "node", Password: "secret", Permissions: limited}, {Username: "admin"}}
		o.NoAuthUser = "admin"
	}})

	admin := testkit.Value(edge.Connect())
	t.Cleanup(admin.Close)
	api := "$JS." + domain + ".API"
	testkit.Retry(t, func() error {
		_, err := admin.RequestWithContext(ctx, api+".STREAM.INFO.KV_b", nil)
		return err
	})

	source := &jetstream.StreamSource{Name: "KV_b", External: &jetstream.ExternalStream{APIPrefix: api}}
	config := jetstream.StreamConfig{Name: "KV_b", MaxMsgsPerSubject: 1, Mirror: source}
	testkit.Value(testkit.Value(jetstream.New(admin)).CreateStream(ctx, config))
	return edge
}
