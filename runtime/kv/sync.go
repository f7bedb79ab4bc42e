package kv

import "context"

// Syncer is an optional interface of a Watcher. Fold.Sync requires it.
type Syncer interface {
	// Head is like Watcher.Info, but Last covers every write that was acknowledged before the call, and open watches soon
	// report it as their frontier. wrote is true if that took a message, which the log's other readers receive too.
	Head(ctx context.Context) (info LogInfo, wrote bool, err error)
}

// Lookahead is an optional interface of a Watch. Without it, a batch that a scoped watch gets only a part of waits until
// the whole log is quiet.
type Lookahead interface {
	// HasAfter reports whether the log has a message in scope after a revision. It sees all of an atomic batch or none, and
	// may be called during Next. If it returns true, the watch should try to set Delivery.Drained soon.
	HasAfter(ctx context.Context, rev uint64) (bool, error)
}
