package fold_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	foldtestv1 "github.com/typedfold/fold/internal/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/foldtest/gen/foldtest/v1/foldtestv1fold"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// The tests of this file run in virtual time.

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

func (e *expiring) check(err error) {
	if e.Helper(); err != nil {
		e.Fatal(err)
	}
}

// pass advances the time, and lets the folds finish what is due.
func (e *expiring) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (e *expiring) session(id int64, user string, ttl time.Duration) {
	value, err := proto.Marshal(&foldtestv1.Session{User: user})
	e.check(err)
	_, err = e.log.Put(e.Context(), ft.SessionKey{Region: "r", ID: id}.String(), value, kv.PutOptions{TTL: ttl})
	e.check(err)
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
		e.check(err)
	}
	if strings.Contains(tables, "Route") {
		n.routes, err = ft.RegisterRoute(b)
		e.check(err)
	}
	n.f, err = b.Start(e.Context())
	e.check(err)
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
	n.e.check(n.f.Close())
}

func (n *expiringNode) export(name string) {
	synctest.Wait()
	_, err := n.f.Export(n.e.Context(), filepath.Join(n.e.artifacts, name))
	n.e.check(err)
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
	if n.e.Helper(); n.f.Status().Owed != want {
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
					e.check(err)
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
		e.check(errors.Join(err, s.Close()))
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

// missWrites starts a node with the routes a, b and c, and stops it. Then a is deleted, c is rewritten, d comes, and all ages out.
func (e *expiring) missWrites(o fold.RepairOptions) (dir string) {
	n := e.node(e.TempDir(), "Route", o)
	e.routes("a", "b", "c")
	n.close()
	e.log.Remove("route.t.a")
	e.routes("d")
	e.pass(2 * time.Minute)
	e.routes("c")
	return n.dir
}

func TestKeptRowsStopUnlessToldToContinue(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		n := e.node(e.missWrites(fold.RepairOptions{}), "Route", fold.RepairOptions{})
		if err := n.f.Err(); !errors.Is(err, fold.ErrCursorExpired) || !strings.Contains(fold.Hint(err), "RepairContinue") {
			e.Fatalf("%v; hint %q", err, fold.Hint(err))
		}
		n.close()
		n = e.node(n.dir, "Route", continues)
		n.wantRoutes("a b c", "a b")
		n.wantPending("listing")
		e.routes("b", "e")
		n.close()
		n = e.node(n.dir, "Route", continues)
		e.pass(time.Hour) // c and e age out, but the fold has missed nothing since
		n.wantRoutes("a b c e", "a")
	})
}

func TestALaterArtifactSettlesUnconfirmedRows(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		o := fold.RepairOptions{Mode: fold.RepairContinue, Source: e.source()}
		healthy := e.node(e.TempDir(), "Route", fold.RepairOptions{})
		n := e.node(e.missWrites(o), "Route", o)
		n.wantRoutes("a b c", "a b")
		e.routes("late")
		n.export("doubtful")
		e.pass(time.Minute)
		n.wantRoutes("a b c late", "a b")
		e.check(os.RemoveAll(filepath.Join(e.artifacts, "doubtful")))
		healthy.export("healthy")
		e.log.Remove("route.t.late") // after the artifact, which must not bring it back
		e.pass(time.Minute)
		n.wantRoutes("b c d", "")
		n.wantPending("")
	})
}

// overwriteUnseen writes a key twice before any watch delivers it.
func (e *expiring) overwriteUnseen(domain string) {
	synctest.Wait()
	e.log.Inject(kvtest.Fault{At: kvtest.PointNext, Times: 2, Delay: time.Second})
	e.routes("wake")
	synctest.Wait()
	e.routes(domain, domain)
}

func TestOrdinaryGapsDoNotHoldUpSettling(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		o := fold.RepairOptions{Mode: fold.RepairContinue, Source: e.source()}
		healthy := e.node(e.TempDir(), "Route", fold.RepairOptions{})
		n := e.node(e.missWrites(o), "Route", o)
		e.overwriteUnseen("hot")
		e.pass(2 * time.Second)
		healthy.export("healthy")
		e.overwriteUnseen("hot")
		e.pass(time.Minute)
		n.wantRoutes("b c d hot wake", "")
		n.wantPending("markers") // a purge in such a gap can't be ruled out
	})
}

func TestAnOrdinaryGapMarksNoRow(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		n := e.node(e.TempDir(), "Route", continues)
		e.routes("old")
		e.pass(2 * time.Minute)
		e.routes("new")
		n.close()
		e.routes("hot", "hot")
		n = e.node(n.dir, "Route", continues)
		e.pass(time.Hour)
		n.wantRoutes("hot new old", "")
	})
}

func TestContinueMarksARowWhoseDeleteExpiredByTTL(t *testing.T) {
	withExpiring(t, 1, byTTL, func(e *expiring) {
		n := e.node(e.TempDir(), "Route", continues)
		e.routes("fixed", "a")
		n.close()
		e.log.RemoveMessage(e.log.Remove("route.t.a"))
		n = e.node(n.dir, "Route", continues)
		e.pass(time.Second)
		n.wantRoutes("a fixed", "a")
	})
}

func TestARestoreCarriesUnconfirmedRows(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		e.node(e.missWrites(continues), "Route", continues).export("doubtful")
		n := e.node(e.TempDir(), "Route", fold.RepairOptions{Mode: fold.RepairContinue, Source: e.source()})
		n.wantRoutes("a b c", "a b")
	})
}

func TestAHealthyArtifactIsPreferred(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		o := fold.RepairOptions{Mode: fold.RepairContinue, Source: e.source()}
		healthy := e.node(e.TempDir(), "Route", fold.RepairOptions{})
		n := e.node(e.missWrites(o), "Route", o)
		n.export("bad")
		e.pass(40 * time.Second)
		healthy.export("good") // at the same cursor
		e.node(e.TempDir(), "Route", fold.RepairOptions{Source: e.source()}).wantRoutes("b c d", "")
		e.pass(40 * time.Second)
		n.wantRoutes("b c d", "")
	})
}

func TestContinueThroughAGapOfAnOpenWatch(t *testing.T) {
	withExpiring(t, 1, kvtest.Limits{Evicts: true}, func(e *expiring) {
		n := e.node(e.TempDir(), "Route", continues)
		e.log.Inject(kvtest.Fault{At: kvtest.PointNext, Do: func(l *kvtest.Log) {
			l.Remove("route.t.a")
			e.routes("b")
			l.EvictTo(3)
		}})
		e.routes("a")
		e.pass(time.Second)
		n.wantRoutes("a b", "a")
		if s := n.f.Status(); len(s.Repairs) > 0 {
			e.Errorf("repairs: %v", s.Repairs)
		}
	})
}

func TestNoDoubtOnACompleteLog(t *testing.T) {
	withExpiring(t, 1, byTTL, func(e *expiring) {
		e.routes("a", "b")
		n := e.node(e.TempDir(), "Route", fold.RepairOptions{Source: e.source()})
		n.wantRoutes("a b", "")
		n.wantPending("")
	})
}

func TestTheFirstNodeStarts(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		e.routes("a", "a")
		n := e.node(e.TempDir(), "Route", fold.RepairOptions{Source: e.source()})
		n.wantRoutes("a", "")
		n.wantPending("listing")
	})
}

func TestAdoptNewLogDoesNotSkipARestore(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		healthy := e.node(e.TempDir(), "Route", fold.RepairOptions{})
		n := e.node(e.TempDir(), "Route", fold.RepairOptions{Source: e.source(), AdoptNewLog: true})
		n.close() // with the log's identity and no cursor
		e.routes("a")
		healthy.export("healthy")
		e.pass(2 * time.Minute)
		e.node(n.dir, "Route", fold.RepairOptions{Source: e.source(), AdoptNewLog: true}).wantRoutes("a", "")
	})
}

func TestAnUnfinishedFirstLoadIsNotResumed(t *testing.T) {
	withExpiring(t, 1, kvtest.Limits{}, func(e *expiring) {
		e.routes("a", "b", "c")
		dir := e.TempDir()
		for applied, resumed := range []bool{false, false, false, true} {
			if applied < 3 { // one more update, then nothing
				e.log.Inject(kvtest.Fault{At: kvtest.PointNext, Limit: 1})
				e.log.Inject(kvtest.Fault{At: kvtest.PointNext, Skip: 1, Delay: -1})
			}
			n := e.node(dir, "Route", fold.RepairOptions{})
			if s := n.f.Status(); s.Resumed != resumed || s.Applied != uint64(min(applied+1, 3)) {
				e.Errorf("started at %d of 3: resumed is %v, now at %d", applied, s.Resumed, s.Applied)
			}
			n.close()
		}
	})
}

func TestAuditsStaySpreadAfterAQuietTime(t *testing.T) {
	withExpiring(t, 1, kvtest.Limits{}, func(e *expiring) {
		e.routes("a", "b")
		var nodes []*expiringNode
		for range 60 {
			nodes = append(nodes, e.node(e.TempDir(), "Route", fold.RepairOptions{}))
		}
		audited := func(since time.Time) (count int) {
			for _, n := range nodes {
				if r := n.f.Status().Audit; r != nil && !r.Began.Before(since) {
					count++
				}
			}
			return count
		}
		for round := range 2 {
			e.pass(time.Hour)
			wrote := time.Now()
			e.routes("b")
			// A tenth is expected. The chance of more than half is below one in a trillion.
			if e.pass(time.Minute); audited(wrote) > 30 {
				e.Errorf("round %d: %d of 60 nodes audited within a minute", round, audited(wrote))
			}
			if e.pass(10 * time.Minute); audited(wrote) != 60 {
				e.Errorf("round %d: %d of 60 nodes audited within AuditEvery", round, audited(wrote))
			}
		}
	})
}
