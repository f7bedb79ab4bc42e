package dst

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// These schedules run fold.Open on Pebble, with its defaults. Open takes no store, so the faults are in the file system.

// openedNode is one run of a node, with the state that its hooks have built.
type openedNode struct {
	log    *kvtest.Log
	db     *fold.DB[ft.TestTables]
	mu     sync.Mutex
	hooked map[string]uint64
}

func tryOpenNode(ctx context.Context, log *kvtest.Log, fs vfs.FS, options ...fold.Option) (n *openedNode, err error) {
	n = &openedNode{log: log}
	options = append(options, foldtest.Disk(), fold.Logger(quiet), fold.Hooks(ft.RouteDesc, n.load, n.apply), func(c *fold.Config) {
		c.Store.FS = fs
		c.Buckets = func(string, fold.BucketConfig, bool) (kv.Bucket, error) { return log, nil }
	})
	n.db, err = fold.Open(ctx, nil, "/node", ft.Test, options...)
	return n, err
}

func openNode(t *testing.T, log *kvtest.Log, fs vfs.FS) *openedNode {
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	n, err := tryOpenNode(ctx, log, fs)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func revisionsOf(rows ft.RouteRows) (map[string]uint64, error) {
	all := map[string]uint64{}
	for row, err := range rows {
		if err != nil {
			return nil, err
		}
		all[row.Key.String()] = row.Rev.Seq()
	}
	return all, nil
}

func (n *openedNode) load(_ context.Context, rows ft.RouteRows) (err error) {
	n.hooked, err = revisionsOf(rows)
	return err
}

func (n *openedNode) apply(_ context.Context, events []ft.RouteEvent) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, e := range events {
		if e.Op == fold.OpPut {
			n.hooked[e.Key.String()] = e.Rev.Seq()
		} else {
			delete(n.hooked, e.Key.String())
		}
	}
	return nil
}

// differs returns nil if the node is ready, and both its table and its hooks hold what the log does.
func (n *openedNode) differs(ctx context.Context) error {
	want := map[string]uint64{}
	for key, e := range n.log.Truth(kv.Scope{}, n.log.Bounds().Last) {
		want[key] = e.Version.Seq()
	}
	rows, err := revisionsOf(n.db.Tables.Route.List(ctx, ft.RouteAll()))
	n.mu.Lock()
	defer n.mu.Unlock()
	if err != nil || !maps.Equal(rows, want) || !maps.Equal(n.hooked, want) {
		return fmt.Errorf("the table has %v (%v), the hooks %v, the log %v", rows, err, n.hooked, want)
	}
	return n.db.Status().Ready()
}

// convergeAndClose waits until the node no longer differs from the log.
func (n *openedNode) convergeAndClose(t *testing.T) {
	for looks := 0; looks < mostLooks && n.differs(t.Context()) != nil; looks++ {
		time.Sleep(lookEvery)
	}
	if err := n.differs(t.Context()); err != nil {
		t.Error(err)
	}
	if err := n.db.Close(); err != nil {
		t.Error(err)
	}
}

func putRoutes(ctx context.Context, log *kvtest.Log, domains ...string) error {
	for _, domain := range domains {
		if _, err := ft.NewRouteWriter(log).Put(ctx, &pb.Route{Tenant: "t", Domain: domain}); err != nil {
			return err
		}
	}
	return nil
}

// playOpen has a node load a bucket, follow it, and come back after its cursor has expired and a delete has left no marker.
func playOpen(t *testing.T, log *kvtest.Log, fs vfs.FS) {
	put := func(domains ...string) {
		for _, domain := range domains {
			if err := putRoutes(t.Context(), log, domain); err != nil {
				t.Error(err)
			}
			synctest.Wait()
		}
	}
	put("a", "b", "c")
	n := openNode(t, log, fs)
	log.Remove("route.t.a")
	put("b", "d")
	n.convergeAndClose(t)
	log.Remove("route.t.c")
	log.PurgeMarkers()
	put("b", "d", "e")
	openNode(t, log, fs).convergeAndClose(t)
}

func newOpenLog() *kvtest.Log { return kvtest.NewLog(kvtest.Options{Bucket: "test"}) }

func TestOpenWithEachFaultOfTheLog(t *testing.T) {
	for _, kind := range logFaultKinds {
		for call := 0; call < 3 && !logKinds[kind].lies; call++ {
			t.Run(fmt.Sprint(kind, "@", call+1), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					log, fault := newOpenLog(), logKinds[kind].fault
					fault.Skip = call
					log.Inject(fault)
					playOpen(t, log, vfs.NewMem())
					if log.Calls(fault.At) == 0 {
						t.Error("the story does not reach this fault")
					}
				})
			})
		}
	}
}

func TestOpenAfterEachPowerCut(t *testing.T) {
	testkit.Long(t)
	synctest.Test(t, func(t *testing.T) {
		log, disk, random := newOpenLog(), vfs.NewCrashableMem(), rand.New(rand.NewPCG(1, 2))
		var mu sync.Mutex
		var cuts []vfs.FS
		playOpen(t, log, errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
				mu.Lock()
				defer mu.Unlock()
				cuts = append(cuts, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100 * random.IntN(2), RNG: random}))
			}
			return nil
		})))
		if len(cuts) == 0 {
			t.Fatal("the node has written nothing")
		}
		for i, cut := range cuts {
			openNode(t, log, cut).convergeAndClose(t)
			if t.Failed() {
				t.Fatalf("after a cut before write %d of %d", i+1, len(cuts))
			}
		}
	})
}
