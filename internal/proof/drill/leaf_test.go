//go:build unix

package drill

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/node/natsstore"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/objectstest"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/kv"
)

// layout is the hub and two sites of deploy/nats. The site is the hub.
type layout struct {
	*site
	etc    string // stands for /etc/nats
	leaves []*natstest.Server
}

func newLayout(t *testing.T) *layout {
	l := newHub(t)
	for _, name := range []string{"eu", "us"} {
		l.addLeaf(name, l.varz().LeafNode.Port)
	}
	return l
}

// newHub returns a layout that has no sites yet.
func newHub(t *testing.T) *layout {
	testkit.Long(t)
	t.Parallel()
	l := &layout{site: &site{T: t}, etc: t.TempDir()}
	testkit.Must(l, install())
	certified := httptest.NewTLSServer(nil) // for its certificate, which names 127.0.0.1
	certified.Close()
	key, err := x509.MarshalPKCS8PrivateKey(certified.TLS.Certificates[0].PrivateKey)
	testkit.Must(l, err)
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certified.Certificate().Raw})
	for name, data := range map[string][]byte{"tls.crt": cert, "ca.crt": cert, "tls.key": pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), "users.conf": nil} {
		testkit.Must(l, os.WriteFile(filepath.Join(l.etc, name), data, 0o600))
	}
	l.connect(l.server("hub.conf", "$LEAF_PASSWORD", "secret"))
	return l
}

// addLeaf starts a site's server, which reaches the hub at a port of the loopback.
// The settings are added to those of its link.
func (l *layout) addLeaf(name string, port int, settings ...string) *natstest.Server {
	url := fmt.Sprintf(`"tls://leaf:secret@127.0.0.1:%d"`, port)
	leaf := l.server("leaf.conf", "$SITE", name, "$HUB_URL", url+"\n"+strings.Join(settings, "\n"))
	l.leaves = append(l.leaves, leaf)
	l.await("the leaf node "+name, 0, func() bool { return natstest.Raw(l.srv).NumLeafNodes() == len(l.leaves) })
	return leaf
}

// server runs a file of deploy/nats, on free ports of the loopback and with its own directory.
func (l *layout) server(file string, variables ...string) *natstest.Server {
	text, err := os.ReadFile(root + "/deploy/nats/" + file)
	testkit.Must(l, err)
	local := strings.NewReplacer(append(variables, "/etc/nats", l.etc, "0.0.0.0:4222", `"127.0.0.1:-1"`, "0.0.0.0:7422", `"127.0.0.1:-1"`, "/var/lib/nats", strconv.Quote(l.TempDir()))...)
	path := filepath.Join(l.etc, file)
	testkit.Must(l, os.WriteFile(path, []byte(local.Replace(string(text))), 0o600))
	return natstest.New(l.T, natstest.Options{StartTimeout: slack, Tune: func(o *server.Options) {
		o.StoreDir = "" // the file sets it
		testkit.Must(l, o.ProcessConfigFile(path))
	}})
}

func (l *layout) varz() *server.Varz {
	v, err := natstest.Raw(l.srv).Varz(nil)
	testkit.Must(l, err)
	return v
}

// host returns a shell whose commands reach a server.
func (s *site) host(srv *natstest.Server) *node {
	dir := s.TempDir()
	env := []string{"PATH=" + bin, "HOME=" + dir, "NATS_URL=" + srv.URL(), "NATS_TIMEOUT=1m"}
	return &node{site: s, dir: dir, env: env}
}

// mirror creates a site's mirror as docs/guides/sites.md says.
func (l *layout) mirror(leaf *natstest.Server) {
	guide, err := os.ReadFile(root + "/docs/guides/sites.md")
	testkit.Must(l, err)
	l.host(leaf).sh(regexp.MustCompile(`(?m)^fold bucket create .*--mirror.*$`).FindString(string(guide)))
}

func (l *layout) node(srv *natstest.Server, name, dir string, opts ...fold.Option) *fold.DB[routesv1fold.EdgeTables] {
	nc, err := fold.Connect(l.ctx(), srv.URL())
	testkit.Must(l, err)
	l.Cleanup(nc.Close)
	log := slog.New(slog.NewTextHandler(l.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	db, err := fold.Open(l.ctx(), nc, dir, routesv1fold.Edge, append(opts, fold.Join(name, nil), fold.Logger(log))...)
	testkit.Must(l, err)
	l.Cleanup(func() { testkit.Must(l, db.Close()) })
	return db
}

func TestLeafLayout(t *testing.T) {
	l := newLayout(t)
	l.put("one:80", "a", "b")
	eu, us, store := l.leaves[0], l.leaves[1], t.TempDir()
	l.mirror(eu)
	l.mirror(us)
	db := l.node(eu, "eu-1", store, fold.Artifacts())
	l.node(us, "us-1", t.TempDir(), fold.Artifacts(), fold.Hooks(routesv1fold.RouteDesc, nil, checkOrigins))
	l.joined(2)

	for _, from := range []*node{l.host(l.srv), l.host(eu)} {
		l.put("two:80", "a")
		l.contains(from.sh(fmt.Sprint("fold wait --bucket edge ", l.head())), "2 applied")
		l.put("no port", "c")
		l.contains(from.sh(fmt.Sprint("! fold wait --bucket edge ", l.head())), "1 applied, 1 rejected", "us-1")
		l.contains(from.sh("fold top --bucket edge"), "eu-1", "us-1")
	}

	// A node writes through its site, and reads its write.
	route, _, err := db.Tables.Route.Get(l.ctx(), routesv1fold.RouteKey{Tenant: "acme", Domain: "b"})
	testkit.Must(l, err)
	if rev, err := db.Tables.Route.Put(l.ctx(), route); err != nil || rev.Seq() != l.head() {
		t.Fatalf("a write at a site has revision %v, the hub %d: %v", rev, l.head(), err)
	}
	l.uploadStaysAtItsSite()
	l.replyReachesTheHub()
	testkit.Must(l, db.WaitApplied(l.ctx(), kv.Revision(l.head())))

	// The bucket is re-created, and so is the site's mirror.
	testkit.Must(l, l.js.DeleteKeyValue(l.ctx(), "edge"))
	l.createBucket()
	l.put("three:80", "a")
	site := l.host(eu)
	site.sh("fold bucket remove edge --yes")
	l.mirror(eu)
	l.await("the node stops", 0, func() bool { return errors.Is(db.Err(), kv.ErrLogReplaced) })
	l.await("the mirror has the row", 0, func() bool { return strings.Contains(site.sh("nats kv ls edge"), "route.acme.a") })
	l.contains(site.sh("fold adopt-log --fleet --yes '"+store+"'"), "has switched", "removing 3 of its 4")
}

func (l *layout) uploadStaysAtItsSite() {
	var sites []jetstream.JetStream
	for _, leaf := range l.leaves {
		nc, err := leaf.Connect()
		testkit.Must(l, err)
		l.Cleanup(nc.Close)
		js, err := jetstream.New(nc)
		testkit.Must(l, errors.Join(err, objectstest.CreateInNATS(l.ctx(), js, "backup", "edge")))
		sites = append(sites, js)
	}
	s, err := natsstore.Open(sites[0], "backup", objects.Options{})
	testkit.Must(l, err)
	testkit.Must(l, s.Put(l.ctx(), "a", strings.NewReader(strings.Repeat("x", 4<<20))))
	other, err := sites[1].Stream(l.ctx(), "OBJ_backup")
	testkit.Must(l, err)
	if other.CachedInfo().State.LastSeq != 0 {
		l.Errorf("the other site has stored %d messages of the upload", other.CachedInfo().State.LastSeq)
	}

	// An upload to the hub's store reaches it, and no site's.
	testkit.Must(l, objectstest.CreateInNATS(l.ctx(), l.js, "backup", "edge"))
	hub, err := jetstream.NewWithDomain(sites[0].Conn(), "hub")
	testkit.Must(l, err)
	s, err = natsstore.Open(hub, "backup", objects.Options{})
	testkit.Must(l, err)
	want := strings.Repeat("y", 1<<20)
	l.await("an upload from a site to the hub", 0, func() bool {
		return s.Put(l.ctx(), "a", strings.NewReader(want)) == nil
	})
	r, _, err := s.Get(l.ctx(), "a")
	testkit.Must(l, err)
	defer r.Close()
	if got, err := io.ReadAll(r); err != nil || string(got) != want {
		l.Errorf("a download from the hub: got %d bytes and %v, want the %d of the upload", len(got), err, len(want))
	}
	if info, err := other.Info(l.ctx()); err != nil || info.State.LastSeq != 0 {
		l.Errorf("the other site's store after an upload to the hub: got %+v and %v, want it empty", info, err)
	}
}

// replyReachesTheHub shows that a site does not stand in for a second account: a request that each joined node may send writes to the bucket.
func (l *layout) replyReachesTheHub() {
	nc, err := l.leaves[0].Connect()
	testkit.Must(l, err)
	defer nc.Close()
	before := l.head()
	testkit.Must(l, nc.PublishRequest("$JS.hub.API.STREAM.INFO.KV_edge", "$KV.edge.reply", nil))
	l.await("the hub stores the response", 0, func() bool { return l.head() > before })
}

// TestLeavesSpareTheHub counts what the hub does for 500 writes. LEAF_NODES is the size of the fleet.
func TestLeavesSpareTheHub(t *testing.T) {
	nodes, err := strconv.Atoi(cmp.Or(os.Getenv("LEAF_NODES"), "8"))
	if err != nil {
		t.Fatal(err)
	}
	for _, where := range []string{"hub", "leaves"} {
		t.Run(where, func(t *testing.T) {
			l := newLayout(t)
			l.put("one:80", "a")
			servers, copies := []*natstest.Server{l.srv}, nodes
			if where == "leaves" {
				servers, copies = l.leaves, len(l.leaves)
				l.mirror(servers[0])
				l.mirror(servers[1])
			}
			var all []*fold.DB[routesv1fold.EdgeTables]
			for i := range nodes {
				all = append(all, l.node(servers[i%len(servers)], fmt.Sprint("n", i), t.TempDir()))
			}
			l.joined(nodes)
			const writes = 500
			before := l.varz()
			for i := range writes {
				l.put("two:80", fmt.Sprint("d", i))
			}
			for _, db := range all {
				testkit.Must(l, db.WaitApplied(l.ctx(), kv.Revision(writes+1)))
			}
			after := l.varz()
			info, err := l.bucket.Info(l.ctx())
			testkit.Must(l, err)
			sent := after.OutMsgs - before.OutMsgs - writes // without the acknowledgements
			t.Logf("%d nodes: the hub has %d connections and %d consumers, and sent %d messages, %d bytes",
				nodes, after.Connections-1+after.Leafs, info.Consumers, sent, after.OutBytes-before.OutBytes)
			if got := int(sent) / writes; got < copies || where == "leaves" && got > 2*copies {
				t.Errorf("the hub sent each write %d times, want %d", got, copies)
			}
		})
	}
}
