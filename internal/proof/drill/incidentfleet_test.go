//go:build unix

package drill

import (
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// This file has the servers and the nodes of an incident.

// incident is a hub, perhaps a site, their nodes, and the model of all changes.
type incident struct {
	*site
	model
	kind    incidentKind
	limit   bucketLimit
	hub     *region
	regions []*region
	members []*member

	// isCommon is true if the nodes have default options, and call Mutate and Create throughout.
	isCommon bool

	backup *streamBackup
	// isBackupEmpty is true if the max age has evicted all messages of the restored backup. Nothing then shows that the
	// bucket was not re-created.
	isBackupEmpty bool
	// stopWriter stops the busy writer, if it runs.
	stopWriter func()
	// refusals has the output of each of the manual's commands that has failed.
	refusals []string
}

// region is a server with the bucket or its mirror.
type region struct {
	srv      *natstest.Server
	storeDir string
	js       jetstream.JetStream
	shell    *node
	// hasPermit is true if the operator has written the region's permit since the incident.
	hasPermit bool
}

// member is a node of the fleet.
type member struct {
	memberModel
	name, dir string
	region    *region
	// scope is a prefix, which is "" for the whole bucket.
	scope string

	db     *fold.DB[routesv1fold.EdgeTables] // nil while it is down or waits
	nc     *nats.Conn
	dialer *natstest.Dialer
	isCut  bool
	// opening is nil unless the node is inside fold.Open, or the test has yet to take the result.
	opening *opening
	// stopProbe is nil unless the node is probed.
	stopProbe func()
}

func (m *member) covers(key string) bool { return strings.HasPrefix(key, m.scope) }

func newIncident(t *testing.T, kind incidentKind) *incident {
	return newLimitedIncident(t, kind, noLimit)
}

func newLimitedIncident(t *testing.T, kind incidentKind, limit bucketLimit) *incident {
	testkit.Must(t, installFold())
	in := &incident{site: &site{T: t, shared: t.TempDir()}, kind: kind, limit: limit, stopWriter: func() {}}
	in.history = map[string][]change{}
	in.certain = map[string]change{}

	in.hub = in.addRegion("hub", func(o *server.Options) {
		o.LeafNode.Host = "127.0.0.1"
		o.LeafNode.Port = -1
	})
	in.srv, in.js = in.hub.srv, in.hub.js
	in.create()
	return in
}

func (in *incident) addRegion(name string, tune func(*server.Options)) *region {
	dir := in.TempDir()
	srv := natstest.New(in.T, natstest.Options{StoreDir: dir, Domain: name, Tune: func(o *server.Options) {
		o.ServerName = name
		tune(o)
	}})
	nc := testkit.Value(srv.Connect(nats.MaxReconnects(-1), nats.ReconnectWait(100*time.Millisecond)))
	in.Cleanup(nc.Close)

	r := &region{srv: srv, storeDir: dir, js: testkit.Value(jetstream.New(nc)), shell: in.host(srv)}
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

func (in *incident) add(name string, r *region, scope string) *member {
	m := &member{name: name, dir: in.TempDir(), region: r, scope: scope}
	m.has = map[string]change{}
	m.lost = map[string]change{}
	in.members = append(in.members, m)
	in.Cleanup(func() { in.stop(m) })
	return m
}

func ignoreError(*nats.Conn, *nats.Subscription, error) {}

// stop shuts a node down. One that is cut off can't leave the roster, so the fleet sees that as a crash.
func (in *incident) stop(m *member) {
	if m.opening != nil {
		m.opening.cancel()
		_ = in.endOpening(m) // it fails unless it had finished
	}
	if db := m.db; db != nil {
		if m.stopProbe != nil {
			m.stopProbe()
		}
		m.db = nil
		defer m.nc.Close()
		testkit.Must(in, db.Close())
	}
}

// cut takes NATS away from a node, which goes on running.
func (in *incident) cut(m *member) {
	m.dialer.Isolate()
	m.isCut = true
}

// reconnect ends all cuts.
func (in *incident) reconnect() {
	cut := where(in.running(), func(m *member) bool { return m.isCut })
	for _, m := range cut {
		m.dialer.Refuse(false)
	}
	for _, m := range cut {
		in.await(m.name+" has reconnected", 0, m.nc.IsConnected)
		m.isCut = false
	}
}

func where(members []*member, matches func(*member) bool) []*member {
	return slices.DeleteFunc(slices.Clone(members), func(m *member) bool { return !matches(m) })
}

func (in *incident) running() []*member {
	return where(in.members, func(m *member) bool { return m.db != nil })
}

func (in *incident) down() []*member {
	return where(in.members, func(m *member) bool { return m.db == nil && m.opening == nil })
}

// waiting returns the new nodes that wait for the recovery. They count as neither running nor down.
func (in *incident) waiting() []*member {
	return where(in.members, func(m *member) bool { return m.opening != nil })
}

func (in *incident) connected() []*member {
	return where(in.running(), func(m *member) bool { return !m.isCut })
}

// catchUp waits until the connected nodes have applied all changes, which also settles their revisions.
func (in *incident) catchUp() {
	in.Helper()
	head := in.head()
	for _, m := range in.connected() {
		testkit.Must(in, m.db.WaitApplied(in.ctx(), kv.Revision(head)))
		if !in.isLost {
			in.noteApplied(m)
		}
	}
}

// awaitApplied is catchUp for a fleet in which nobody waits for a revision. A node's settled revision then stays far
// behind its cursor, as long as it is busy.
func (in *incident) awaitApplied() {
	in.Helper()
	for _, m := range in.connected() {
		in.awaitRows(m)
		in.noteApplied(m)
	}
}

// isWell reports whether a node has caught up, has no doubt about its rows, and has counted what it has lost.
func isWell(s runtime.Status) bool { return hasCaughtUp(s) && (s.Owed == "" || s.RoutineAudit) }

// hasCaughtUp is isWell for a node that may have a pending audit.
func hasCaughtUp(s runtime.Status) bool {
	isCounting := s.SafetyCopy != nil && s.SafetyCopy.Pending
	return s.Ready() == nil && !s.Resumable && s.Applied >= s.Head && s.Unconfirmed == 0 && !isCounting
}

// hasRecovered reports whether a node is done with the incident. One that loads a new bucket beside a busy writer may
// keep a pending audit, as any new node does.
func (in *incident) hasRecovered(s runtime.Status) bool {
	return isWell(s) || in.kind != evicted && hasCaughtUp(s)
}

// awaitOutcome stops the busy writer, and waits until each running node has recovered, or waits for the operator.
func (in *incident) awaitOutcome() {
	in.Helper()
	in.stopWriter()

	// A node that has yet to notice the loss looks well too, but it lacks these writes.
	for _, tenant := range tenants {
		if len(in.history[keyOf(tenant, hotDomain)]) > 0 {
			in.write(tenant, hotDomain)
		}
	}

	for _, m := range in.running() {
		in.awaitNode(m, "has recovered or says why not", func(s runtime.Status) bool {
			if in.kind == evicted {
				return isWell(s) && in.hasHotRows(m) || s.Unconfirmed > 0 && !in.hasWellPeer(m)
			}
			if !s.Resumable {
				isCounting := s.SafetyCopy != nil && s.SafetyCopy.Pending
				return s.Ready() == nil && !s.CatchingUp && !isCounting && in.hasHotRows(m)
			}

			ignoresPermit := slices.ContainsFunc(s.Side, func(f runtime.SideFailure) bool { return f.Part == "permit" })
			return ignoresPermit || !m.region.hasPermit
		})
	}
}

// hasWellPeer reports whether a node's doubt will end by the artifact of another.
func (in *incident) hasWellPeer(m *member) bool {
	return slices.ContainsFunc(in.running(), func(p *member) bool {
		return p.region == m.region && p.covers(m.scope) && isWell(p.db.Status())
	})
}

// awaitNode waits for a status of a node, and prints the last one if it does not come.
func (in *incident) awaitNode(m *member, what string, done func(runtime.Status) bool) {
	in.Helper()
	var last runtime.Status
	err := testkit.Poll(testkit.Context(in), func() bool {
		last = m.db.Status()
		return done(last)
	})
	if err != nil {
		in.Fatalf("got the status %s, want that %s %s", testkit.Value(json.Marshal(last)), m.name, what)
	}
}
