package logstore

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// Durability selects when an applied batch is safe from power loss. In all modes, a batch and its
// cursor are atomic, and survive a process crash once Apply returns because they are in the page
// cache.
type Durability uint8

const (
	// Interval syncs at most FlushInterval after an Apply, in the background. A failed sync poisons the store.
	Interval Durability = iota
	// Sync syncs before Apply returns.
	Sync
	// None syncs when the file is rewritten, at Sync and at Close.
	None
)

func (d Durability) String() string {
	switch d {
	case Interval:
		return "interval"
	case Sync:
		return "sync"
	case None:
		return "none"
	}
	return fmt.Sprintf("durability(%d)", uint8(d))
}

// Defaults of Options.
const (
	defaultFlushInterval = 100 * time.Millisecond
	defaultCompactBytes  = 10 << 20
)

// Limits of the format.
const (
	// MaxValue is the longest value: NATS's largest payload.
	MaxValue = 64 << 20
	// maxKey is the longest key, without its space byte.
	maxKey = 1<<16 - 1
)

// Options configure a store. The zero value is ready to use.
type Options struct {
	Durability Durability
	// FlushInterval is the longest delay of a sync under Interval. 0 means 100 ms.
	FlushInterval time.Duration
	// CompactBytes is the minimum growth of the log between compactions. 0 means
	// 10 MiB. The growth must also exceed the live data, so compaction writes at most
	// one byte per byte applied.
	CompactBytes int64
	// ReadOnly opens an existing log without creating, changing or removing any file. A torn tail
	// is ignored. Apply, Sync, Settle and Export return store.ErrReadOnly.
	//
	// Writers are locked out only if the lock file exists. A copy that was never opened has none,
	// and must not be opened for writing meanwhile. Durable returns the cursor that was read,
	// although a power loss may still drop the tail that a killed process wrote.
	ReadOnly bool
	// FS is the file system; nil is the operating system's.
	FS    FS
	Hooks Hooks
}

// Hooks report compactions. They run on the compacting goroutine and must not call the store.
type Hooks struct {
	// Compacted is called after the log has been rewritten.
	Compacted func(Compaction)
	// CompactionFailed is called when a compaction started by Apply fails. The store keeps the old
	// log and retries after another CompactBytes.
	CompactionFailed func(error)
}

// Compaction describes one rewrite of the log.
type Compaction struct {
	Before, After int64 // bytes of the file
	Keys          int
	Cursor        kv.Cursor
	Took          time.Duration
}

func (h *Hooks) compacted(c Compaction) {
	if h.Compacted != nil {
		h.Compacted(c)
	}
}

func (h *Hooks) compactionFailed(err error) {
	if h.CompactionFailed != nil {
		h.CompactionFailed(err)
	}
}

// Validate returns an error if an option is invalid.
func (o *Options) Validate() error {
	if o.Durability > None {
		return fmt.Errorf("logstore: unknown %v", o.Durability)
	}
	if o.FlushInterval < 0 || o.CompactBytes < 0 {
		return fmt.Errorf("logstore: flush interval %v and compact bytes %d must not be negative", o.FlushInterval, o.CompactBytes)
	}
	return nil
}

func (o Options) withDefaults() Options {
	if o.FlushInterval == 0 {
		o.FlushInterval = defaultFlushInterval
	}
	if o.CompactBytes == 0 {
		o.CompactBytes = defaultCompactBytes
	}
	if o.FS == nil {
		o.FS = osFS{}
	}
	return o
}
