//go:build unix

package drill

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
)

// This file has the fleet of an incident, and what happens to it. incident_test.go has the operator and the checks.

type incidentKind string

const (
	recreated incidentKind = "re-created"
	restored  incidentKind = "restored"
	evicted   incidentKind = "evicted"
)

// incident is a hub, perhaps a site, their nodes, and the record of all changes.
type incident struct {
	*site
	kind    incidentKind
	hub     *region
	regions []*region
	members []*member

	// history has the acknowledged changes of each key. They are numbered from 1 to changes.
	history map[string][]change
	changes int
	// lostAt is the number of changes before the incident.
	lostAt int
	backup *streamBackup
	// refusals has the output of each command that has failed.
	refusals []string
}

// change is a write, or a delete if the origin is "".
type change struct {
	number int
	origin string
}

// region is a server with the bucket or its mirror.
type region struct {
	srv   *natstest.Server
	js    jetstream.JetStream
	shell *node
	// permitter is the node on which the operator has written the region's permit, or nil.
	permitter *member
}

// member is a node of the fleet.
type member struct {
	name, dir string
	region    *region
	// scope is a prefix, which is "" for the whole bucket.
	scope string
	// had is the number of changes that the node had applied before the incident.
	had int
	db  *fold.DB[routesv1fold.EdgeTables] // nil while it is down
}

func (m *member) covers(key string) bool { return strings.HasPrefix(key, m.scope) }

func newIncident(t *testing.T, kind incidentKind) *incident {
	testkit.Must(t, installFold())
	in := &incident{site: &site{T: t, shared: t.TempDir()}, kind: kind, history: map[string][]change{}}
	in.hub = in.addRegion("hub", func(o *server.Options) {
		o.LeafNode.Host = "127.0.0.1"
		o.LeafNode.Port = -1
	})
	in.srv, in.js = in.hub.srv, in.hub.js
	in.create()
	return in
}

func (in *incident) addRegion(name string, tune func(*server.Options)) *region {
	srv := natstest.New(in.T, natstest.Options{Domain: name, Tune: func(o *server.Options) {
		o.ServerName = name
		tune(o)
	}})
	nc := testkit.Value(srv.Connect())
	in.Cleanup(nc.Close)

	r := &region{srv: srv, js: testkit.Value(jetstream.New(nc)), shell: in.host(srv)}
	in.regions = append(in.regions, r)
	return r
}

// addSite starts a leaf node with a mirror of the bucket.
func (in *incident) addSite() *region {
	port := testkit.Value(natstest.Raw(in.srv).Varz(nil)).LeafNode.Port
	remote := &url.URL{Scheme: "nats", Host: fmt.Sprint("127.0.0.1:", port)}
	r := in.addRegion("site", func(o *server.Options) {
		o.LeafNode.Remotes = []*server.RemoteLeafOpts{{URLs: []*url.URL{remote}}}
	})

	testkit.Retry(in, func() error {
		_, err := r.js.Conn().Request("$JS.hub.API.INFO", nil, time.Second)
		return err
	})
	r.shell.sh("fold bucket create edge --mirror-domain hub")
	return r
}

// evictingBytes holds all changes of an incident, so that only the flood evicts any.
const evictingBytes = 32 << 10

func (in *incident) create() {
	var config natskv.BucketConfig
	if in.kind == evicted {
		config = natskv.BucketConfig{MaxBytes: evictingBytes, DiscardOld: true}
	}
	in.bucket = testkit.Value(natskv.Open(in.ctx(), in.js, "edge", config))
}

func (in *incident) add(name string, r *region, scope string) *member {
	m := &member{name: name, dir: in.TempDir(), region: r, scope: scope}
	in.members = append(in.members, m)
	in.Cleanup(func() { in.stop(m) })
	return m
}

// start opens those of the nodes that are down, all at once.
func (in *incident) start(members ...*member) {
	var starts sync.WaitGroup
	for _, m := range members {
		if m.db != nil {
			continue
		}

		opts := []fold.Option{
			fold.Join(m.name, nil), fold.Logger(testkit.Logger(in, m.name)),
			func(c *fold.Config) { c.Store.BallastBytes = -1 },
		}
		if m.scope != "" {
			opts = append(opts, fold.Scope(m.scope))
		}
		if in.kind == evicted {
			opts = append(opts, fold.Artifacts(), fold.KeptRowsExist())
		}

		ctx := in.ctx()
		nc := testkit.Value(fold.Connect(ctx, m.region.srv.URL(), nats.ErrorHandler(ignoreError)))
		starts.Go(func() {
			var err error
			if m.db, err = fold.Open(ctx, nc, m.dir, routesv1fold.Edge, opts...); err != nil {
				in.Errorf("start %s: %v", m.name, err)
				nc.Close()
				return
			}
			in.Cleanup(func() {
				in.stop(m)
				nc.Close()
			})
		})
	}

	starts.Wait()
	if in.Failed() {
		in.FailNow()
	}
}

func ignoreError(*nats.Conn, *nats.Subscription, error) {}

func (in *incident) stop(m *member) {
	if db := m.db; db != nil {
		m.db = nil
		testkit.Must(in, db.Close())
	}
}

func (in *incident) running() (all []*member) {
	for _, m := range in.members {
		if m.db != nil {
			all = append(all, m)
		}
	}
	return all
}

// catchUp waits until the running nodes have applied all changes.
func (in *incident) catchUp() {
	in.Helper()
	head := in.head()
	for _, m := range in.running() {
		testkit.Must(in, m.db.WaitApplied(in.ctx(), kv.Revision(head)))
		if in.lostAt == 0 {
			m.had = in.changes
		}
	}
}

var originPattern = regexp.MustCompile(`origin-\d+:80`)

func (in *incident) write(tenant, domain string) {
	origin := fmt.Sprintf("origin-%d:80", in.changes+1)
	route := &routesv1.Route{Tenant: tenant, Domain: domain, Origin: origin}
	testkit.Value(routesv1fold.NewRouteWriter(in.bucket).Put(in.ctx(), route))
	in.acknowledge(tenant, domain, origin)
}

func (in *incident) delete(tenant, domain string) {
	key := routesv1fold.RouteKey{Tenant: tenant, Domain: domain}
	testkit.Must(in, routesv1fold.NewRouteWriter(in.bucket).Delete(in.ctx(), key))
	in.acknowledge(tenant, domain, "")
}

func (in *incident) acknowledge(tenant, domain, origin string) {
	in.changes++
	key := routesv1fold.RouteKey{Tenant: tenant, Domain: domain}.String()
	in.history[key] = append(in.history[key], change{in.changes, origin})
	in.Logf("change %d: %s = %q", in.changes, key, origin)
}

// origins returns the origin of each row of a store.
func (in *incident) origins(g store.Getter) map[string]string {
	all := map[string]string{}
	testkit.Must(in, store.EachRow(in.ctx(), g, kv.AllKeys(), func(key string, r store.Record) (bool, error) {
		all[strings.Clone(key)] = string(originPattern.Find(r.Value))
		return true, nil
	}))
	return all
}

func (in *incident) served(m *member) map[string]string {
	snap := testkit.Value(m.db.Snapshot())
	defer func() { testkit.Must(in, snap.Close()) }()
	return in.origins(snap.Raw())
}

// happen causes the incident.
func (in *incident) happen() {
	in.lostAt = in.changes
	switch in.kind {
	case recreated:
		testkit.Must(in, in.js.DeleteKeyValue(in.ctx(), "edge"))
		in.create()
	case restored:
		testkit.Must(in, in.js.DeleteKeyValue(in.ctx(), "edge"))
		in.restoreBackup()
	case evicted:
		for _, m := range in.members {
			in.stop(m)
		}
		in.flood()
	}
}

// flood evicts all changes, and some writes that no node has seen.
func (in *incident) flood() {
	const size = 1 << 10
	for i := range 2 * evictingBytes / size {
		route := &routesv1.Route{Tenant: "flood", Domain: fmt.Sprint("d", i), Origin: strings.Repeat("x", size)}
		testkit.Value(routesv1fold.NewRouteWriter(in.bucket).Put(in.ctx(), route))
	}
	for _, r := range in.regions {
		in.awaitCopied(r)
	}
}

// awaitCopied waits until a region's stream ends where the hub's does.
func (in *incident) awaitCopied(r *region) {
	head := in.head()
	in.await("the mirror has caught up", 0, func() bool {
		stream, err := r.js.Stream(in.Context(), "KV_edge")
		return err == nil && stream.CachedInfo().State.LastSeq == head
	})
}

// streamBackup is what nats stream backup saves.
type streamBackup struct {
	Config json.RawMessage `json:"config"`
	State  json.RawMessage `json:"state"`
	data   bytes.Buffer
}

// ask sends a request to JetStream, and decodes the response.
func (in *incident) ask(subject string, request []byte, response any) {
	in.Helper()
	reply := testkit.Value(in.js.Conn().RequestWithContext(in.ctx(), subject, request))
	if bytes.Contains(reply.Data, []byte(`"error"`)) {
		in.Fatalf("%s: got %s, want no error", subject, reply.Data)
	}
	if response != nil {
		testkit.Must(in, json.Unmarshal(reply.Data, response))
	}
}

func (in *incident) backUp() {
	chunks := testkit.Value(in.js.Conn().SubscribeSync(nats.NewInbox()))
	defer func() { testkit.Must(in, chunks.Unsubscribe()) }()

	in.backup = new(streamBackup)
	request := fmt.Appendf(nil, `{"deliver_subject":%q,"no_consumers":true}`, chunks.Subject)
	in.ask("$JS.API.STREAM.SNAPSHOT.KV_edge", request, in.backup)
	for {
		chunk := testkit.Value(chunks.NextMsgWithContext(in.ctx()))
		if len(chunk.Data) == 0 {
			return
		}

		in.backup.data.Write(chunk.Data)
		if chunk.Reply != "" {
			testkit.Must(in, chunk.Respond(nil))
		}
	}
}

func (in *incident) restoreBackup() {
	var begun struct {
		Subject string `json:"deliver_subject"`
	}
	in.ask("$JS.API.STREAM.RESTORE.KV_edge", testkit.Value(json.Marshal(in.backup)), &begun)
	in.ask(begun.Subject, in.backup.data.Bytes(), nil)
	in.ask(begun.Subject, nil, nil)
}
