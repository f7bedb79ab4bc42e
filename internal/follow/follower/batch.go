package follower

import (
	"context"
	"slices"
	"sync"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// Batch is a group of updates: what one receive returned, or a chunk of a repair's changes.
type Batch struct {
	Updates []kv.Update
	// Parsed belongs to the Handler. It is nil in a new batch. After the commit it is Reset, and reused with the batch.
	Parsed interface{ Reset() }
	// Arrival is set unless the batch is injected.
	Arrival protocol.Arrival
	// ListedTo is the log's last revision when the batch's watch opened, if that began with a re-list. Otherwise it is 0.
	ListedTo uint64
	// OpenedAt is the log's last revision when the batch's watch opened.
	OpenedAt uint64

	settled  uint64     // the settled revision once it is committed, or 0
	listed   bool       // it is part of a re-list
	reserved kv.Sample  // the last message of a reserved key, which Updates omits
	injected *injection // nil for a batch from the watch
}

// Injected reports whether the batch is from a repair. It then has a flush of its own.
func (b *Batch) Injected() bool { return b.injected != nil }

// Corrects reports whether the batch changes rows of revisions that the fold has passed. A sweep only lets rows expire.
func (b *Batch) Corrects() bool { return b.injected != nil && !b.injected.sweep }

// CompletesLoad reports whether the batch is from an audit of a fold that lacks only updates which the log had evicted
// before its first load. Apart from age-outs and the rows of sessions, such an audit only supplies those updates.
func (b *Batch) CompletesLoad() bool { return b.injected != nil && b.injected.ofFirstLoad }

// Retried reports whether the batch only repeats values that the store has; see Config.RetryRejected. It is injected too.
func (b *Batch) Retried() bool { return b.injected != nil && b.injected.retry }

func (b *Batch) notes() []*repair.Change {
	if b.injected == nil {
		return nil
	}
	return b.injected.notes
}

// Handler consumes batches: it is a fold's tables, a projection, or the parse and apply of WatchApplied. Each batch goes
// through the methods in the order below. BeginCommit and EndCommit are called only if there is a store.
type Handler interface {
	// Parse parses b.Updates[from:]. It runs concurrently with all methods on other batches, itself included.
	Parse(b *Batch, from int)
	// RunHooks runs the user's hooks, on the worker. After an error it is called again with the same batches. For a
	// Retrier, newer ones may follow them.
	RunHooks(ctx context.Context, batches []*Batch) error
	// BeginCommit appends the operations to commit along with the raw updates, on the worker.
	BeginCommit(batches []*Batch, ops []store.Op) ([]store.Op, error)
	// EndCommit is called with the result after every BeginCommit, even a failed one, on the same goroutine.
	EndCommit(err error)
	// Publish is called on the loop's goroutine once the batches are committed, before the cursor is reported.
	Publish(batches []*Batch)
}

// Shrinker is a Handler that keeps buffers from one flush to the next.
type Shrinker interface {
	// Shrink frees the large ones. It is called after Publish, on the same goroutine, if no more updates are known to come.
	Shrink()
}

// Deriver computes the updates to commit. It runs on the worker.
type Deriver interface {
	// Derive is called before Handler.RunHooks. If mayExtend is true, it can return true to skip that and the commit. The
	// batches are then recycled, and the flush goes on with later ones.
	Derive(ctx context.Context, batches []*Batch, mayExtend bool) (extend bool, err error)
	// Derived returns the updates of the flush.
	Derived() []kv.Update
}

// lastSample returns the batch's last message with a known revision and time, or the zero Sample.
func (b *Batch) lastSample() kv.Sample {
	for i := len(b.Updates) - 1; i >= 0; i-- {
		u := &b.Updates[i]
		if rev, ok := u.Version.Uint64(); ok && u.UnixNano > 0 {
			if rev < b.reserved.Revision {
				break
			}
			return kv.Sample{Revision: rev, UnixNano: u.UnixNano}
		}
	}
	return b.reserved
}

// filter removes from Updates[from:] those for which keep is false, preserving their order.
func (b *Batch) filter(from int, keep func(*kv.Update) bool) {
	updates, kept := b.Updates, from
	for i := from; i < len(updates); i++ {
		if !keep(&updates[i]) {
			continue
		}
		if kept != i {
			updates[kept] = updates[i]
		}
		kept++
	}
	clear(updates[kept:])
	b.Updates = updates[:kept]
}

// batchPool keeps batches for reuse. It returns the most recent first, so that few of them grow large.
type batchPool struct {
	mu   sync.Mutex
	free []*Batch
}

// maxFreeBatches is about how many batches can be in flight at once.
const maxFreeBatches = 8

// maxIdleUpdates is the capacity above which a buffer is kept only while more updates are known to come.
const maxIdleUpdates = 64

func isLarge(b *Batch) bool { return cap(b.Updates) > maxIdleUpdates }

// dropLarge leaves the large batches to the collector.
func (p *batchPool) dropLarge() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.free = slices.DeleteFunc(p.free, isLarge)
}

func (p *batchPool) get() *Batch {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(p.free); n > 0 {
		b := p.free[n-1]
		p.free = slices.Delete(p.free, n-1, n)
		return b
	}
	return &Batch{}
}

func (p *batchPool) put(b *Batch) {
	clear(b.Updates)
	*b = Batch{Updates: b.Updates[:0], Parsed: b.Parsed}
	if b.Parsed != nil {
		b.Parsed.Reset()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.free) < maxFreeBatches {
		p.free = append(p.free, b)
	}
}
