package rounds

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/lease"
	"github.com/typedfold/fold/runtime/protocol"
)

// leaseEndTimeout limits completing or abandoning the lease, which outlives the round's context.
const leaseEndTimeout = 30 * time.Second

// Round exports a fold and publishes it. Its fields must not change after the first Run.
type Round struct {
	// Lease elects the node that exports.
	Lease *lease.Lease
	// TTL is the lease's duration. It should comfortably cover an export and its upload. A round
	// times out after four TTLs, since its upload may be pruned from then on.
	TTL time.Duration
	// Export writes an artifact to dir, which does not exist yet. It is usually Fold.Export.
	Export    func(ctx context.Context, dir string) (artifact.Manifest, error)
	Transport *transport.Transport
	// Scratch is the directory that holds the artifact until it is published, ideally on the fold's
	// file system. It is created if needed.
	Scratch string
	// Keep is the number of generations to keep. 0 means 3.
	Keep int
	// Live reads the log's state from its leader. It is usually the bucket's Info method.
	Live transport.Live
	// Logger gets a warning for each failure that Run does not return as its error, such as that of a prune, and for each
	// failed round of a Scheduler, or export that is too old. Nil is slog.Default().
	Logger *slog.Logger
}

// Validate returns an error if a field is missing or invalid.
func (r *Round) Validate() error {
	for _, part := range []struct {
		name    string
		missing bool
	}{
		{"Lease", r.Lease == nil}, {"Export", r.Export == nil}, {"Transport", r.Transport == nil},
		{"Scratch", r.Scratch == ""}, {"Live", r.Live == nil},
	} {
		if part.missing {
			return fmt.Errorf("export round: no %s", part.name)
		}
	}
	if r.Keep < 0 {
		return fmt.Errorf("export round: keep %d must not be negative", r.Keep)
	}
	if r.TTL < time.Second {
		return fmt.Errorf("export round: %w", &lease.TTLError{TTL: r.TTL})
	}
	return nil
}

// Ending is how a round ended.
type Ending uint8

const (
	// Failed means that the round ended with an error and released the lease.
	Failed Ending = iota
	// NotHeld means that another node holds the lease. Nothing was done.
	NotHeld
	// Published means that this round's artifact is now the newest.
	Published
	// Superseded means that the export succeeded, but a newer artifact was published meanwhile. The
	// lease was released.
	Superseded
)

func (e Ending) String() string {
	return [...]string{"failed", "not held", "published", "superseded"}[e]
}

// Result describes a finished round.
type Result struct {
	Ending Ending
	// Manifest describes the exported artifact. It is zero if there is none.
	Manifest artifact.Manifest
	// By is the position of the newer artifact if Ending is Superseded.
	By protocol.Position
	// Lease is the outcome of completing or abandoning the lease.
	Lease  lease.Outcome
	Pruned transport.Pruned
	// Took, Exported and Uploaded are the durations of the round, the export and the upload.
	Took, Exported, Uploaded time.Duration
	// Unread is the error, if any, from reading the log before the pointer update.
	Unread error
	// LeaseErr, PruneErr and RemoveErr are cleanup errors that do not affect Ending: the lease
	// expires anyway, the next round prunes, and this node's next round cleans Scratch.
	LeaseErr, PruneErr, RemoveErr error
}

// Problems returns the joined cleanup errors.
func (r *Result) Problems() error { return errors.Join(r.LeaseErr, r.PruneErr, r.RemoveErr) }

// Run acquires the lease, exports, publishes, completes the lease, prunes and cleans up. It is not
// an error if another node holds the lease or has published a newer artifact. A round that
// publishes nothing releases the lease.
func (r *Round) Run(ctx context.Context) (res Result, err error) {
	if err := r.Validate(); err != nil {
		return res, err
	}
	began := time.Now()
	defer func() {
		res.Took = time.Since(began)
		r.warn(ctx, "artifact prune failed; the next round tries again", res.PruneErr)
		r.warn(ctx, "export lease not updated; it is free when it expires", res.LeaseErr)
		r.warn(ctx, "export scratch folder not removed; the next round tries again", res.RemoveErr)
	}()
	limit, _ := protocol.PruneGrace(r.TTL.Nanoseconds())
	within, cancel := context.WithTimeoutCause(ctx, time.Duration(limit), errTooLong)
	defer cancel()
	guard, won, err := r.Lease.TryAcquire(within, r.TTL)
	if err != nil {
		return res, fmt.Errorf("export round: %w", err)
	}
	if !won {
		res.Ending = NotHeld
		return res, nil
	}
	if err := r.publish(within, &res); err != nil {
		r.endLease(ctx, &res, guard.Abandon)
		return res, fmt.Errorf("export round: %w", causeOf(within, err))
	}
	if res.Ending == Superseded {
		r.endLease(ctx, &res, guard.Abandon)
		return res, nil
	}
	r.endLease(ctx, &res, func(ctx context.Context) (lease.Outcome, error) {
		return guard.Complete(ctx, res.Manifest.Cursor)
	})
	res.Pruned, res.PruneErr = r.Transport.Prune(within, transport.PruneOptions{Keep: r.Keep, TTL: r.TTL, Live: r.Live})
	return res, nil
}

// warn logs err, unless it is nil or the caller is shutting down.
func (r *Round) warn(ctx context.Context, msg string, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	args := []any{"error", err}
	if hint := hintOf(err); hint != err.Error() {
		args = append(args, "hint", hint)
	}
	cmp.Or(r.Logger, slog.Default()).WarnContext(ctx, msg, args...)
}

var errTooLong = errors.New("the round timed out after four times the lease's TTL, when its upload may be pruned")

// causeOf wraps err with errTooLong if the round timed out.
func causeOf(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); errors.Is(cause, errTooLong) && !errors.Is(err, cause) {
		return fmt.Errorf("%w: %w", cause, err)
	}
	return err
}

func (r *Round) endLease(ctx context.Context, res *Result, say func(context.Context) (lease.Outcome, error)) {
	within, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaseEndTimeout)
	defer cancel()
	res.Lease, res.LeaseErr = say(within)
}

// publish exports and publishes an artifact, then removes the local copy.
func (r *Round) publish(ctx context.Context, res *Result) error {
	scratch, err := artifact.NewScratch(r.Scratch)
	if err != nil {
		return err
	}
	defer func() { res.RemoveErr = scratch.Remove() }()
	dir, began := filepath.Join(scratch.Dir(), "export"), time.Now()
	m, err := r.Export(ctx, dir)
	if err != nil {
		return err
	}
	res.Manifest, res.Exported = m, time.Since(began)
	began = time.Now()
	out, err := r.Transport.Publish(ctx, dir, m, r.Live)
	if err != nil {
		return err
	}
	res.Uploaded, res.Unread = time.Since(began), out.Unread
	res.Ending = Published
	if !out.Published {
		res.Ending, res.By = Superseded, out.By
	}
	return nil
}
