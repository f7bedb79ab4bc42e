package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// This file installs fencing tokens, and makes each write depend on the fence record that admitted its writer. Take two writers:
//
//	revision 100   a record with the token "old"   its holder reads it and sends a = 1, which is delayed
//	revision 200   a record with the token "new"
//	revision 300   a = 2, from the new holder      then a = 1 reaches the server
//
// The old token was installed when its holder looked. If that were the only check, a = 1 would be stored at revision 301, over
// the new holder's value.
//
// So the write expects the record of revision 100, and the server refuses it. FencedWriter then reads the record again, and
// finds the other token. That read may be stale, so it proves with a conditional write that the record is current, and only then
// returns a *Refusal.

// fenceAttempts limits the attempts of a write or a Fence while the fence record keeps changing.
const fenceAttempts = 8

// A write checks only the revision of its fence record, and a re-created or rewound bucket can give that to another record.
// A leader's writer therefore caches its record for termFenceTTL, and a new leader waits for TermSettles before it writes.
const (
	termFenceTTL = 100 * time.Millisecond
	TermSettles  = 250 * time.Millisecond
)

// Fence installs a token by hand, and returns a revision above which only writes with it are stored.
func Fence(ctx context.Context, b kv.Bucket, token string) (uint64, error) {
	if err := kv.ValidFencingToken(token); err != nil {
		return 0, err
	}
	if err := elect.CheckManual(token); err != nil {
		return 0, &kv.FencingTokenError{Detail: err.Error()}
	}
	fencer, err := fencerOf(b, "fence")
	if err != nil {
		return 0, err
	}
	first, err := awaitEarlierFence(ctx, fencer, token)
	if err != nil {
		return 0, err
	}
	installed, err := installFence(ctx, fencer, token)
	if err != nil || !first {
		return installed.Seq(), err
	}
	last, err := SettleFirstFence(ctx, fencer, installed.Seq())
	if err != nil {
		return 0, &unsettledError{err}
	}
	return last, nil
}

// awaitEarlierFence waits until the bucket's record, if it has one, holds against writers that have found none. The revision of the
// next record is then exact. first is true if there is no record, so that the wait must follow the installation.
func awaitEarlierFence(ctx context.Context, fencer kv.Fencer, token string) (first bool, err error) {
	if _, waits := fencer.(FenceBucket); !waits || token == "" { // the empty token admits those writers
		return false, nil
	}
	seen, err := readFence(ctx, fencer, token)
	if err != nil || !seen.Present {
		return true, err
	}
	_, err = SettleFirstFence(ctx, fencer, 0)
	return false, err
}

// unsettledError means that a token is installed, but may not hold yet. It matches ErrOutcomeUnknown.
type unsettledError struct{ err error }

func (e *unsettledError) Error() string {
	return "the token is installed, but may not hold yet: " + e.err.Error()
}

func (e *unsettledError) Is(target error) bool { return target == kv.ErrOutcomeUnknown }

func (e *unsettledError) Unwrap() error { return e.err }

func (e *unsettledError) Hint() string {
	return "call Fence again with the same token; allow ten seconds for the first fence of a bucket"
}

// installFence stores the record, or proves that the current one has the token.
func installFence(ctx context.Context, fencer kv.Fencer, token string) (kv.Version, error) {
	for attempt := 0; ; attempt++ {
		seen, err := readFence(ctx, fencer, token)
		if err != nil {
			return kv.Version{}, err
		}
		if protocol.PlanFence(seen.FenceSeen) == protocol.FenceWrites {
			return fencer.InstallFence(ctx, token)
		}
		if token != "" { // the settings may have changed since it was installed
			err = CheckFirstFence(ctx, fencer)
		}
		if errors.Is(err, ErrAgesOut) {
			return fencer.InstallFence(ctx, token)
		}
		if err != nil {
			return kv.Version{}, err
		}
		last, moved, err := prove(ctx, fencer, seen)
		if err != nil || moved == nil {
			return last, err
		}
		if err := fenceBackoff(ctx, "fence", attempt, moved); err != nil {
			return kv.Version{}, err
		}
	}
}

func fencerOf(b kv.Bucket, op string) (kv.Fencer, error) {
	if b == nil {
		return nil, errors.New("no bucket")
	}
	fencer, ok := b.(kv.Fencer)
	if !ok {
		return nil, &kv.UnsupportedError{Op: op, Setting: "kv.Fencer", Detail: fmt.Sprintf("bucket %q (a %T) can't be fenced", b.Name(), b)}
	}
	return fencer, nil
}

// fenceRead is a read of the fence record.
type fenceRead struct {
	protocol.FenceSeen
	token string // of a readable record
	bad   error  // why it is unreadable
	// during is the span of a read that found no record.
	during Span
}

// readFence reads the fence record and compares it with token.
func readFence(ctx context.Context, f kv.Fencer, token string) (fenceRead, error) {
	began := time.Now()
	rec, err := f.FenceRecord(ctx)
	if none, ok := errors.AsType[*NoRecordError](err); ok {
		return fenceRead{during: none.During}, nil
	}
	switch {
	case errors.Is(err, kv.ErrKeyNotFound):
		return fenceRead{during: Since(began)}, nil
	case errors.Is(err, kv.ErrFenceRecord):
		return fenceRead{Present: true, bad: err}, nil
	case err != nil:
		return fenceRead{}, err
	}
	seen := protocol.FenceSeen{Present: true, Readable: true, Holds: rec.Token == token, Revision: rec.Revision}
	return fenceRead{FenceSeen: seen, token: rec.Token}, nil
}

// prove confirms that the record read is still current, as of the revision it returns. moved is set if it is not, and err
// if that is unknown. A lost reply is not ErrOutcomeUnknown, since it does not matter whether the proof was stored.
func prove(ctx context.Context, f kv.Fencer, seen fenceRead) (last kv.Version, moved, err error) {
	last, err = f.ProveFence(ctx, seen.Revision)
	switch {
	case errors.Is(err, kv.ErrFenceMoved):
		return kv.Version{}, err, nil
	case errors.Is(err, kv.ErrOutcomeUnknown):
		return kv.Version{}, nil, fmt.Errorf("nothing stored: cannot confirm the installed token: %v: %w", err, cmp.Or(ctx.Err(), kv.ErrNotWritten))
	case err != nil:
		return kv.Version{}, nil, fmt.Errorf("nothing stored: %w", err)
	}
	if !protocol.FenceProved(seen.FenceSeen, protocol.FenceProof{Stored: true, Expected: seen.Revision}) {
		return kv.Version{}, nil, fmt.Errorf("nothing stored: a proof of revision %d: %w", seen.Revision, kv.ErrNotWritten)
	}
	return last, nil, nil
}

// fenceBackoff waits before the next attempt, or returns an error after the last.
func fenceBackoff(ctx context.Context, op string, attempt int, last error) error {
	if attempt+1 >= fenceAttempts {
		return &kv.NotWrittenError{Op: op, Attempts: attempt + 1, Err: last}
	}
	if err := Pause(ctx, attempt); err != nil {
		return fmt.Errorf("nothing stored: %w", errors.Join(err, last))
	}
	return nil
}

// Refusal is the error of a write whose token is not the installed one. Nothing was written.
type Refusal struct {
	// Installed is the token of the fence record at Revision. Revision is 0 if the bucket has no record.
	Installed string
	Revision  uint64
}

func (*Refusal) Error() string { return "the writer's fencing token is not installed" }

// FencedWriter is one writer's token and cached fence record. It is safe for concurrent use.
type FencedWriter struct {
	Token   string
	absence FenceAbsence // only without a token

	mu     sync.Mutex
	known  protocol.FenceSeen // the record that holds the token
	readAt time.Time          // when it was read; zero: not known
	fenced bool               // the last record that was known was present; forget keeps this
}

// Write calls send with the fence record's revision to expect, or 0 for none, and retries if the record has changed. It returns
// a *Refusal, not wrapped, if the record does not admit the writer.
func (f *FencedWriter) Write(ctx context.Context, b kv.Bucket, send func(ctx context.Context, fence uint64) error) error {
	fencer, err := fencerOf(b, "write")
	if err != nil && f.Token == "" {
		return send(ctx, 0)
	}
	if err == nil {
		err = kv.ValidFencingToken(f.Token)
	}
	if err != nil {
		return err
	}
	for attempt := 0; ; attempt++ {
		seen, err := f.current(ctx, fencer)
		if err != nil {
			return fmt.Errorf("nothing stored: %w", err)
		}
		var moved error
		switch protocol.PlanFenced(f.Token != "", seen.FenceSeen) {
		case protocol.FencedAbsent:
			return &Refusal{}
		case protocol.FencedUnchecked:
			err := f.absence.Send(ctx, func(ctx context.Context) error { return send(ctx, 0) })
			if !errors.Is(err, ErrReadAgain) {
				return err
			}
			moved = err
		case protocol.FencedWrite:
			err := send(ctx, seen.Revision)
			if err == nil || !errors.Is(err, kv.ErrFenceMoved) && !errors.Is(err, kv.ErrNotWritten) {
				return err
			}
			f.forget(seen.FenceSeen)
			moved = err
			if !errors.Is(err, kv.ErrFenceMoved) {
				return err
			}
		case protocol.FencedProve:
			if _, moved, err = prove(ctx, fencer, seen); err != nil {
				return err
			}
			if moved == nil {
				return &Refusal{Installed: seen.token, Revision: seen.Revision}
			}
		default:
			return fmt.Errorf("nothing stored: %w", seen.bad)
		}
		if err := fenceBackoff(ctx, "write", attempt, moved); err != nil {
			return err
		}
	}
}

// current returns the cached record, or reads it.
func (f *FencedWriter) current(ctx context.Context, fencer kv.Fencer) (fenceRead, error) {
	f.mu.Lock()
	known, readAt, fenced := f.known, f.readAt, f.fenced
	f.mu.Unlock()
	if !readAt.IsZero() && f.fresh(time.Since(readAt)) {
		return fenceRead{FenceSeen: known}, nil
	}
	if !fenced && f.absence.Known() {
		return fenceRead{}, nil
	}
	began := time.Now()
	seen, err := readFence(ctx, fencer, f.Token)
	// An old leader may lack the record. No later write would check that, so it is confirmed here.
	if c, ok := fencer.(kv.LeaderConfirmer); ok && err == nil && !seen.Readable && (seen.Present || fenced || f.Token != "") {
		if err = c.ConfirmLeader(ctx); err == nil {
			seen, err = readFence(ctx, fencer, f.Token)
		}
	}
	if err == nil {
		f.remember(seen, began)
	}
	return seen, err
}

// remember caches the result of a read that began at the given time, if it admits the writer.
func (f *FencedWriter) remember(seen fenceRead, began time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case !seen.Present && f.Token == "":
		f.absence.sawDuring(seen.during)
		f.fenced = f.known.Present
	case seen.Holds && seen.Revision >= f.known.Revision:
		f.known, f.readAt, f.fenced = seen.FenceSeen, began, true
	}
}

// fresh reports whether a cached record of this age may be used.
func (f *FencedWriter) fresh(age time.Duration) bool {
	if age < termFenceTTL {
		return true
	}
	_, elected := elect.Tokens.TTL(f.Token)
	return !elected
}

// forget drops the cached record if it is still seen.
func (f *FencedWriter) forget(seen protocol.FenceSeen) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.known == seen {
		f.known, f.readAt = protocol.FenceSeen{}, time.Time{}
	}
}

// Pause waits before a write is repeated, with exponential backoff and jitter.
func Pause(ctx context.Context, attempt int) error {
	return backoff.Sleep(ctx, jitter.Below(backoff.Double(time.Millisecond, attempt, 128*time.Millisecond)))
}
