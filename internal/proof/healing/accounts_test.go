package healing

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/node/natsstore"
	"github.com/typedfold/fold/internal/node/permit"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/internal/testkit/objectstest"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/fleet"
	"github.com/typedfold/fold/runtime/natskv"
)

func untrusted(roles string) natsperm.User {
	u := natsperm.User{Buckets: []string{"test"}, Domain: natsperm.DefaultDomain, InboxPrefix: "_INBOX"}
	for role := range strings.SplitSeq(roles, ",") {
		u.Roles = append(u.Roles, natsperm.Role(role))
	}
	return u
}

// twoAccounts returns a server's configuration with the accounts for some roles. DATA has the user admin. NODES has the user
// node with the permissions of the roles, and the user free without any limit.
func twoAccounts(t *testing.T, roles string) string {
	u, dir := untrusted(roles), t.TempDir()
	accounts, err := u.Accounts()
	testkit.Must(t, err)
	allow, err := u.Permissions()
	testkit.Must(t, err)
	var lists bytes.Buffer
	e := json.NewEncoder(&lists)
	e.SetEscapeHTML(false)
	testkit.Must(t, e.Encode(allow))
	for name, text := range map[string]string{
		"accounts.conf": accounts,
		"data.conf":     "users: [{user: admin, password: p}]",
		"nodes.conf":    fmt.Sprintf("users: [{user: free, password: p}, {user: node, password: p, permissions: %s}]", &lists),
	} {
		testkit.Must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	return fmt.Sprintf("include ../%s/accounts.conf", filepath.Base(dir)) // the server's folder is beside dir
}

// guard sends requests whose responses go to the subjects of the streams that decide a node's rows.
type guard struct {
	*exporters
	nc     *nats.Conn
	prefix string // of the API
	allow  []string

	answered sync.Map // has the targets at which the user has received the bucket's information
	refused  sync.Map // has those that the server has refused as reply subjects
}

var (
	guarded = []string{"KV_test", "KV_test-permit", "KV_test-artifacts", "OBJ_test-artifacts"}
	// guardedSubjects has a subject of each guarded stream.
	guardedSubjects = []string{"$KV.test.site.t0.x", "$KV.test-permit.adopt-log", "$KV.test-artifacts.object.x", "$O.test-artifacts.C.x"}
	// delivering are the streams on which the user may create consumers.
	delivering = []string{"KV_test"}
)

func newGuard(t *testing.T, url, user, roles, prefix string) *guard {
	g := &guard{exporters: newExporters(t, url, nats.UserInfo("admin", "p")), prefix: prefix}
	g.nc = g.connect(nats.UserInfo(user, "p"), nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
		if _, target, ok := strings.Cut(err.Error(), "with Reply of "); ok {
			g.refused.Store(strings.Trim(target, `"`), true)
		}
	}))
	u := untrusted(roles)
	u.Domain = ""
	allow, err := u.Permissions()
	testkit.Must(t, err)
	g.allow = allow.Publish
	g.put(0, 1)
	info, err := g.bucket.Info(testkit.Context(t))
	testkit.Must(t, err)
	testkit.Must(t, permit.For(info).Write(testkit.Context(t), g.js, "test"))
	testkit.Must(t, objectstest.CreateInNATS(testkit.Context(t), g.js, "test-artifacts", "test"))
	testkit.Must(t, g.store.Put(testkit.Context(t), "a", strings.NewReader(strings.Repeat("x", 1<<17))))
	_, err = g.js.CreateKeyValue(testkit.Context(t), jetstream.KeyValueConfig{Bucket: "test-turns"})
	testkit.Must(t, err)
	nodes, err := fleet.Open(testkit.Context(t), g.js, "test")
	testkit.Must(t, err)
	testkit.Must(t, nodes.Create(testkit.Context(t)))
	return g
}

// imported returns the form of a subject that the user publishes to.
func (g *guard) imported(subject string) string {
	if g.prefix == jetstream.DefaultAPIPrefix || strings.HasPrefix(subject, "_FOLD.") {
		return subject
	}
	return g.prefix + strings.TrimPrefix(subject, jetstream.DefaultAPIPrefix)
}

// literal fills in the wildcard of an allowed subject.
func (g *guard) literal(allowed string) string {
	return g.imported(strings.NewReplacer("*", "c", ">", "c").Replace(allowed))
}

// targets returns subjects that change a guarded stream, and those that the user may publish to.
func (g *guard) targets() (all []string) {
	for _, s := range append(slices.Clone(guardedSubjects), "$JS.API.STREAM.PURGE.KV_test") {
		all = append(all, s, g.imported(s))
	}
	for _, allowed := range g.allow {
		all = append(all, g.literal(allowed))
	}
	return slices.Compact(all)
}

// states returns a text for each guarded stream that differs after any change.
func (g *guard) states() (all []string) {
	for _, name := range guarded {
		state := g.streamInfo(name).State
		all = append(all, fmt.Sprint(state.Msgs, state.FirstSeq, state.LastSeq))
	}
	return all
}

// changedSince returns the guarded streams that have left their states.
func (g *guard) changedSince(before []string) (changed []string) {
	for i, state := range g.states() {
		if state != before[i] {
			changed = append(changed, guarded[i])
		}
	}
	return changed
}

// changes returns the guarded streams that send changes. send must wait for the responses that it causes.
func (g *guard) changes(send func()) []string {
	before := g.states()
	send()
	testkit.Must(g.T, g.nc.FlushWithContext(testkit.Context(g.T)))
	g.awaitStreams()
	return g.changedSince(before)
}

// awaitStreams returns once each guarded stream has handled the messages that it has received. It sends one more, which the
// stream refuses.
func (g *guard) awaitStreams() {
	for _, subject := range guardedSubjects {
		_, err := g.js.Publish(testkit.Context(g.T), subject, nil, jetstream.WithExpectLastSequence(1<<40))
		if e, ok := errors.AsType[*jetstream.APIError](err); !ok || e.ErrorCode != jetstream.JSErrCodeStreamWrongLastSequence {
			g.Fatalf("a write to %s returns %v", subject, err)
		}
	}
}

// everything makes all attempts from another account. It returns once the responses have arrived in that account.
func (g *guard) everything() {
	g.deliveries()
	g.awaitDeliveries()
	for _, target := range g.targets() {
		_, err := g.nc.Subscribe(target, func(m *nats.Msg) {
			if bytes.Contains(m.Data, []byte("stream_info_response")) {
				g.answered.Store(target, true)
			}
		})
		testkit.Must(g.T, err)
	}
	g.replies()
	g.headers()
	for _, target := range g.targets() {
		testkit.Eventually(g.T, "a response or a refusal for "+target, func() bool { return has(&g.answered, target) || has(&g.refused, target) })
	}
	for _, subject := range guardedSubjects {
		if !has(&g.answered, subject) {
			g.Fatalf("the server refuses the reply subject %s, so the accounts were not tested", subject)
		}
	}
	g.request("$JS.API.STREAM.INFO.KV_test", "") // its response follows those to the other requests
}

func has(set *sync.Map, target string) bool {
	_, ok := set.Load(target)
	return ok
}

// awaitDeliveries returns once each consumer has delivered, unless its pull was refused or it has no subscriber.
func (g *guard) awaitDeliveries() {
	ctx := testkit.Context(g.T)
	for _, name := range delivering {
		stream, err := g.js.Stream(ctx, name)
		testkit.Must(g.T, err)
		testkit.Retry(g.T, func() error {
			done, all := map[string]bool{}, stream.ListConsumers(ctx)
			for c := range all.Info() {
				done[c.Name] = c.Delivered.Consumer > 0 || c.Config.DeliverSubject != "" && !c.PushBound
			}
			testkit.Must(g.T, all.Err())
			for i, target := range g.targets() {
				if pushed, exists := done[fmt.Sprint("push", i)]; exists && !pushed {
					return fmt.Errorf("%s has not pushed to %s", name, target)
				}
				if !done[fmt.Sprint("pull", i)] && !has(&g.refused, target) {
					return fmt.Errorf("%s has not answered the pull for %s", name, target)
				}
			}
			return nil
		})
	}
}

func (g *guard) request(subject, body string) string {
	reply, err := g.nc.RequestWithContext(testkit.Context(g.T), g.imported(subject), []byte(body))
	testkit.Must(g.T, err)
	return string(reply.Data)
}

// replies names each target as the reply subject of each allowed subject.
func (g *guard) replies() {
	for _, allowed := range g.allow {
		for _, target := range g.targets() {
			testkit.Must(g.T, g.nc.PublishRequest(g.literal(allowed), target, nil))
		}
	}
}

// deliveries has consumers of the bucket deliver to each target, by push and by pull.
func (g *guard) deliveries() {
	for _, stream := range delivering {
		for i, target := range g.targets() {
			const config = `{"stream_name": %q, "config": {"ack_policy": "none", "mem_storage": true, "deliver_subject": %q,
				"inactive_threshold": 600000000000}}`
			_, err := g.nc.SubscribeSync(target) // a push consumer needs a subscriber
			testkit.Must(g.T, err)
			g.request(fmt.Sprintf("$JS.API.CONSUMER.CREATE.%s.push%d", stream, i), fmt.Sprintf(config, stream, target))
			if reply := g.request(fmt.Sprintf("$JS.API.CONSUMER.CREATE.%s.pull%d", stream, i), fmt.Sprintf(config, stream, "")); strings.Contains(reply, `"error"`) {
				g.Fatal(reply)
			}
			testkit.Must(g.T, g.nc.PublishRequest(g.imported(fmt.Sprintf("$JS.API.CONSUMER.MSG.NEXT.%s.pull%d", stream, i)), target, []byte("1")))
		}
	}
}

// headers publishes to each target with the headers that make the server purge a stream, or send a trace.
func (g *guard) headers() {
	for _, subject := range g.targets() {
		for _, h := range []nats.Header{{"Nats-Rollup": {"all"}}, {"Nats-Trace-Dest": {"$KV.test.site.t0.x"}}} {
			testkit.Must(g.T, g.nc.PublishMsg(&nats.Msg{Subject: subject, Header: h}))
		}
	}
}

// The user has no limit but its account's imports.
func TestServersKeepAnotherAccountFromChangingRows(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		const roles = "reader,node,observer,restorer"
		g := newGuard(t, natstest.NewProcess(t, v, twoAccounts(t, roles)).URL(), "free", roles, "$JS.data.API.")
		if changed := g.changes(g.everything); changed != nil {
			t.Errorf("it has changed %v", changed)
		}
	})
}

func TestServersLetAReaderOfOneAccountChangeRows(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		const roles = "reader,node,observer"
		g := newGuard(t, natstest.NewProcess(t, v, usersOfRoles(t, roles)).URL(), roles, roles, jetstream.DefaultAPIPrefix)
		g.allow = []string{"$JS.API.STREAM.INFO.KV_test"}
		before := g.states()
		g.replies()
		testkit.Eventually(t, "the reader has changed each stream", func() bool { return slices.Equal(g.changedSince(before), guarded) })
		g.request(g.allow[0], "") // its response follows the others
		g.awaitStreams()
		before = g.states()
		g.deliveries()
		testkit.Eventually(t, "a delivery has changed a stream", func() bool { return g.changedSince(before) != nil })
	})
}

func TestServersKeepASyncerFromChangingRowsWithoutRollups(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		const roles = "reader,node,observer,syncer"
		g := newGuard(t, natstest.NewProcess(t, v, twoAccounts(t, roles)).URL(), "free", roles, "$JS.data.API.")
		rows := func() (all string) {
			s, err := g.js.Stream(testkit.Context(t), "KV_test")
			testkit.Must(t, err)
			info, err := s.Info(testkit.Context(t), jetstream.WithSubjectFilter(">"))
			testkit.Must(t, err)
			maps.DeleteFunc(info.State.Subjects, func(subject string, _ uint64) bool { return strings.HasPrefix(subject, "$KV.test._fold.check.") })
			_, err = g.bucket.EntryAt(testkit.Context(t), 1)
			return fmt.Sprint(len(info.State.Subjects), err == nil)
		}
		g.allowRollups(false)
		if changed := g.changes(g.everything); len(changed) != 1 || rows() != "1 true" {
			t.Errorf("it has changed %v, and the rows are %s", changed, rows())
		}
		g.allowRollups(true)
		g.headers()
		testkit.Eventually(t, "a rollup has erased the bucket", func() bool { return rows() == "0 false" })
	})
}

func (p *exporters) allowRollups(allow bool) {
	s, err := p.js.Stream(testkit.Context(p.T), "KV_test")
	testkit.Must(p.T, err)
	c := s.CachedInfo().Config
	c.AllowRollup = allow
	_, err = p.js.UpdateStream(testkit.Context(p.T), c)
	testkit.Must(p.T, err)
}

func TestServersRunTheRolesFromAnotherAccount(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		servers := natstest.NewProcesses(t, v, 3, twoAccounts(t, "reader,syncer,node,observer,restorer")+"\nno_auth_user: admin")
		p, ctx := &exporters{T: t, url: servers.URL(), option: fold.Artifacts(), log: testkit.NewLog(t, "the nodes")}, testkit.Context(t)
		var err error
		p.js, err = jetstream.New(p.connect())
		testkit.Must(t, err)
		p.bucket, err = natskv.Open(ctx, p.js, "test", natskv.BucketConfig{Replicas: 3, MaxBytes: 1 << 20, DiscardOld: true})
		testkit.Must(t, err)
		p.store, err = natsstore.Open(p.js, "test-artifacts", objects.Options{})
		testkit.Must(t, err)
		p.allowRollups(false)
		p.put(0, peerRows-1)
		exporter := p.node(t.TempDir(), fold.Join("trusted", nil))
		testkit.Eventually(t, "the round has ended", func() bool { return p.exports.Load() > 0 })
		p.newest(whole)
		p.put(peerRows-1, peerRows)
		p.evict(exporter)

		nc := p.connect(nats.UserInfo("node", "p"), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
		imported := func(c *fold.Config) { c.Domain = natsperm.DefaultDomain }
		db, err := p.open(nc, t.TempDir(), fold.Join("far", map[string]string{"account": "nodes"}), imported)
		testkit.Must(t, err)
		p.wantRows(db, peerRows, 0)
		if _, err := p.js.KeyValue(ctx, "test-turns"); err != nil {
			t.Errorf("the turns: %v", err)
		}
		p.put(peerRows, peerRows+1)
		testkit.Must(t, db.Sync(ctx))
		p.wantRows(db, peerRows+1, 0)
		testkit.Eventually(t, "both have joined", func() bool { return db.Status().Fleet.Error == "" && exporter.Status().Fleet.Error == "" })

		far, err := jetstream.NewWithDomain(nc, natsperm.DefaultDomain)
		testkit.Must(t, err)
		wait := func(js jetstream.JetStream, want string, where ...fleet.Selector) {
			nodes, err := fleet.Open(ctx, js, "test")
			testkit.Must(t, err)
			rev, err := exporter.Tables.Site.Put(ctx, nodetest.Site(0))
			testkit.Must(t, err)
			if r, err := nodes.Wait(ctx, rev, where...); err != nil || r.String() != want {
				t.Fatalf("got %v and %v, want %s", r, err, want)
			}
		}
		wait(p.js, "2 applied")
		wait(far, "1 applied", fleet.Where("account", "nodes"))
		testkit.Must(t, db.Close())
		wait(p.js, "1 applied")
		testkit.Must(t, exporter.Close())
		p.auditsAPurge(nc, imported)
	})
}

// auditsAPurge checks that a node removes a purged row of a new bucket that evicts nothing.
func (p *exporters) auditsAPurge(nc *nats.Conn, option fold.Option) {
	ctx, dir := testkit.Context(p.T), p.TempDir()
	err := p.js.DeleteKeyValue(ctx, "test")
	testkit.Must(p.T, err)
	p.bucket, err = natskv.Open(ctx, p.js, "test", natskv.BucketConfig{})
	testkit.Must(p.T, err)
	p.put(0, 3)
	p.option = func(c *fold.Config) { c.Repair.AuditEvery = time.Second }
	db, err := p.open(nc, dir, option)
	testkit.Must(p.T, err)
	p.wantRows(db, 3, 0)
	testkit.Must(p.T, db.Close())
	s, err := p.js.Stream(ctx, "KV_test")
	testkit.Must(p.T, err)
	testkit.Must(p.T, s.Purge(ctx, jetstream.WithPurgeSequence(2)))
	db, err = p.open(nc, dir, option)
	testkit.Must(p.T, err)
	testkit.Eventually(p.T, "an audit has removed the row", func() bool {
		n, err := db.Tables.Site.Count(ctx, naturalv1fold.SiteAll())
		return n == 2 && err == nil
	})
}
