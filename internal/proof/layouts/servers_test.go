package layouts

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// world is a layout that runs.
type world struct {
	layout
	t             *testing.T
	command, home string

	// A layout's start sets these.
	origin       string            // the URL of the server and account that store the buckets
	entry        *natstest.Process // the server to which nodes and commands connect
	login        string            // "user:password@" for entry
	access       fold.Option       // how nodes name the buckets' JetStream, or nil
	commandFlags []string          // the same for the command
	mirrored     bool
	cluster      natstest.Processes
	link         *natstest.Relay // between a leaf node and its hub

	cutOff bool
	admin  jetstream.JetStream // at origin
	relay  *natstest.Relay     // in front of entry
	meter  *natstest.Meter
	filter filter
	serial int
}

// delay is added to each message of a client, and to each reply. It makes contending calls overlap, and sets requests
// that are sent together apart from those that follow one another.
const delay = 8 * time.Millisecond

// newWorld starts the servers, and creates the buckets.
func newWorld(t *testing.T, l layout, command string) *world {
	l.version = cmp.Or(l.version, natstest.Newest)
	w := &world{layout: l, t: t, command: command, home: t.TempDir()}
	w.meter = &natstest.Meter{Counts: w.filter.counts}
	l.start(w)
	w.admin = w.jetStream(w.origin)
	addr := strings.TrimPrefix(w.entry.URL(), "nats://")
	w.relay = testkit.Value(natstest.StartRelay(natstest.Quality{Delay: delay}, func() string { return addr }))
	w.relay.Meter(w.meter)
	t.Cleanup(w.relay.Close)

	w.createBucket(edge, append([]string{"--with", "fleet,permit"}, l.flags...)...)
	w.fill()
	if l.only == nil {
		w.createBucket(control, "--with", "sessions")
		w.createBucket(tunnels, "--with", "sessions")
		w.createBucket(evicting, "--with", "artifacts,permit,fleet", "--max-bytes", "64KB", "--discard", "old")
	}
	return w
}

// url returns the URL for nodes and commands.
func (w *world) url() string { return "nats://" + w.login + w.relay.Addr() }

func (w *world) replicas() int { return max(1, len(w.cluster)) }

func (w *world) jetStream(url string) jetstream.JetStream {
	nc, err := natstest.Connect(url, nats.MaxReconnects(-1))
	testkit.Must(w.t, err)
	w.t.Cleanup(nc.Close)
	return testkit.Value(jetstream.New(nc))
}

func (w *world) createBucket(name string, flags ...string) {
	create := []string{"bucket", "create", name, "--replicas", strconv.Itoa(w.replicas()), "--server", w.origin}
	_, err := w.fold(testkit.Context(w.t), append(create, flags...)...)
	testkit.Must(w.t, err)
	if w.mirrored {
		mirror := []string{"bucket", "create", name, "--mirror-domain", "hub", "--server", w.entry.URL()}
		_, err := w.fold(testkit.Context(w.t), append(mirror, flags[:2]...)...)
		testkit.Must(w.t, err)
	}
}

// fill gives the bucket edge 2 MB of ordinary rows. A cost that depends on the bucket's size then shows.
func (w *world) fill() {
	for i := range 100 {
		row := route(fmt.Sprint("stock", i), strings.Repeat("x", 20_000))
		w.retry(func(ctx context.Context) error {
			return errOf(w.admin.Publish(ctx, "$KV."+edge+".route."+row.Host, testkit.Value(proto.Marshal(row))))
		})
	}
}

// retry calls try until it succeeds.
func (w *world) retry(try func(context.Context) error) {
	testkit.Retry(w.t, func() error {
		// Real time: it limits one try, since a request during an election gets no answer.
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		return try(ctx)
	})
}

func oneServer(w *world) {
	w.entry = natstest.NewProcess(w.t, w.version, "")
	w.origin = w.entry.URL()
}

func threeServers(w *world) {
	w.cluster = natstest.NewProcesses(w.t, w.version, 3, "")
	w.entry, w.origin = w.cluster[0], w.cluster[0].URL()
}

// stopFollower stops a server that leads no stream, and waits until the leaders have missed it for longer than an
// election takes. Until then, a write costs what it does on three replicas.
func stopFollower(w *world) {
	follower := w.cluster[2]
	var streams []string
	w.retry(func(ctx context.Context) error {
		list := w.admin.StreamNames(ctx)
		streams = nil
		for name := range list.Name() {
			streams = append(streams, name)
		}
		return list.Err()
	})
	eachStream := func(check func(ctx context.Context, name string, c *jetstream.ClusterInfo) error) {
		for _, name := range streams {
			w.retry(func(ctx context.Context) error {
				s, err := w.admin.Stream(ctx, name)
				if err != nil {
					return err
				}
				if c := s.CachedInfo().Cluster; c != nil && c.Leader != "" {
					return check(ctx, name, c)
				}
				return fmt.Errorf("%s has no leader", name)
			})
		}
	}
	eachStream(func(ctx context.Context, name string, c *jetstream.ClusterInfo) error {
		if c.Leader == follower.Name {
			_, err := w.admin.Conn().RequestWithContext(ctx, "$JS.API.STREAM.LEADER.STEPDOWN."+name, nil)
			return cmp.Or(err, fmt.Errorf("%s still leads %s", follower.Name, name))
		}
		return nil
	})
	follower.Stop()
	stopped := time.Now()
	eachStream(func(_ context.Context, name string, c *jetstream.ClusterInfo) error {
		if c.Leader == follower.Name || time.Since(stopped) < 6*time.Second {
			return fmt.Errorf("%s may not have missed %s yet", name, follower.Name)
		}
		return nil
	})
	w.retry(func(ctx context.Context) error {
		_, err := w.admin.AccountInfo(ctx) // only the JetStream leader answers
		return err
	})
}

// leaf is a leaf node whose clients use the buckets at the hub.
func leaf(w *world) {
	w.hubAndLeaf()
	w.access, w.commandFlags = func(c *fold.Config) { c.Domain = "hub" }, []string{"--js-domain", "hub"}
}

// leafWithoutJetStream is a leaf node whose clients reach the hub's JetStream without naming its domain.
func leafWithoutJetStream(w *world) {
	const account = "accounts { SITE { users: [{user: site, password: p}] } }\n" +
		"no_auth_user: site\ndefault_js_domain { SITE: hub }"
	w.hubAndLeaf("include users.conf", account, "url: $HUB_URL", "account: SITE, url: $HUB_URL")
}

// leaderAtLeaf is a leaf node of a hub of three servers. Its clients have the printed permissions of a leader.
func leaderAtLeaf(w *world) {
	etc := certificates(w.t)
	var listens, configs []string
	for range 3 {
		listen := natstest.FreeAddr(w.t)
		listens = append(listens, listen)
		configs = append(configs, w.deployed("hub.conf", etc, listen))
	}
	w.cluster = natstest.NewProcessesWith(w.t, w.version, configs)
	w.origin = w.cluster[0].URL()
	w.link = natstest.NewRelay(w.t, listens[0])

	permissions := testkit.Value(w.fold(testkit.Context(w.t),
		"permissions", "--bucket", edge, "--role", "writer,leader", "--domain", "hub"))
	users := "no_auth_user: admin\nauthorization { users: [\n{user: admin, password: secret}\n" +
		"{user: app, password: secret\n" + permissions + "\n}] }"
	w.startLeaf(w.deployed("leaf.conf", etc, w.link.Addr(), "include users.conf", users))

	w.login = "app:secret@"
	w.access = func(c *fold.Config) { c.Domain = "hub" }
}

// site is a leaf node with a mirror of each bucket.
func site(w *world) {
	w.hubAndLeaf()
	w.mirrored = true
}

// hubAndLeaf runs the files of deploy/nats. edits has pairs of old and new text for the leaf node's.
func (w *world) hubAndLeaf(edits ...string) {
	etc, listen := certificates(w.t), natstest.FreeAddr(w.t)
	w.link = natstest.NewRelay(w.t, listen)
	w.origin = natstest.NewProcess(w.t, w.version, w.deployed("hub.conf", etc, listen)).URL()
	w.startLeaf(w.deployed("leaf.conf", etc, w.link.Addr(), edits...))
}

// deployed returns a file of deploy/nats after edits. The hub accepts leaf nodes at addr.
func (w *world) deployed(file, etc, addr string, edits ...string) string {
	local := strings.NewReplacer(
		"listen: 0.0.0.0:4222", "", "store_dir: /var/lib/nats", "", "include users.conf", "", "/etc/nats", etc,
		"listen: 0.0.0.0:7422", fmt.Sprintf("listen: %q, no_advertise: true", addr),
		"$LEAF_PASSWORD", "secret", "$SITE", "eu", "$HUB_URL", hubURL(addr))
	text := strings.NewReplacer(edits...).Replace(string(testkit.Value(os.ReadFile(root + "/deploy/nats/" + file))))
	if text = local.Replace(text); strings.Contains(text, "0.0.0.0") {
		w.t.Fatalf("%s has an address that the test does not replace:\n%s", file, text)
	}
	return text
}

func hubURL(addr string) string { return strconv.Quote("tls://leaf:secret@" + addr) }

// startLeaf runs a leaf node as the entry, and waits until it reaches the hub.
func (w *world) startLeaf(config string) {
	w.entry = natstest.NewProcess(w.t, w.version, config)
	hub := testkit.Value(jetstream.NewWithDomain(w.jetStream(w.entry.URL()).Conn(), "hub"))
	w.retry(func(ctx context.Context) error {
		_, err := hub.AccountInfo(ctx)
		return err
	})
}

// certificates returns a folder that stands for /etc/nats.
func certificates(t *testing.T) string {
	certified := httptest.NewTLSServer(nil) // for its certificate, which names 127.0.0.1
	certified.Close()
	der := testkit.Value(x509.MarshalPKCS8PrivateKey(certified.TLS.Certificates[0].PrivateKey))
	key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certified.Certificate().Raw})
	dir := t.TempDir()
	for name, data := range map[string][]byte{"tls.crt": cert, "ca.crt": cert, "tls.key": key} {
		testkit.Must(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	return dir
}

// cutLink takes the hub away. It restarts the site's server, which spares the seconds in which that would notice.
func cutLink(w *world) {
	w.link.Set(natstest.Refusing)
	w.cutOff = true
	testkit.Must(w.t, w.entry.Restart(w.version))
}

const apiPrefix = "JS.data.API"

// twoAccounts is a server whose account DATA exports its buckets to the account APP, as the manual shows.
func twoAccounts(w *world) {
	w.entry = natstest.NewProcess(w.t, w.version, accounts())
	w.origin, w.login = strings.Replace(w.entry.URL(), "//", "//data:secret@", 1), "app:secret@"
	w.access = func(c *fold.Config) { c.APIPrefix = apiPrefix }
	w.commandFlags = []string{"--js-api-prefix", apiPrefix}
}

// accounts returns the manual's configuration of DATA and APP.
func accounts() string {
	page := string(testkit.Value(os.ReadFile(root + "/docs/reference/permissions.md")))
	_, config, _ := strings.Cut(page, "## A bucket in another account\n")
	_, config, _ = strings.Cut(config, "```text\n")
	config, _, _ = strings.Cut(config, "```")
	return strings.NewReplacer("$DATA_PASSWORD", "secret", "$APP_PASSWORD", "secret").Replace(config)
}
