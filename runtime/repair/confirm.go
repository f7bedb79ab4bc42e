package repair

import (
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/runtime/kv"
)

// errStaleAnswer fails one attempt of a repair or an audit. The fold tries again.
var errStaleAnswer = errors.New("a server gave an outdated answer about the bucket")

// errMirrorLags puts an audit off. The fold tries again.
var errMirrorLags = errors.New("the mirror has not caught up with its origin")

func isLogChanged(err error) bool {
	return errors.Is(err, kv.ErrLogReplaced) || errors.Is(err, kv.ErrLogRewound)
}

// confirmChanged returns nil if the log is not the one that the cursor came from. Log.Info is one server's answer, whereas
// Log.Open confirms such a result with a quorum.
func (p *Repairer) confirmChanged(ctx context.Context, cursor kv.Cursor, known kv.LogIdentity) error {
	w, err := p.log.Open(ctx, kv.OpenRequest{Scope: p.scope, After: cursor, Known: known})
	switch {
	case err == nil:
		return errors.Join(errStaleAnswer, w.Close(ctx))
	case isLogChanged(err):
		return nil
	case errors.Is(err, kv.ErrCursorExpired):
		return errStaleAnswer
	case errors.As(err, new(*settle.BehindError)):
		return err
	}
	return fmt.Errorf("confirm that the bucket was re-created or restored: %w", err)
}
