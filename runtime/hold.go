package runtime

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/runtime/kv"
)

// Hold creates a row that the writer's [Session] owns until release is called. If the row exists, it fails at once with
// [ErrTaken], also in the same session. ctx bounds only the call.
//
// Rely on the row only while held has not ended. That happens before another session can get the row, and when this
// node sees the row deleted or given to another owner. The cause then matches [ErrSessionNotHeld] or
// [ErrSessionClosed]. A change of the row that keeps its owner has no effect.
//
// Once held has ended, or Hold has failed, the row is deleted if it is still the session's. It is never written again,
// so call Hold again to get it back. release waits up to a second for that delete, and may be called more than once.
// Held rows share the session's heartbeat, and the loss of one affects no other.
//
// The table needs the option owner. The key must be in the node's scope, and the writer must have no TTL.
//
//go:noinline
func (w *Writer[K, V]) Hold(ctx context.Context, v V) (held context.Context, release func(), _ error) {
	return w.w.hold(ctx, nil, v)
}

// HoldAt creates a row that the writer's session owns until release is called; see Writer.Hold.
//
//go:noinline
func (w *KeyedWriter[K, V]) HoldAt(ctx context.Context, k K, v V) (held context.Context, release func(), _ error) {
	return w.w.hold(ctx, &k, v)
}

func (w *writer) hold(ctx context.Context, k anyKey, m proto.Message) (_ context.Context, _ func(), err error) {
	defer func(began time.Time) { err = w.finish(ctx, began, err) }(time.Now())
	if c, err := w.desc.compile(); err == nil {
		c.noteSecrets(ctx, m)
	}
	_, op, err := w.putOp(kv.BatchCreate, k, m, nil, revision{}, nil)
	if err != nil {
		return nil, nil, err
	}
	if err := w.checkCanHold(op); err != nil {
		return nil, nil, fmt.Errorf("hold %s: %w", w.name(), err)
	}

	gated := w.gated(op)
	gated.Old = &kv.Update{Key: op.Key} // so that it replaces no row of the session
	name, err := gated.Session.Hold(ctx, op, func(ctx context.Context) (kv.Version, error) {
		version, err := w.passOne(ctx, &gated)
		return version, alone(err)
	})
	if err != nil {
		return nil, nil, fmt.Errorf("hold %s: %w", w.name(), classified(err))
	}
	if err := awaitWritten(ctx, w.reader, name.Version.Seq(), op); err != nil {
		name.Release()
		return nil, nil, fmt.Errorf("hold %s: the row is given up again: %w", w.name(), err)
	}
	return name.Context(), name.Release, nil
}

func (w *writer) checkCanHold(op kv.BatchOp) error {
	refuse := func(setting, detail, advice string) error {
		return &UnsupportedError{Op: "Hold", Setting: setting, Detail: detail, Advice: advice}
	}
	switch s := w.session(); {
	case !w.hasOwner():
		return refuse("owner", "the table has no owner",
			`add a string field, and name it in the option: owner: "session"`)
	case s == nil:
		return refuse("Session", "the writer has no session", "call it through db.With(session)")
	case op.Put.TTL != 0:
		return refuse("TTL", "the row would expire while it is held", "leave out fold.WithTTL")
	case !s.f.o.Scope.Contains(op.Key):
		return refuse("Scope", "the node would not see the row's loss", "hold it on a node whose scope has the key")
	}
	return nil
}

// publishHeld tells the sessions of a commit, which may have taken a held row away.
func (k *tableSink) publishHeld(batches []*follower.Batch) {
	if k.owned == nil {
		return
	}
	for _, b := range batches {
		k.owned.Applied(b.Updates)
	}
}
