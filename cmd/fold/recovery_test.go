package main

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/sys/unixsock"
	"github.com/typedfold/fold/internal/testkit"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// addUsers gives a server a user for each list of roles, such as "reader,exporter", which is also the user's name.
// A client without a login may do everything.
func addUsers(o *server.Options, domain string, lists ...string) {
	o.Users = []*server.User{{Username: "admin", Password: "p"}}
	o.NoAuthUser = "admin"

	for _, list := range lists {
		u := natsperm.User{Buckets: []string{"test"}, Domain: domain, InboxPrefix: "_INBOX"}
		for role := range strings.SplitSeq(list, ",") {
			u.Roles = append(u.Roles, natsperm.Role(role))
		}

		allow := testkit.Value(u.Permissions())
		o.Users = append(o.Users, &server.User{Username: list, Password: "p", Permissions: &server.Permissions{
			Publish:   &server.SubjectPermission{Allow: allow.Publish},
			Subscribe: &server.SubjectPermission{Allow: allow.Subscribe},
		}})
	}
}

// expectAs is expect for a user of addUsers.
func (w *world) expectAs(t *testing.T, user string, code int, args ...string) string {
	t.Helper()
	env := map[string]string{"NATS_URL": w.srv.URL(), "NATS_PASSWORD": "p"}
	r := run(t, env, append(args, "--user", user, "--timeout=1m")...)
	if r.code != code {
		t.Fatalf("%q as %s: code %d, want %d\n%s%s", args, user, r.code, code, r.out, r.err)
	}
	return r.out + r.err
}

func holdsNone(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if strings.Contains(text, part) {
			t.Errorf("got %q, want none, in\n%s", part, text)
		}
	}
}

func (n *keeper) awaitRoster(t *testing.T) {
	testkit.Eventually(t, "the node is in the roster", func() bool { return !n.Status().Fleet.Heartbeat.IsZero() })
}

func TestConfirmRefusesTheStalerNode(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	const noObserver, observer = "reader,exporter", "reader,exporter,observer"
	users := func(o *server.Options) { addUsers(o, "", noObserver, observer) }
	w := newWorld(t, boundedConfig, natstest.Options{Tune: users})
	b := &bounded{world: w, t: t, sites: w.bucket, options: keeping()}
	ctx := testkit.Context(t)

	staler, further := b.add(fold.Join("staler", nil)), b.add(fold.Join("further", nil))
	testkit.Must(t, b.write(ctx, 10, staler, further))
	testkit.Must(t, staler.Close())
	revoked := naturalv1fold.SiteKey{Tenant: nodetest.Site(0).GetTenant(), Host: nodetest.Site(0).GetHost()}
	testkit.Must(t, further.Tables.Site.Delete(ctx, revoked))
	testkit.Must(t, further.Close())
	testkit.Must(t, b.write(ctx, overrun))

	staler.isMute = true // otherwise it would get the delete from its peer
	b.doubt(staler, further)
	staler.awaitRoster(t)
	further.awaitRoster(t)
	b.awaitConfirmable(further)

	for _, flag := range []string{"--dry-run", "--yes"} {
		out := b.expectAs(t, observer, cli.ExitFailed, "confirm", staler.dir, flag)
		holdsAll(t, out, "node further", revoked.String(), "--force")
	}
	holdsAll(t, b.expect(t, cli.ExitOK, "confirm", staler.dir, "--dry-run", "--force"), "not compared")
	holdsAll(t, b.expectAs(t, noObserver, cli.ExitOK, "confirm", staler.dir, "--dry-run"), "not compared", "observer")

	roster := testkit.Value(b.js.KeyValue(ctx, "test-fleet"))
	testkit.Value(roster.PutString(ctx, "killed", `{"name":"killed","instance":"A"}`))
	holdsAll(t, b.expect(t, cli.ExitFailed, "confirm", further.dir, "--yes"),
		"is missing", "fleet forget --bucket test killed")
	testkit.Must(t, staler.Close())
	holdsAll(t, b.expect(t, cli.ExitFailed, "confirm", staler.dir, "--yes"), "node further")
	b.start(staler)
	testkit.Must(t, further.Close())
	holdsAll(t, b.expect(t, cli.ExitFailed, "confirm", further.dir, "--dry-run"), "is missing", "killed")

	// The missing node may be that of the stopped store, once that has the socket which a killed process leaves.
	testkit.Must(t, testkit.Value(unixsock.Listen(ctx, foldhttp.SocketPath(further.dir))).Close())
	holdsAll(t, b.expect(t, cli.ExitOK, "confirm", further.dir, "--dry-run"), "node killed is missing")
	b.expect(t, cli.ExitOK, "fleet", "forget", "--bucket", "test", "killed")

	b.doubt(further)
	out := b.expectAs(t, observer, cli.ExitOK, "confirm", further.dir, "--yes")
	holdsAll(t, out, "with staler")
	holdsNone(t, out, "warning")
	testkit.Must(t, staler.Close())
	staler.isMute = false
	b.start(staler)
	b.wantSure(staler, further)
	if testkit.Value(staler.Tables.Site.Has(ctx, revoked)) {
		t.Error("the staler node still has the deleted row")
	}
}

// tenants is a bucket that can be restored from a backup, and the nodes of its tenants.
type tenants struct {
	*world
	t            *testing.T
	data, backup string
}

func newTenants(t *testing.T) *tenants {
	testkit.Long(t)
	t.Parallel()
	data := t.TempDir()
	o := natstest.Options{StoreDir: data, Tune: func(o *server.Options) { addUsers(o, "", "owner") }}
	return &tenants{world: newWorld(t, natskv.BucketConfig{}, o), t: t, data: data, backup: t.TempDir()}
}

func (w *tenants) putSites(tenant string, hosts ...string) {
	for _, host := range hosts {
		site := &naturalv1.Site{Tenant: tenant, Host: host}
		testkit.Value(naturalv1fold.NewSiteWriter(w.bucket).Put(testkit.Context(w.t), site))
	}
}

// start starts a node of a tenant, and waits until it is in the roster.
func (w *tenants) start(name, tenant, dir string, options ...fold.Option) *keeper {
	options = append(options, nodetest.NoBallast, fold.Scope("site."+tenant+"."), fold.Join(name, nil))
	n := &keeper{dir: dir, DB: nodetest.Open(w.t, w.srv, dir, options...)}
	n.awaitRoster(w.t)
	return n
}

func (w *tenants) copyFiles(to, from string) {
	nc := w.js.Conn()
	before := nc.Stats().Reconnects
	w.srv.Stop()
	testkit.Must(w.t, errors.Join(os.RemoveAll(to), os.CopyFS(to, os.DirFS(from)), w.srv.Restart()))
	testkit.Eventually(w.t, "the client reconnects", func() bool {
		return nc.Stats().Reconnects > before && nc.IsConnected()
	})
}

// awaitStop waits until the nodes tell the fleet that they have stopped.
func (w *tenants) awaitStop(nodes int) {
	testkit.Eventually(w.t, "the nodes stop", func() bool {
		return strings.Count(w.on(w.t, "top", "--bucket", "test", "--json").out, `"FoldStopped: log re`) == nodes
	})
}

// awaitHold returns the error and the hint of a node that ignores the permit.
func (n *keeper) awaitHold(t *testing.T) (text string) {
	testkit.Eventually(t, "the node ignores the permit", func() bool {
		for _, s := range n.Status().Side {
			if s.Part == "permit" {
				text = s.Error + "; " + s.Hint
			}
		}
		return strings.Contains(text, "ignores")
	})
	return text
}

func (n *keeper) awaitLive(t *testing.T) {
	testkit.Eventually(t, "the node follows the bucket", func() bool {
		s := n.Status()
		return s.State == runtime.StateLive && !s.CatchingUp
	})
}

func TestPermitKeepsAnotherScopesDelete(t *testing.T) {
	w := newTenants(t)
	ctx := testkit.Context(t)
	for _, tenant := range []string{"acme", "globex", "initech"} {
		w.putSites(tenant, "a", "b", "revoked")
	}
	w.copyFiles(w.backup, w.data)

	// A node notices the restore by a lost message of its own scope.
	w.putSites("initech", "a")
	w.putSites("acme", "c")
	acme := w.start("acme-1", "acme", t.TempDir())
	globex := w.start("globex-1", "globex", t.TempDir())
	initech := w.start("initech-1", "initech", t.TempDir())
	revoked := naturalv1fold.SiteKey{Tenant: "globex", Host: "revoked"}
	testkit.Must(t, globex.Tables.Site.Delete(ctx, revoked))
	for _, n := range []*keeper{acme, globex, initech} {
		testkit.Must(t, n.Close())
	}

	w.copyFiles(w.data, w.backup)
	acme = w.start("acme-1", "acme", acme.dir)
	globex = w.start("globex-1", "globex", globex.dir)
	initech = w.start("initech-1", "initech", initech.dir)
	w.awaitStop(3)

	holdsNone(t, w.expect(t, cli.ExitOK, "restore-bucket", acme.dir, "--keep-later", "--yes"), "warning")
	holdsNone(t, w.expectAs(t, "owner", cli.ExitOK, "adopt-log", "--fleet", acme.dir, "--dry-run"), "globex-1")
	for _, flag := range []string{"--dry-run", "--yes"} {
		out := w.expect(t, cli.ExitOK, "adopt-log", "--fleet", acme.dir, flag)
		holdsAll(t, out, "stay stopped", "node globex-1", revoked.String())
		holdsNone(t, out, "initech-1")
	}

	initech.awaitLive(t)
	holdsAll(t, globex.awaitHold(t), revoked.String(), "may be newer or older", "brings back rows that were deleted")

	w.expect(t, cli.ExitOK, "restore-bucket", globex.dir, "--keep-later", "--yes")
	globex.awaitLive(t)
	if testkit.Value(globex.Tables.Site.Has(ctx, revoked)) {
		t.Error("the node serves the revoked row again")
	}
}

func TestANodeInMemoryDoesNotHideOneThatStaysStopped(t *testing.T) {
	w := newTenants(t)
	w.putSites("acme", "a")
	w.putSites("globex", "a")
	acme := w.start("acme-1", "acme", t.TempDir())
	w.start("globex-1", "globex", "", fold.InMemory())
	w.start("globex-2", "globex", t.TempDir())

	w.replace(t)
	w.awaitStop(3)
	w.expect(t, cli.ExitOK, "restore-bucket", acme.dir, "--keep-later", "--yes")
	out := w.expect(t, cli.ExitOK, "adopt-log", "--fleet", acme.dir, "--dry-run")
	holdsAll(t, out, "node globex-2 (such as site.globex.a)")
	holdsNone(t, out, "globex-1")
}

func TestRestoreWarnsOfANewerNode(t *testing.T) {
	w := newTenants(t)
	ctx := testkit.Context(t)
	w.putSites("acme", "a", "revoked")
	older := w.start("older", "acme", t.TempDir())
	newer := w.start("newer", "acme", t.TempDir())
	testkit.Must(t, older.Close())
	testkit.Must(t, newer.Tables.Site.Delete(ctx, naturalv1fold.SiteKey{Tenant: "acme", Host: "revoked"}))

	w.replace(t)
	w.awaitStop(1)
	const further, writtenBack = "node newer has the same scope", "already have been written back"
	out := w.expect(t, cli.ExitOK, "restore-bucket", older.dir, "--keep-later", "--dry-run")
	holdsAll(t, out, further, "on that node first")
	holdsNone(t, out, writtenBack)

	holdsNone(t, w.expect(t, cli.ExitOK, "restore-bucket", newer.dir, "--keep-later", "--yes"), further, writtenBack)
	out = w.expect(t, cli.ExitOK, "restore-bucket", older.dir, "--keep-later", "--dry-run")
	holdsAll(t, out, writtenBack, "key to add: site.acme.revoked")

	// No row of the older store has its value in the bucket now, but the permit shows that the restores are over.
	w.expect(t, cli.ExitOK, "adopt-log", "--fleet", newer.dir, "--yes")
	w.remove(t, "site.acme.a")
	holdsAll(t, w.expect(t, cli.ExitOK, "restore-bucket", older.dir, "--keep-later", "--dry-run"), "has its permit")
}

func TestRestoreSaysThatItWritesDespiteANewerNode(t *testing.T) {
	w := newTenants(t)
	w.putSites("acme", "a")
	older := w.start("older", "acme", t.TempDir())
	newer := w.start("newer", "acme", t.TempDir())
	testkit.Must(t, older.Close())
	testkit.Must(t, newer.Tables.Site.Delete(testkit.Context(t), naturalv1fold.SiteKey{Tenant: "acme", Host: "a"}))

	w.replace(t)
	w.awaitStop(1)
	out := w.expect(t, cli.ExitOK, "restore-bucket", older.dir, "--keep-later", "--yes")
	holdsAll(t, out, "node newer has the same scope", "writing anyway", "#you-used-the-wrong-node", "Wrote 1 change")
	holdsNone(t, out, "on that node first")
}

// newSite returns a hub with the bucket, and a site whose mirror has a filter unless that is "". At the site, the user
// reader has no rights at the hub, and the user writer has.
func newSite(t *testing.T, filter string) (hub, site *world) {
	hub = newWorld(t, natskv.BucketConfig{}, natstest.Options{Domain: "hub", Tune: func(o *server.Options) {
		o.LeafNode.Host = "127.0.0.1"
		o.LeafNode.Port = -1
	}})
	leafPort := testkit.Value(natstest.Raw(hub.srv).Varz(nil)).LeafNode.Port
	site = &world{srv: natstest.New(t, natstest.Options{Domain: "site", Tune: func(o *server.Options) {
		o.ServerName = "site"
		remote := &url.URL{Scheme: "nats", Host: fmt.Sprint("127.0.0.1:", leafPort)}
		o.LeafNode.Remotes = []*server.RemoteLeafOpts{{URLs: []*url.URL{remote}}}

		addUsers(o, "", "reader")
		reader := o.Users[1]
		addUsers(o, "hub", "writer")
		o.Users = append(o.Users, reader)
	}})}

	site.js = testkit.Value(jetstream.New(nodetest.Connect(t, site.srv)))
	testkit.Retry(t, func() error {
		_, err := site.js.Conn().Request("$JS.hub.API.INFO", nil, time.Second)
		return err
	})

	ctx := testkit.Context(t)
	origin := &jetstream.StreamSource{Name: "KV_test", Domain: "hub", FilterSubject: filter}
	config := jetstream.StreamConfig{Name: "KV_test", Mirror: origin, MaxMsgsPerSubject: 1, AllowRollup: true}
	testkit.Value(site.js.CreateStream(ctx, config))
	site.bucket = testkit.Value(natskv.Bind(ctx, site.js, "test", natskv.BucketConfig{}))
	return hub, site
}

func (w *world) keys(t *testing.T) string {
	var keys []string
	for key, err := range w.bucket.Keys(testkit.Context(t), kv.AllKeys()) {
		testkit.Must(t, err)
		keys = append(keys, key.Key)
	}
	slices.Sort(keys)
	return strings.Join(keys, " ")
}

func wantKeys(t *testing.T, w *world, want string) {
	t.Helper()
	if got := w.keys(t); got != want {
		t.Errorf("the bucket has the keys %q, want %q", got, want)
	}
}

func TestRestoreAtASiteWritesWhatTheHubLacks(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	hub, site := newSite(t, "")
	hub.put(t, "a", "b")
	testkit.Eventually(t, "the mirror has the rows", func() bool { return site.last(t) == 2 })
	dir, _ := site.fold(t, storeLog)

	testkit.Must(t, hub.js.DeleteKeyValue(testkit.Context(t), "test"))
	holdsAll(t, site.expect(t, cli.ExitFailed, "restore-bucket", dir, "--yes"), "create the bucket at the hub")
	hub.create(t, natskv.BucketConfig{})

	const unread = "its origin can't be read"
	holdsAll(t, site.expectAs(t, "reader", cli.ExitOK, "restore-bucket", dir, "--dry-run"), unread, "Would write 0")
	holdsAll(t, site.expectAs(t, "reader", cli.ExitOK, "put-back", dir, "--yes"), unread)
	holdsAll(t, site.expectAs(t, "reader", cli.ExitFailed, "restore-bucket", dir, "--yes"), unread, "role writer")

	holdsAll(t, site.expectAs(t, "writer", cli.ExitOK, "put-back", dir, "route.t.a", "--yes"), "Wrote 1 of")
	holdsAll(t, site.expectAs(t, "writer", cli.ExitOK, "restore-bucket", dir, "--yes"), "Wrote 1 change", "the origin")
	wantKeys(t, hub, "route.t.a route.t.b")

	hub.srv.Stop()
	holdsAll(t, site.expect(t, cli.ExitOK, "restore-bucket", dir, "--dry-run"), unread)
}

func TestRestoreAtASiteKeepsToTheMirrorsFilter(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	hub, site := newSite(t, "$KV.test.route.t.a")
	hub.put(t, "b", "c", "a")
	testkit.Eventually(t, "the mirror has the row", func() bool { return site.last(t) == 3 })
	dir, _ := site.fold(t, storeLog)
	whole, _ := hub.fold(t, storeLog)
	hub.remove(t, "route.t.c")

	holdsAll(t, site.expect(t, cli.ExitOK, "restore-bucket", dir, "--overwrite", "--force", "--yes"), "Wrote 0")
	holdsAll(t, site.expect(t, cli.ExitOK, "restore-bucket", whole, "--overwrite", "--yes"), "Wrote 0", "filter")
	holdsAll(t, site.expect(t, cli.ExitOK, "put-back", whole, "--yes"), "Wrote 0", "2 rows are outside")
	wantKeys(t, hub, "route.t.a route.t.b")
}
