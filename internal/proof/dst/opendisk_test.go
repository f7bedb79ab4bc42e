package dst

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// These schedules run in real time. A poisoned store keeps its goroutines, so a synctest bubble would never end.

// diskFault makes a number of writes in a row fail.
type diskFault struct {
	name       string
	err        syscall.Errno
	writes     int64
	durability pebblestore.Durability
	// onlyWAL limits the fault to the write-ahead log, whose errors the user must always hear of.
	onlyWAL bool
}

// By default the disk is written after a commit, so only with Sync does the commit itself fail.
var diskFaults = []diskFault{
	{name: "one error", err: syscall.EIO, writes: 1},
	{name: "full", err: syscall.ENOSPC, writes: 4},
	{name: "several errors, synced", err: syscall.EIO, writes: 4, durability: pebblestore.Sync},
	{name: "WAL", err: syscall.EIO, writes: 1, onlyWAL: true},
	{name: "WAL, synced", err: syscall.EIO, writes: 1, onlyWAL: true, durability: pebblestore.Sync},
}

func (f diskFault) concerns(op errorfs.Op) bool {
	if f.onlyWAL {
		return isWALWrite(op)
	}
	return op.Kind.ReadOrWrite() == errorfs.OpIsWrite
}

func isWALWrite(op errorfs.Op) bool {
	return strings.HasSuffix(op.Path, ".log") && (op.Kind == errorfs.OpFileWrite || op.Kind == errorfs.OpFileSyncData)
}

// failingDisk counts the writes, and begins its fault at one of them.
type failingDisk struct {
	diskFault
	first int64
	seen  atomic.Int64
}

func (d *failingDisk) inject(op errorfs.Op) error {
	if !d.concerns(op) {
		return nil
	}
	if n := d.seen.Add(1); n < d.first || n >= d.first+d.writes {
		return nil
	}
	return &os.PathError{Op: "write", Path: op.Path, Err: d.err}
}

// TestOpenWithEachFailedWrite: a node gets well by itself, or it stops and says so. Either way, the next process gets all rows.
func TestOpenWithEachFailedWrite(t *testing.T) {
	testkit.Long(t)
	t.Parallel() // so it runs after the other tests, which would have to carry the memory of its poisoned stores
	for _, fault := range diskFaults {
		t.Run(fault.name, func(t *testing.T) {
			t.Parallel()
			endings := map[diskEnding]int{}
			for first, reached := int64(1), true; reached; first++ {
				log, files, disk := newOpenLog(), vfs.NewCrashableMem(), &failingDisk{diskFault: fault, first: first}
				ending, err := runOnDisk(t.Context(), log, errorfs.Wrap(files, errorfs.InjectorFunc(disk.inject)), fault.durability)
				if err != nil {
					t.Errorf("from write %d: %v", first, err)
				}
				reached = disk.seen.Load() >= first
				if reached && fault.onlyWAL && ending == followed {
					t.Errorf("write %d of the WAL failed, and no call returned an error", first)
				}
				endings[ending]++

				afterKill := files.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 2))})
				if ending, err := runOnDisk(t.Context(), log, afterKill, fault.durability); err != nil || ending != followed {
					t.Errorf("from write %d: the next process %s: %v", first, ending, err)
				}
			}
			t.Log(endings)
			if len(endings) == 1 {
				t.Errorf("the faults have made no difference: %v", endings)
			}
			if fault.onlyWAL && fault.durability == pebblestore.Sync && endings[poisoned] == 0 {
				t.Errorf("no commit has failed: %v", endings)
			}
		})
	}
}

// The runs above end before the default store has synced in the background. This one goes on.
func TestOpenStopsWhenABackgroundSyncFails(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var broken atomic.Bool
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if broken.Load() && isWALWrite(op) {
			return &os.PathError{Op: "write", Path: op.Path, Err: syscall.EIO}
		}
		return nil
	}))
	log := newOpenLog()
	n, err := tryOpenNode(ctx, log, fs, ownMemory)
	if err != nil {
		t.Fatal(err)
	}
	broken.Store(true)
	for {
		if err := putRoutes(ctx, log, "a"); err != nil {
			t.Fatal(err)
		}
		select {
		case <-n.db.Done():
			if err := n.closePoisoned(); err != nil {
				t.Error(err)
			}
			return
		case <-ctx.Done():
			t.Fatal("the node still runs, though nothing reaches its disk")
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// ownMemory gives a store its own budget. A poisoned store would never return that of the process.
func ownMemory(c *fold.Config) { c.Store.Memory = &pebblestore.Memory{} }

// diskEnding is how a node's run on a failing disk has ended.
type diskEnding string

const (
	followed    diskEnding = "followed the log"
	notOpened   diskEnding = "did not open"
	poisoned    diskEnding = "stopped"
	closeFailed diskEnding = "did not close"
)

// runOnDisk has a node load the log and follow some more changes. It returns an error for what no fault of the disk excuses.
func runOnDisk(ctx context.Context, log *kvtest.Log, fs vfs.FS, durability pebblestore.Durability) (diskEnding, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := putRoutes(ctx, log, "a", "b", "c"); err != nil {
		return "", err
	}
	n, err := tryOpenNode(ctx, log, fs, ownMemory, func(c *fold.Config) { c.Store.Durability = durability })
	if err != nil {
		return notOpened, unlessOfTheDisk(err)
	}
	log.Remove("route.t.a")
	for _, domain := range []string{"b", "d"} {
		if err := putRoutes(ctx, log, domain); err != nil {
			return "", err
		}
		for n.differs(ctx) != nil {
			select {
			case <-n.db.Done():
				return poisoned, n.closePoisoned()
			case <-ctx.Done():
				return "", fmt.Errorf("the node neither follows nor stops: %w", n.differs(context.Background()))
			case <-time.After(time.Millisecond):
			}
		}
	}
	if err := n.db.Close(); err != nil {
		return closeFailed, unlessOfTheDisk(err)
	}
	return followed, nil
}

// closePoisoned closes a node that has stopped, and returns an error unless the node says so.
func (n *openedNode) closePoisoned() error {
	if n.db.Status().Ready() == nil {
		return errors.New("the node has stopped, and is ready")
	}
	if err := n.db.Close(); !errors.Is(err, store.ErrPoisoned) {
		return fmt.Errorf("the node has stopped with %v, and Close returns %v", n.db.Err(), err)
	}
	return nil
}

// unlessOfTheDisk returns err, unless it tells the user of the disk's failure.
func unlessOfTheDisk(err error) error {
	if errors.Is(err, syscall.EIO) || errors.Is(err, syscall.ENOSPC) || errors.Is(err, store.ErrPoisoned) {
		return nil
	}
	return err
}
