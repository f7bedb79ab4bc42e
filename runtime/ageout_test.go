package fold_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// The tests of this file and of continue_test.go run in virtual time.

// expiring is a simulated bucket whose keys expire, and a directory for the artifacts of its folds.
type expiring struct {
	*testing.T
	log       *kvtest.Log
	artifacts string
}

func withExpiring(t *testing.T, history int, limits kvtest.Limits, test func(*expiring)) {
	synctest.Test(t, func(t *testing.T) {
		test(&expiring{t, kvtest.NewLog(kvtest.Options{Bucket: "test", History: history, Limits: limits}), t.TempDir()})
	})
}

// pass advances the time, and lets the folds finish what is due.
func (e *expiring) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (e *expiring) session(id int64, user string, ttl time.Duration) {
	value, err := proto.Marshal(&foldtestv1.Session{User: user})
	testkit.Must(e, err)
	_, err = e.log.Put(e.Context(), ft.SessionKey{Region: "r", ID: id}.String(), value, kv.PutOptions{TTL: ttl})
	testkit.Must(e, err)
}

func (e *expiring) routes(domains ...string) {
	for _, d := range domains {
		setRoute(e, e.log, route("t", d, "n"))
	}
}

func (e *expiring) source() *artifact.LocalSource {
	return &artifact.LocalSource{Dir: e.artifacts, Scratch: e.TempDir(), Artifact: artifact.Options{Kinds: []store.Kind{logstore.Kind()}}}
}

// expiringNode is a fold of the table Session, which drops rows, of Route, which keeps them, or of both.
type expiringNode struct {
	e        *expiring
	dir      string
	f        *fold.Fold
	sessions ft.SessionTable
	routes   ft.RouteTable

	mu     sync.Mutex
	events []string // of Session
}

func (e *expiring) node(dir, tables string, o fold.RepairOptions) *expiringNode {
	n := &expiringNode{e: e, dir: dir}
	b := fold.NewBuilder(e.log, openStore(e, backends[0], dir), fold.Options{Logger: quiet, Repair: o})
	var err error
	if strings.Contains(tables, "Session") {
		n.sessions, err = ft.RegisterSession(b, ft.WithSessionHooks(ft.SessionHookFuncs{Apply: n.record}))
		testkit.Must(e, err)
	}
	if strings.Contains(tables, "Route") {
		n.routes, err = ft.RegisterRoute(b)
		testkit.Must(e, err)
	}
	n.f, err = b.Start(e.Context())
	testkit.Must(e, err)
	e.Cleanup(func() { _ = n.f.Close() })
	synctest.Wait()
	return n
}

func (n *expiringNode) record(_ context.Context, events []ft.SessionEvent) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, ev := range events {
		n.events = append(n.events, fmt.Sprint(ev.Op, " ", ev.Key.ID))
	}
	return nil
}

func (n *expiringNode) close() {
	synctest.Wait()
	testkit.Must(n.e, n.f.Close())
}

func (n *expiringNode) export(name string) {
	synctest.Wait()
	_, err := n.f.Export(n.e.Context(), filepath.Join(n.e.artifacts, name))
	testkit.Must(n.e, err)
}

func (n *expiringNode) wantUsers(want string) {
	n.e.Helper()
	var users []string
	for _, row := range collect(n.e, n.sessions.List(n.e.Context(), ft.SessionAll())) {
		users = append(users, row.Value.GetUser())
	}
	if s := n.f.Status(); strings.Join(users, " ") != want || s.Ready() != nil {
		n.e.Fatalf("sessions of %v, want %q; ready: %v", users, want, s.Ready())
	}
}

func (n *expiringNode) wantRoutes(want, unconfirmed string) {
	n.e.Helper()
	var domains []string
	for _, row := range collect(n.e, n.routes.List(n.e.Context(), ft.RouteAll())) {
		domains = append(domains, row.Key.Domain)
	}
	keys := collect(n.e, n.f.Unconfirmed(n.e.Context()))
	s, marked := n.f.Status(), strings.ReplaceAll(strings.Join(keys, " "), "route.t.", "")
	if strings.Join(domains, " ") != want || marked != unconfirmed || s.Unconfirmed != uint64(len(keys)) || s.Ready() != nil {
		n.e.Fatalf("routes %v, of which %q (%d) are unconfirmed; want %q and %q; ready: %v", domains, marked, s.Unconfirmed, want, unconfirmed, s.Ready())
	}
}

func (n *expiringNode) wantPending(want string) {
	n.e.Helper()
	if n.f.Status().Owed != want {
		n.e.Fatalf("pending audit %q, want %q", n.f.Status().Owed, want)
	}
}

var (
	byAge     = kvtest.Limits{MaxAge: time.Minute}
	byTTL     = kvtest.Limits{AllowTTL: true}
	continues = fold.RepairOptions{Mode: fold.RepairContinue}
)

func TestMirrorLosesExpiredRows(t *testing.T) {
	for name, c := range map[string]struct {
		limits kvtest.Limits
		ttl    time.Duration
	}{
		"max age":              {byAge, 0},
		"max age with markers": {kvtest.Limits{MaxAge: time.Minute, MarkerTTL: time.Minute, AllowTTL: true}, 0},
		"TTL":                  {byTTL, time.Minute},
		"TTL over the max age": {kvtest.Limits{MaxAge: time.Minute, AllowTTL: true}, time.Hour},
	} {
		for _, tables := range []string{"Session", "Session Route"} {
			t.Run(name+"/"+tables, func(t *testing.T) {
				withExpiring(t, 1, c.limits, func(e *expiring) {
					n := e.node(e.TempDir(), tables, fold.RepairOptions{})
					e.log.Set("other", "no table reads this")
					e.session(1, "dead", c.ttl)
					e.session(2, "alive", c.ttl)
					e.pass(59 * time.Second)
					n.wantUsers("dead alive")
					e.session(2, "alive", c.ttl)
					e.pass(11 * time.Second)
					n.wantUsers("alive")
					if want := []string{"put 1", "put 2", "put 2", "aged_out 1"}; !slices.Equal(n.events, want) {
						e.Errorf("events %q, want %q", n.events, want)
					}
					snap, err := n.f.Snapshot()
					testkit.Must(e, err)
					defer snap.Close()
					if _, ok, err := store.RowHeader(snap.Raw(), "other"); !ok {
						e.Errorf("the key of no table is gone: %v", err)
					}
				})
			})
		}
	}
}

func TestMirrorLosesRowsToASizeLimit(t *testing.T) {
	withExpiring(t, 1, kvtest.Limits{MaxMessages: 2}, func(e *expiring) {
		n := e.node(e.TempDir(), "Session", fold.RepairOptions{})
		for id, user := range []string{"a", "b", "c"} {
			e.session(int64(id), user, 0)
			e.pass(8 * time.Second)
		}
		n.wantUsers("b c")
	})
}

func TestMirrorIsRightWhenHydratedAgain(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		e.session(1, "dead", 0)
		e.session(2, "alive", 0)
		n := e.node(e.TempDir(), "Session", fold.RepairOptions{})
		n.close()
		for range 5 {
			e.pass(30 * time.Second)
			e.session(2, "alive", 0)
		}
		n = e.node(n.dir, "Session", fold.RepairOptions{})
		n.wantUsers("alive")
		e.pass(time.Hour)
		n.wantPending("")
	})
}

func TestMirrorIsNotReadyUntilItHasSwept(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		e.session(1, "dead", 0)
		n := e.node(e.TempDir(), "Session", fold.RepairOptions{})
		n.close()
		e.session(2, "gone", 0)
		e.pass(time.Hour)
		e.session(3, "alive", 0)
		e.log.Inject(kvtest.Fault{At: kvtest.PointRead, Fail: true})
		if n = e.node(n.dir, "Session", fold.RepairOptions{}); n.f.Status().Ready() == nil {
			e.Error("ready after a failed sweep")
		}
		e.pass(5 * time.Second)
		n.wantUsers("alive")
	})
}

func TestMirrorLosesARowWhoseSuccessorExpiredUnseen(t *testing.T) {
	withExpiring(t, 1, byTTL, func(e *expiring) {
		e.session(0, "fixed", 0)
		e.session(1, "lasting", 0)
		n := e.node(e.TempDir(), "Session", fold.RepairOptions{})
		n.close()
		e.session(1, "brief", time.Second)
		e.pass(time.Minute)
		n = e.node(n.dir, "Session", fold.RepairOptions{})
		e.pass(time.Second)
		n.wantUsers("fixed")
		n.wantPending("")
	})
}

func TestMirrorReturnsToAnOlderValue(t *testing.T) {
	withExpiring(t, 5, byTTL, func(e *expiring) {
		n := e.node(e.TempDir(), "Session", fold.RepairOptions{})
		e.session(1, "open", 0)
		e.session(1, "maintenance", 5*time.Second)
		e.session(2, "only", 5*time.Second)
		e.pass(4 * time.Second)
		n.wantUsers("maintenance only")
		e.pass(11 * time.Second)
		n.wantUsers("open")
		e.pass(time.Hour) // no audit takes it for a rewound log
		n.wantUsers("open")
	})
}

func TestOutageExpiresNothing(t *testing.T) {
	withExpiring(t, 1, byTTL, func(e *expiring) {
		n := e.node(e.TempDir(), "Session", fold.RepairOptions{})
		e.session(1, "a", time.Minute)
		e.pass(time.Second)
		e.log.Inject(kvtest.Fault{At: kvtest.PointInfo, Fail: true, Times: 1 << 20})
		e.pass(time.Hour)
		n.wantUsers("a")
	})
}

// WatchApplied records no TTLs, like a release that did not read them.
func TestMirrorFindsTheTTLsOfEarlierRows(t *testing.T) {
	withExpiring(t, 1, byTTL, func(e *expiring) {
		e.session(0, "fixed", 0)
		dir := e.TempDir()
		e.node(dir, "Session", fold.RepairOptions{}).close()
		e.session(1, "a", time.Minute)
		s := openStore(e, backends[0], dir)
		ctx, cancel := context.WithTimeout(e.Context(), time.Second)
		defer cancel()
		_, err := fold.WatchApplied(ctx, fold.WatchConfig{Watcher: e.log, Store: s, Logger: quiet},
			func(*kv.Update) (int, bool) { return 0, false }, func(context.Context, []int) error { return nil })
		testkit.Must(e, errors.Join(err, s.Close()))
		n := e.node(dir, "Session", fold.RepairOptions{})
		n.wantUsers("fixed a")
		e.pass(69 * time.Second)
		n.wantUsers("fixed")
	})
}

func TestAMirrorIsNoSourceForKeptRows(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		mirror := e.node(e.TempDir(), "Session", fold.RepairOptions{})
		e.routes("old")
		e.pass(2 * time.Minute)
		e.routes("new")
		mirror.export("mirror")
		if err := e.node(e.TempDir(), "Route", fold.RepairOptions{Source: e.source()}).f.Err(); !errors.Is(err, fold.ErrRepairRefused) || !strings.Contains(err.Error(), "drops the rows") {
			e.Errorf("a restore from a mirror: %v", err)
		}
		mirror.close()
		e.node(mirror.dir, "Session Route", fold.RepairOptions{}).wantPending("listing")
	})
}
