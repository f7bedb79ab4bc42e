package virtual

import (
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

const (
	// tick is the time between two checks of a fleet. It is not a whole second, so that no check coincides with the end of a TTL.
	tick = time.Second - time.Millisecond
	// patience is how long a connected fold may differ from the bucket.
	patience = 10 * time.Second
)

// member is a node of a fleet: a process with a fold, and WatchAll on the same connection.
type member struct {
	*fleet
	name  string
	store string
	opts  runtime.Options
	keeps bool // it has a table that keeps its rows, too
	slow  bool // it fetches one message at a time, and takes a tenth of a second for each
	line  *line

	conn     *natskv.Conn
	nodeJS   jetstream.JetStream
	f        *runtime.Fold // nil while the process is down
	sessions ft.SessionTable
	routes   ft.RouteTable
	watching bool

	mu      sync.Mutex
	plain   map[string]uint64 // the values that WatchAll has
	removed []string          // the mirrored rows that the hook saw go since the last check

	isCut     bool
	rows      map[string]uint64 // at the last check
	held      map[string]value  // the bucket at the last cut
	connected time.Time         // the first of the checks in a row that found it connected, or zero
	differs   map[string]difference
}

// difference is a row that a check found wrong, and the revision that the bucket had then.
type difference struct {
	since time.Time
	want  uint64
}

func (f *fleet) newMember(name string) *member {
	n := &member{fleet: f, name: name, store: []string{"logstore", "pebble"}[f.r.IntN(2)]}
	f.must(os.MkdirAll(filepath.Join(f.dir, name), 0o700))
	n.line = &line{host: f.host, random: rand.New(rand.NewPCG(f.seed, 1))}
	n.opts = runtime.Options{Logger: slog.New(slog.DiscardHandler), Repair: runtime.RepairOptions{Scratch: f.dir}}
	switch name {
	case "scoped":
		var err error
		n.opts.Scope, err = kv.Prefixes("session.eu.")
		f.must(err)
	case "mixed":
		n.keeps, n.opts.Repair.Mode = true, runtime.RepairContinue
	}
	f.nodes = append(f.nodes, n)
	return n
}

func (n *member) cut() {
	n.isCut, n.held = true, n.bucket
	n.line.cut()
}

func (n *member) restore() {
	n.isCut = false
	n.line.restore()
}

// start starts the process, whether or not it can reach NATS.
func (n *member) start() {
	var err error
	n.conn, err = natskv.Connect(testkit.Within(n.t, bound), natskv.ConnectOptions{
		URL: "nats://127.0.0.1:4222", Background: true,
		Extra: []nats.Option{nats.SetCustomDialer(n.line), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})},
	})
	n.must(err)
	n.nodeJS, err = n.conn.JetStream()
	n.must(err)
	bucket, err := n.bind()
	n.must(err)
	st, err := stores[n.store](filepath.Join(n.dir, n.name))
	n.must(err)
	b := runtime.NewBuilder(bucket, st, n.opts)
	n.sessions, err = ft.RegisterSession(b, ft.WithSessionHooks(ft.SessionHookFuncs{Apply: n.apply}))
	n.must(err)
	if n.keeps {
		n.routes, err = ft.RegisterRoute(b)
		n.must(err)
	}
	n.f, err = b.Start(testkit.Within(n.t, bound))
	n.must(err)
	n.watching, n.connected = false, time.Time{}
	n.watchAll()
}

func (n *member) bind() (kv.Bucket, error) {
	if !n.slow {
		return natskv.LazyBind(n.nodeJS, "test", natskv.BucketConfig{})
	}
	b, err := natskv.LazyBind(n.nodeJS, "test", natskv.BucketConfig{Watch: natskv.WatchConfig{Batch: 1}})
	return slowBucket{b}, err
}

type slowBucket struct{ kv.Bucket }

func (b slowBucket) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	w, err := b.Bucket.Open(ctx, req)
	if err != nil {
		return nil, err
	}
	return slowWatch{w}, nil
}

type slowWatch struct{ kv.Watch }

func (w slowWatch) Next(ctx context.Context, into kv.Delivery, _, maxBytes int) (kv.Delivery, error) {
	time.Sleep(time.Second / 10)
	return w.Watch.Next(ctx, into, 1, maxBytes)
}

func (n *member) apply(_ context.Context, events []ft.SessionEvent) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, e := range events {
		if e.Op != runtime.OpPut {
			n.removed = append(n.removed, e.Key.String())
		}
	}
	return nil
}

// watchAll starts WatchAll once the process is connected. It ends with the connection.
func (n *member) watchAll() {
	if n.watching || !n.conn.Healthy() {
		return
	}
	bucket, err := n.nodeJS.KeyValue(testkit.Within(n.t, bound), "test")
	n.must(err)
	w, err := bucket.WatchAll(n.t.Context())
	n.must(err)
	plain := map[string]uint64{}
	n.plain, n.watching = plain, true
	go func() {
		for e := range w.Updates() {
			n.mu.Lock()
			if e != nil && e.Operation() == jetstream.KeyValuePut {
				plain[e.Key()] = e.Revision()
			} else if e != nil {
				delete(plain, e.Key())
			}
			n.mu.Unlock()
		}
	}()
}

func (n *member) stop() {
	if n.f == nil {
		return
	}
	f := n.f
	n.f, n.plain, n.connected = nil, nil, time.Time{}
	err := f.Close()
	n.must(n.conn.Shutdown(testkit.Within(n.t, bound)))
	n.must(err)
}

func (n *member) connectedFor() time.Duration {
	if n.connected.IsZero() {
		return 0
	}
	return time.Since(n.connected)
}

func (n *member) mirrors(key string) bool {
	return strings.HasPrefix(key, "session.") && n.opts.Scope.Contains(key)
}

func (n *member) kept(key string) bool { return n.keeps && strings.HasPrefix(key, "route.") }

// read returns the revisions of the fold's rows.
func (n *member) read() map[string]uint64 {
	rows := map[string]uint64{}
	prefix := ft.SessionAll()
	if !n.opts.Scope.IsAll() {
		prefix = ft.SessionByRegion("eu")
	}
	for row, err := range n.sessions.List(context.Background(), prefix) {
		n.must(err)
		rows[row.Key.String()] = row.Rev.Seq()
	}
	if n.keeps {
		for row, err := range n.routes.List(context.Background(), ft.RouteAll()) {
			n.must(err)
			rows[row.Key.String()] = row.Rev.Seq()
		}
	}
	return rows
}

func (n *member) wrongf(format string, args ...any) {
	n.t.Helper()
	s := n.f.Status()
	n.notef("%s on %s is %s at revision %d, pending audit %q, watch error %q, error %q", n.name, n.store, s.State, s.Applied, s.Owed, s.WatchError, s.Error)
	n.failf(format, args...)
}

// check runs after each tick.
func (n *member) check() {
	if n.f == nil {
		return
	}
	if s := n.f.Status(); s.State == runtime.StateStopped || s.Unproven && !n.keeps {
		n.wrongf("the fold has stopped, or is an unproven mirror")
	}
	n.watchAll()
	n.mu.Lock()
	removed, plain := n.removed, maps.Clone(n.plain)
	n.removed = nil
	n.mu.Unlock()
	rows := n.read()
	if n.js == nil || n.isCut {
		n.checkNoneWent(rows)
	}
	n.checkNoneEarly(rows, removed)
	n.checkNoneLate(rows, plain)
	n.rows = rows
}

// checkNoneWent checks a node that can't reach NATS. It may only lose a row that the bucket had lost before.
func (n *member) checkNoneWent(rows map[string]uint64) {
	for key, rev := range n.rows {
		if n.held[key].rev == rev {
			n.counts["rows without NATS"]++
			if rows[key] != rev {
				n.wrongf("without NATS, %s went from revision %d to %d", key, rev, rows[key])
			}
		}
	}
}

// checkNoneEarly checks that no mirrored row went, even for a moment, whose key has had a value all the time, and that no
// kept row went without a delete or a TTL.
func (n *member) checkNoneEarly(rows map[string]uint64, removed []string) {
	for key, rev := range n.rows {
		is, there := n.bucket[key]
		went := rows[key] == 0 || slices.Contains(removed, key)
		switch {
		case there && is.rev == rev && rows[key] < rev, went && there && is.since <= rev:
			n.wrongf("%s went from revision %d to %d (removed: %v), and the bucket has %+v", key, rev, rows[key], removed, is)
		case went && n.kept(key) && !n.mayHaveEnded(key, rev):
			n.wrongf("the kept row %s of revision %d went without a delete or a TTL", key, rev)
		case went:
			n.counts["rows that went"]++
		}
	}
}

func (n *member) mayHaveEnded(key string, rev uint64) bool {
	return slices.ContainsFunc(n.history.all, func(w written) bool {
		return w.key == key && w.rev >= rev && (w.delete || w.hasTTL)
	})
}

// checkNoneLate checks that a connected fold soon has each write that WatchAll has, unless that has expired, and that its
// mirrored rows soon equal the bucket. A difference may have begun up to a tick before the check that first found it.
func (n *member) checkNoneLate(rows, plain map[string]uint64) {
	if !n.conn.Healthy() {
		n.connected, n.differs = time.Time{}, nil
		return
	}
	if n.connected.IsZero() {
		n.connected, n.differs = time.Now(), nil
	}
	differs := map[string]difference{}
	for key := range n.history.latest {
		want := n.bucket[key].rev
		plainHas := want != 0 && plain[key] == want && (n.mirrors(key) || n.kept(key))
		if plainHas {
			n.counts["rows that WatchAll has"]++
		}
		if !(plainHas && rows[key] < want || n.mirrors(key) && rows[key] != want) {
			continue
		}
		d, old := n.differs[key]
		if !old || rows[key] != n.rows[key] && rows[key] >= d.want { // it got there, and the bucket has changed again
			d = difference{time.Now(), want}
		}
		differs[key] = d
		late := time.Since(d.since) + tick
		n.counts["longest difference, ms"] = max(n.counts["longest difference, ms"], int(late.Milliseconds()))
		if late > patience {
			n.wrongf("for %v, %s has been at revision %d; the bucket has %d, and WatchAll %d", late, key, rows[key], want, plain[key])
		}
	}
	n.differs = differs
}

// checkEnd compares the node with a listing. A kept row whose delete the fold has missed must be unconfirmed.
func (n *member) checkEnd(listed map[string]uint64) {
	if s := n.f.Status(); s.State != runtime.StateLive {
		n.wrongf("the fold is not live at the end")
	}
	unconfirmed := map[string]bool{}
	for key, err := range n.f.Unconfirmed(testkit.Within(n.t, bound)) {
		n.must(err)
		unconfirmed[key] = true
		n.counts["unconfirmed"]++
	}
	for key, last := range n.history.latest {
		row := n.rows[key]
		switch w, _ := n.history.at(last); {
		case n.mirrors(key) && row != listed[key], n.kept(key) && row < listed[key]:
			n.wrongf("at the end %s is at revision %d, and the bucket lists %d", key, row, listed[key])
		case row == last && listed[key] == 0 && w.hasTTL:
			n.wrongf("%s is served after the TTL of revision %d has ended", key, row)
		case n.kept(key) && row != 0 && listed[key] == 0 && w.delete && !unconfirmed[key]:
			n.wrongf("%s was deleted at revision %d, and its row of revision %d is not marked", key, last, row)
		}
	}
}
