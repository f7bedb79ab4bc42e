package following

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// The tests of this file and of unconfirmed_test.go run in virtual time.

func TestMirrorLosesExpiredRows(t *testing.T) {
	for name, c := range map[string]struct {
		limits kvtest.Limits
		ttl    time.Duration
	}{
		"max age":              {rig.ByAge, 0},
		"max age with markers": {kvtest.Limits{MaxAge: time.Minute, MarkerTTL: time.Minute, AllowTTL: true}, 0},
		"TTL":                  {rig.ByTTL, time.Minute},
		"TTL over the max age": {kvtest.Limits{MaxAge: time.Minute, AllowTTL: true}, time.Hour},
	} {
		for _, tables := range []string{"Session", "Session Route"} {
			t.Run(name+"/"+tables, func(t *testing.T) {
				rig.WithExpiring(t, 1, c.limits, func(e *rig.Expiring) {
					n := e.Node(e.TempDir(), tables, runtime.RepairOptions{})
					e.Bucket.Set("other", "no table reads this")
					e.Session(1, "dead", c.ttl)
					e.Session(2, "alive", c.ttl)
					e.Pass(59 * time.Second)
					n.WantUsers("dead alive")
					e.Session(2, "alive", c.ttl)
					e.Pass(11 * time.Second)
					n.WantUsers("alive")
					if want := []string{"put 1", "put 2", "put 2", "aged_out 1"}; !slices.Equal(n.Events, want) {
						e.Errorf("events %q, want %q", n.Events, want)
					}
					snap, err := n.Fold.Snapshot()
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
	rig.WithExpiring(t, 1, kvtest.Limits{MaxMessages: 2}, func(e *rig.Expiring) {
		n := e.Node(e.TempDir(), "Session", runtime.RepairOptions{})
		for id, user := range []string{"a", "b", "c"} {
			e.Session(int64(id), user, 0)
			e.Pass(8 * time.Second)
		}
		n.WantUsers("b c")
	})
}

func TestMirrorIsRightWhenHydratedAgain(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByAge, func(e *rig.Expiring) {
		e.Session(1, "dead", 0)
		e.Session(2, "alive", 0)
		n := e.Node(e.TempDir(), "Session", runtime.RepairOptions{})
		n.Close()
		for range 5 {
			e.Pass(30 * time.Second)
			e.Session(2, "alive", 0)
		}
		n = e.Node(n.Dir, "Session", runtime.RepairOptions{})
		n.WantUsers("alive")
		e.Pass(time.Hour)
		n.WantPending("")
	})
}

func TestMirrorIsNotReadyUntilItHasSwept(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByAge, func(e *rig.Expiring) {
		e.Session(1, "dead", 0)
		n := e.Node(e.TempDir(), "Session", runtime.RepairOptions{})
		n.Close()
		e.Session(2, "gone", 0)
		e.Pass(time.Hour)
		e.Session(3, "alive", 0)
		e.Bucket.Inject(kvtest.Fault{At: kvtest.PointRead, Fail: true})
		if n = e.Node(n.Dir, "Session", runtime.RepairOptions{}); n.Fold.Status().Ready() == nil {
			e.Error("ready after a failed sweep")
		}
		e.Pass(5 * time.Second)
		n.WantUsers("alive")
	})
}

func TestMirrorLosesARowWhoseSuccessorExpiredUnseen(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByTTL, func(e *rig.Expiring) {
		e.Session(0, "fixed", 0)
		e.Session(1, "lasting", 0)
		n := e.Node(e.TempDir(), "Session", runtime.RepairOptions{})
		n.Close()
		e.Session(1, "brief", time.Second)
		e.Pass(time.Minute)
		n = e.Node(n.Dir, "Session", runtime.RepairOptions{})
		e.Pass(time.Second)
		n.WantUsers("fixed")
		n.WantPending("")
	})
}

func TestMirrorReturnsToAnOlderValue(t *testing.T) {
	rig.WithExpiring(t, 5, rig.ByTTL, func(e *rig.Expiring) {
		n := e.Node(e.TempDir(), "Session", runtime.RepairOptions{})
		e.Session(1, "open", 0)
		e.Session(1, "maintenance", 5*time.Second)
		e.Session(2, "only", 5*time.Second)
		e.Pass(4 * time.Second)
		n.WantUsers("maintenance only")
		e.Pass(11 * time.Second)
		n.WantUsers("open")
		e.Pass(time.Hour) // no audit takes it for a rewound log
		n.WantUsers("open")
	})
}

func TestOutageExpiresNothing(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByTTL, func(e *rig.Expiring) {
		n := e.Node(e.TempDir(), "Session", runtime.RepairOptions{})
		e.Session(1, "a", time.Minute)
		e.Pass(time.Second)
		e.Bucket.Inject(kvtest.Fault{At: kvtest.PointInfo, Fail: true, Times: 1 << 20})
		e.Pass(time.Hour)
		n.WantUsers("a")
	})
}

// WatchApplied records no TTLs, like a release that did not read them.
func TestMirrorFindsTheTTLsOfEarlierRows(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByTTL, func(e *rig.Expiring) {
		e.Session(0, "fixed", 0)
		dir := e.TempDir()
		e.Node(dir, "Session", runtime.RepairOptions{}).Close()
		e.Session(1, "a", time.Minute)
		s := rig.OpenStore(e, rig.Backends[0], dir)
		ctx, cancel := context.WithTimeout(e.Context(), time.Second)
		defer cancel()
		_, err := runtime.WatchApplied(ctx, runtime.WatchConfig{Watcher: e.Bucket, Store: s, Logger: rig.Quiet},
			func(*kv.Update) (int, bool) { return 0, false }, func(context.Context, []int) error { return nil })
		testkit.Must(e, errors.Join(err, s.Close()))
		n := e.Node(dir, "Session", runtime.RepairOptions{})
		n.WantUsers("fixed a")
		e.Pass(69 * time.Second)
		n.WantUsers("fixed")
	})
}

func TestAMirrorIsNoSourceForKeptRows(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByAge, func(e *rig.Expiring) {
		mirror := e.Node(e.TempDir(), "Session", runtime.RepairOptions{})
		e.Routes("old")
		e.Pass(2 * time.Minute)
		e.Routes("new")
		mirror.Export("mirror")
		keeper := e.Node(e.TempDir(), "Route", runtime.RepairOptions{Source: e.Source()})
		if err := keeper.Fold.Err(); !errors.Is(err, runtime.ErrRepairRefused) ||
			!strings.Contains(err.Error(), "drops evicted rows") {
			e.Errorf("a restore from a mirror: %v", err)
		}
		mirror.Close()
		e.Node(mirror.Dir, "Session Route", runtime.RepairOptions{}).WantPending("listing")
	})
}
