package main

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// hubAndSite starts a hub and a leaf node. At the site, the user local is an owner without rights in the hub's domain.
func hubAndSite(t *testing.T) (hub, site desk) {
	srv := natstest.New(t, natstest.Options{Domain: "hub", Tune: func(o *server.Options) { o.LeafNode.Host, o.LeafNode.Port = "127.0.0.1", -1 }})
	hub = newDesk(t, srv.URL())
	varz, err := natstest.Raw(srv).Varz(nil)
	testkit.Must(hub, err)
	users := []*server.User{{Username: "admin", Password: "p"}}
	for name, domain := range map[string]string{"owner": "hub", "local": ""} {
		var allow natsperm.Permissions
		testkit.Must(hub, json.Unmarshal([]byte(printedPermissions(t, "edge", "owner", "--json", "--domain", domain)), &allow))
		users = append(users, &server.User{Username: name, Password: "p", Permissions: &server.Permissions{Publish: &server.SubjectPermission{Allow: allow.Publish}}})
	}
	site = newDesk(t, natstest.New(t, natstest.Options{Domain: "site", Tune: func(o *server.Options) {
		o.ServerName, o.Users = "site", users
		o.LeafNode.Remotes = []*server.RemoteLeafOpts{{URLs: []*url.URL{{Scheme: "nats", Host: fmt.Sprint("127.0.0.1:", varz.LeafNode.Port)}}}}
	}}).URL())
	testkit.Eventually(site, "the site reaches the hub", func() bool {
		_, err := site.js.Conn().Request("$JS.hub.API.INFO", nil, time.Second)
		return err == nil
	})
	return hub, site
}

func TestBucketCreatesAMirror(t *testing.T) {
	t.Parallel()
	hub, site := hubAndSite(t)
	site.expect(1, "create edge --mirror-domain hub", "fold bucket create edge --domain hub")
	hub.expect(0, "create edge --ttls --max-age 1h --max-bytes 5MB --with none")
	hub.put("edge", "stays", 10)
	hub.expect(1, "create edge --mirror-domain hub", "is no mirror")
	site.expect(1, "create edge --mirror-domain hub --max-age 0", "keeps expired rows")
	site.expect(1, "create edge --mirror-domain hub --max-age 1m", "loses rows")
	site.as("local").expect(3, "create edge --mirror-domain hub", "--role owner --bucket edge --domain hub")
	site.wantStreams()

	for range 2 {
		site.expect(0, "create edge --mirror-domain hub", "KV_edge-fleet at hub", "No problems")
		if info := site.info("KV_edge"); info.State.Msgs != 1 || info.Config.MaxAge != time.Hour || info.Config.MaxBytes != 5<<20 {
			t.Fatalf("the mirror is %+v", info)
		}
	}
	site.wantStreams("KV_edge", "KV_edge-permit", "KV_edge-turns", "KV_edge-artifacts", "OBJ_edge-artifacts")
	site.expect(1, "check edge --fix --replicas 3", "in no cluster")
	site.as("local").expect(3, "check edge", "unchecked: the mirror's settings")
	hub.put("edge", "expires", 10, jetstream.WithMsgTTL(time.Second))
	hub.put("edge", "last", 10)
	testkit.Eventually(site, "the row expires in the mirror", func() bool {
		state := site.info("KV_edge").State
		return state.LastSeq == 3 && state.Msgs == 2
	})

	testkit.Must(hub, hub.js.DeleteStream(testkit.Context(t), "KV_edge"))
	site.expect(1, "check edge", "the mirror's origin")
	hub.expect(0, "create edge --with none")
	_, again, _ := strings.Cut(site.expect(1, "check edge --fix", "has diverged from its origin"), "&& ")
	site.expect(0, "remove edge --yes")
	site.wantStreams()
	hub.wantStreams("KV_edge", "KV_edge-fleet", "KV_edge-owners")
	site.follow("run: " + again)
}

func TestBucketMendsAMirror(t *testing.T) {
	t.Parallel()
	hub, site := hubAndSite(t)
	hub.expect(0, "create edge --ttls --max-age 1h --max-bytes 1MB --discard old --with none")
	hub.put("edge", "stays", 10)
	_, err := site.js.CreateKeyValue(testkit.Context(t), jetstream.KeyValueConfig{Bucket: "edge", History: 5, Mirror: &jetstream.StreamSource{Name: "edge", Domain: "hub"}})
	testkit.Must(site, err)
	testkit.Eventually(site, "the mirror has the row", func() bool { return site.info("KV_edge").State.Msgs == 1 })
	testkit.Eventually(t, "the mirror has a row with a TTL", func() bool {
		if hub.info("KV_edge").State.Msgs == 1 { // at first, and if the row has expired before it was copied
			hub.put("edge", "expires", 10, jetstream.WithMsgTTL(2*time.Second))
		}
		return site.info("KV_edge").State.Msgs > 1
	})

	site.expect(1, "create edge --mirror-domain hub --with none", "ignores the TTLs")
	site.follow(site.expect(1, "check edge", "ignores the TTLs", "max age of 1h", "history is 5", "its origin evicts"))
	testkit.Eventually(site, "the row expires in the mended mirror", func() bool { return site.info("KV_edge").State.Msgs == 1 })

	hub.expect(0, "check edge --fix --max-age 2h")
	site.expect(1, "check edge --fix", "loses rows after 1h", "--fix --max-age 2h0m0s")
	site.expect(0, "check edge --fix --max-age 2h0m0s")
}

func TestNewBucketsAndMirrorsGetThreeReplicasInACluster(t *testing.T) {
	t.Parallel()
	srv := natstest.NewCluster(t, 3, natstest.Options{Domain: "hub", Tune: func(o *server.Options) {
		o.LeafNode.Host, o.LeafNode.Port = "127.0.0.1", -1
	}}).Servers[0]
	leafPort := testkit.Value(natstest.Raw(srv).Varz(nil)).LeafNode.Port
	siteOptions := natstest.Options{Domain: "site", Tune: func(o *server.Options) {
		o.ServerName = "site-" + o.ServerName
		if o.Cluster.Name != "" {
			o.Cluster.Name = "site"
		}
		remote := &url.URL{Scheme: "nats", Host: fmt.Sprint("127.0.0.1:", leafPort)}
		o.LeafNode.Remotes = []*server.RemoteLeafOpts{{URLs: []*url.URL{remote}}}
	}}
	hub, site := newDesk(t, srv.URL()), newDesk(t, natstest.NewCluster(t, 3, siteOptions).Servers[0].URL())
	testkit.Retry(t, func() error {
		_, err := site.js.Conn().Request("$JS.hub.API.INFO", nil, time.Second)
		return err
	})

	hub.expect(0, "create edge --with permit")
	hub.expect(0, "create one --replicas 1 --with none")
	site.expect(0, "create far --domain hub --with none")
	site.expect(0, "create edge --mirror-domain hub --with none")
	for stream, want := range map[string]int{"KV_edge": 3, "KV_edge-permit": 3, "KV_one": 1, "KV_far": 3} {
		if got := hub.info(stream).Config.Replicas; got != want {
			t.Errorf("%s has %d replicas, want %d", stream, got, want)
		}
	}
	if got := site.info("KV_edge").Config.Replicas; got != 3 {
		t.Errorf("the mirror has %d replicas, want 3", got)
	}
}
