package nodes

import (
	"errors"
	"net"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/node/setup"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
)

// newRegions starts two clusters of one server each, with a gateway between them, and creates the bucket in the first.
func newRegions(t *testing.T) (east, west *natstest.Server) {
	testkit.Long(t)
	gateways := map[string]string{"east": natstest.FreeAddr(t), "west": natstest.FreeAddr(t)}
	portOf := func(address string) int {
		_, port, _ := net.SplitHostPort(address)
		return testkit.Value(strconv.Atoi(port))
	}

	start := func(name, other string) *natstest.Server {
		route := natstest.FreeAddr(t)
		return natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
			o.ServerName = name + "-1"
			o.Cluster = server.ClusterOpts{Name: name, Host: "127.0.0.1", Port: portOf(route)}
			o.Routes = server.RoutesFromStr("nats://" + route) // JetStream needs one, if only to itself
			o.Gateway = server.GatewayOpts{Name: name, Host: "127.0.0.1", Port: portOf(gateways[name])}
			o.Gateway.Gateways = []*server.RemoteGatewayOpts{
				{Name: other, URLs: []*url.URL{{Scheme: "nats", Host: gateways[other]}}},
			}
		}})
	}
	east, west = start("east", "west"), start("west", "east")

	testkit.Eventually(t, "a meta leader that knows both servers", func() bool {
		return len(natstest.Raw(east).JetStreamClusterPeers())+len(natstest.Raw(west).JetStreamClusterPeers()) == 2
	})
	nodetest.Open(t, east, t.TempDir(), nodetest.Create)
	return east, west
}

func TestSideBucketsAreInTheirBucketsCluster(t *testing.T) {
	t.Parallel()
	_, west := newRegions(t)
	ctx := testkit.Context(t)
	js := testkit.Value(jetstream.New(nodetest.Connect(t, west)))

	nodetest.Open(t, west, t.TempDir(), fold.Join("west-node", nil))
	var roster *jetstream.StreamInfo
	testkit.Eventually(t, "the roster", func() bool {
		stream, err := js.Stream(ctx, "KV_test-fleet")
		if err != nil {
			return false
		}
		roster = stream.CachedInfo()
		return true
	})
	if roster.Cluster.Name != "east" {
		t.Errorf("the roster is in cluster %s, want east", roster.Cluster.Name)
	}

	// A reset of the placement would need a right that few roles have, and may move the stream.
	sides := sidebucket.Of(js, "test", natsperm.Request)
	testkit.Must(t, sides.Maintain(ctx, sidebucket.Roster))
	if p := testkit.Value(sides.Find(ctx, sidebucket.Roster)).Info.Config.Placement; p == nil || p.Cluster != "east" {
		t.Errorf("the roster has the placement %+v, want the cluster east", p)
	}

	// An earlier release creates a side bucket in the cluster of its connection.
	permit := jetstream.KeyValueConfig{Bucket: "test-permit", Description: "The permit for the nodes of bucket test"}
	testkit.Value(js.CreateKeyValue(ctx, permit))

	var elsewhere []string
	for _, f := range testkit.Value(setup.Of(js, "test").Check(ctx, setup.Wanted{})).Findings {
		if f.Topic == "cluster" && strings.Contains(f.Hint, "--cluster east") {
			elsewhere = append(elsewhere, f.Subject)
		}
	}
	if got := strings.Join(elsewhere, " "); got != "KV_test-permit" {
		t.Errorf("the check finds %q in another cluster, want KV_test-permit", got)
	}
}

func TestWritesGoOnWithoutAMetaLeader(t *testing.T) {
	t.Parallel()
	east, west := newRegions(t)
	ctx := testkit.Within(t, 2*testkit.Patience)
	db := nodetest.Open(t, east, t.TempDir())

	fenced := func(c *fold.Config) { c.BucketName = "fenced" }
	holder := nodetest.Open(t, east, t.TempDir(), fenced, nodetest.Create)
	outsider := nodetest.Open(t, east, t.TempDir(), fenced)
	testkit.Value(holder.Fence(ctx, "the-holder"))

	stream := testkit.Value(testkit.Value(jetstream.New(nodetest.Connect(t, east))).Stream(ctx, "KV_test"))
	nc := nodetest.Connect(t, east)
	west.Stop()
	testkit.Eventually(t, "the meta leader is gone", func() bool {
		reply, err := nc.Request("$JS.API.STREAM.MSG.GET.KV_test", []byte(`{"seq":1}`), time.Second)
		return err == nil && strings.Contains(string(reply.Data), `"err_code":10008`)
	})

	sites := db.Tables.Site
	testkit.Value(sites.Put(ctx, nodetest.Shop))
	testkit.Must(t, sites.Delete(ctx, nodetest.ShopKey))
	testkit.Value(sites.Create(ctx, nodetest.Site(1)))
	if last := testkit.Value(stream.Info(ctx)).State.LastSeq; last != 3 {
		t.Errorf("the bucket ends at revision %d, want 3", last)
	}

	// Real time: the write is refused before it is sent, however long it may try.
	_, err := outsider.Tables.Site.Put(testkit.Within(t, 3*time.Second), nodetest.Shop)
	if !errors.Is(err, fold.ErrNotWritten) {
		t.Errorf("a write without the token returns %v, want %v", err, fold.ErrNotWritten)
	}
}
