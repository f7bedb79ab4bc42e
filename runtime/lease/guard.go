package lease

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/typedfold/fold/runtime/kv"
)

// ErrResolved is returned by a guard that was already completed or abandoned.
var ErrResolved = errors.New("lease is resolved")

// Outcome is the result of Complete or Abandon.
type Outcome uint8

const (
	// OutcomeUnknown means that the write failed or may have failed. The error shows which.
	OutcomeUnknown Outcome = iota
	// OutcomeRecorded means that the write succeeded.
	OutcomeRecorded
	// OutcomeTaken means that another node has taken the lease, because the round outlasted the TTL or the clocks
	// differ. Nothing was written. A published artifact stays published.
	OutcomeTaken
)

func (o Outcome) String() string { return [...]string{"unknown", "recorded", "taken"}[o] }

// Guard is an acquired lease. Dropping it without Complete or Abandon only blocks other nodes until it expires. It is
// not safe for concurrent use.
type Guard struct {
	lease    *Lease
	record   Record
	at       kv.Version
	resolved bool
}

// Record returns the stored record of this round.
func (g *Guard) Record() Record { return g.record }

// Complete records that the round published an artifact at cursor. The lease stays held until it expires, which spaces
// the rounds. Complete can be retried after an error.
func (g *Guard) Complete(ctx context.Context, cursor kv.Cursor) (Outcome, error) {
	if g.resolved {
		return OutcomeUnknown, fmt.Errorf("lease %q: complete: %w", g.lease.key, ErrResolved)
	}
	done, text, now := g.record, hex.EncodeToString(cursor.AppendBytes(nil)), g.lease.seconds()
	done.CompletedCursorHex, done.CompletedAtUnix = &text, &now
	at, stored, err := g.lease.store(ctx, done, g.at)
	if err != nil {
		return OutcomeUnknown, fmt.Errorf("lease %q: complete: %w", g.lease.key, err)
	}
	if stored {
		g.record, g.at = done, at
	}
	return g.resolve(stored), nil
}

// Abandon releases the lease after a failed round, so that the next can start at once. It can be retried after an
// error.
func (g *Guard) Abandon(ctx context.Context) (Outcome, error) {
	l := g.lease
	if g.resolved {
		return OutcomeUnknown, fmt.Errorf("lease %q: abandon: %w", l.key, ErrResolved)
	}
	send := func() (kv.Version, error) { return l.bucket.Delete(ctx, l.key, kv.DeleteOptions{At: g.at}) }
	_, gone, err := l.settle(ctx, g.at, send, func(e kv.Entry, found bool) bool { return !found || e.IsTombstone() })
	if err != nil {
		return OutcomeUnknown, fmt.Errorf("lease %q: abandon: %w", l.key, err)
	}
	return g.resolve(gone), nil
}

func (g *Guard) resolve(stored bool) Outcome {
	g.resolved = true
	if stored {
		return OutcomeRecorded
	}
	return OutcomeTaken
}
