package fold

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/internal/fold/plan"
	"github.com/typedfold/fold/internal/sys/elect"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// MaxFencingToken is the maximum length of a fencing token in bytes.
const MaxFencingToken = kv.MaxFencingToken

// fenceAttempts limits the attempts of a write or a Fence while the fence record keeps changing.
const fenceAttempts = 8

// A write checks only the revision of its fence record, and a re-created or rewound bucket can give that to another record.
// A leader's writer therefore caches its record for termFenceTTL, and a new leader waits for termSettles before it writes.
const (
	termFenceTTL = 100 * time.Millisecond
	termSettles  = 250 * time.Millisecond
)

var (
	// ErrFencedOut means that the writer's token is not the installed one.
	ErrFencedOut = errors.New("fenced out")
	// ErrNoFence means that the writer has a token, but the bucket was never fenced.
	ErrNoFence = errors.New("no fence")
	// ErrFencingToken means that a token is not valid UTF-8, or is longer than MaxFencingToken.
	ErrFencingToken = kv.ErrFencingToken
	// ErrFenceRecord means that the bucket's fence record can't be parsed.
	ErrFenceRecord = kv.ErrFenceRecord
	// ErrNotWritten means that nothing was written, for a cause outside the write: an outage, a full bucket, a missing
	// permission, a context that has ended. It is safe to repeat the write.
	ErrNotWritten = kv.ErrNotWritten

	errMixedTokens = errors.New("the writer's fencing token differs from that of the batch's first writer")
)

type (
	// FencingTokenError reports an invalid token. It matches ErrFencingToken.
	FencingTokenError = kv.FencingTokenError
	// FenceRecordError is a fence record that can't be read; it matches ErrFenceRecord.
	FenceRecordError = kv.FenceRecordError
	// NotWrittenError reports a write that was refused although its conditions held. It matches ErrNotWritten.
	NotWrittenError = kv.NotWrittenError
)

// FencedError reports a write that was refused because another token is installed. Nothing was written, and retrying does
// not help until the next Fence. It matches ErrFencedOut.
//
// It is returned only after confirming that the fence record it names was current at some moment since the write began.
type FencedError struct {
	Bucket string
	// Presented is the writer's token, Installed the bucket's; "" is none.
	Presented, Installed string
	// Revision is that of the fence record.
	Revision uint64
}

func (e *FencedError) Error() string {
	presented, installed := "no token", "no token"
	if e.Presented != "" { // it is not shown, since it may be a credential that was taken for a fencing token
		presented = "a token that is not current"
	}
	if e.Installed != "" {
		installed = fmt.Sprintf("token %q", e.Installed)
	}
	return fmt.Sprintf("bucket %q: fenced out: the writer presents %s, %s is installed at revision %d", e.Bucket, presented, installed, e.Revision)
}

func (e *FencedError) Is(target error) bool { return target == ErrFencedOut }

// Hint returns advice for the operator.
func (e *FencedError) Hint() string {
	if e.Installed == "" {
		return "the bucket's fence has no holder; to become the holder, pick a fresh token, install it with db.Fence, and pass it to fold.WithFencingToken"
	}
	if _, elected := elect.Tokens.TTL(e.Installed); elected {
		return "the bucket's writer is elected: write with the term of Lead or Campaign; if no candidate runs any more: fold fence " + e.Bucket + " --clear"
	}
	return "another writer has taken over; to take over from it, pick a fresh token, install it with db.Fence, and pass it to fold.WithFencingToken"
}

// NoFenceError reports a write with a token to a bucket without a fence record. Nothing was written. It matches ErrNoFence.
type NoFenceError struct{ Bucket, Presented string }

func (e *NoFenceError) Error() string {
	return fmt.Sprintf("bucket %q has no fence to present a token to", e.Bucket)
}

func (e *NoFenceError) Is(target error) bool { return target == ErrNoFence }

// Hint returns advice for the operator.
func (e *NoFenceError) Hint() string {
	return "install the token with db.Fence before the first write; a bucket that was re-created has lost its fence"
}

// WithFencingToken makes each write conditional on token being installed. It does not install the token; Fence does. The
// default is "", no token.
func WithFencingToken(token string) WriterOption { return tokenOption(token) }

type tokenOption string

func (t tokenOption) applyWriter(o *writerOptions) { o.token = string(t) }

// Fenced implements plan.Token, with which the fold command writes a plan.
func (t tokenOption) Fenced(b Bucket) plan.Fenced { return (&fencing{token: string(t)}).on(b) }

// Fence installs a token on the bucket, replacing any other. From then on only writers with that token can write; see
// WithFencingToken. The empty token admits only writers without one. To take over, install a fresh token and write with
// it; there is no need to read the old one.
//
// Fence returns a revision above which only writes with the token are stored, until the next Fence. It is the bucket's last one
// at some moment of the call. If the token is already installed, nothing changes. Of concurrent calls, the last in the log wins.
//
// On NATS, a token takes six seconds from the bucket's first Fence to hold, and Fence waits for that. Writers that had found no
// fence stop in that time, and their writes arrive, unless a link that was quick holds one back for over four seconds. The empty
// token needs no wait, so installing it when the bucket is set up avoids both the wait and that exception.
//
// Fence returns a *FencingTokenError for an invalid token or that of a [Term], an *UnsupportedError naming the setting if
// the bucket could lose its fence record or does not allow batches, or a *NotWrittenError. After these nothing has changed,
// unless the error matches ErrOutcomeUnknown. Then the token may or may not hold, and the call may be repeated.
//
// Fencing is concurrency control, not authorization: it does not stop clients that write without this package.
func Fence(ctx context.Context, b Bucket, token string) (Seq, error) {
	last, err := fenceBucket(ctx, b, token)
	if err != nil {
		return 0, fmt.Errorf("fence: %w", classified(err))
	}
	return Seq(last), nil
}

func fenceBucket(ctx context.Context, b Bucket, token string) (uint64, error) {
	if err := kv.ValidFencingToken(token); err != nil {
		return 0, err
	}
	if err := elect.CheckManual(token); err != nil {
		return 0, &FencingTokenError{Detail: err.Error()}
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
	last, err := bucket.SettleFirstFence(ctx, fencer, installed.Seq())
	if err != nil {
		return 0, &unsettledError{err}
	}
	return last, nil
}

// awaitEarlierFence waits until the bucket's record, if it has one, holds against writers that have found none. The revision of the
// next record is then exact. first is true if there is no record, so that the wait must follow the installation.
func awaitEarlierFence(ctx context.Context, fencer kv.Fencer, token string) (first bool, err error) {
	if _, waits := fencer.(bucket.FenceBucket); !waits || token == "" { // the empty token admits those writers
		return false, nil
	}
	seen, err := readFence(ctx, fencer, token)
	if err != nil || !seen.Present {
		return true, err
	}
	_, err = bucket.SettleFirstFence(ctx, fencer, 0)
	return false, err
}

// unsettledError means that a token is installed, but may not hold yet. It matches ErrOutcomeUnknown.
type unsettledError struct{ err error }

func (e *unsettledError) Error() string {
	return "the token is installed, but may not hold yet: " + e.err.Error()
}

func (e *unsettledError) Is(target error) bool { return target == ErrOutcomeUnknown }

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
			err = bucket.CheckFirstFence(ctx, fencer)
		}
		if errors.Is(err, bucket.ErrAgesOut) {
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

func fencerOf(b Bucket, op string) (kv.Fencer, error) {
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
}

// readFence reads the fence record and compares it with token.
func readFence(ctx context.Context, f kv.Fencer, token string) (fenceRead, error) {
	rec, err := f.FenceRecord(ctx)
	switch {
	case errors.Is(err, kv.ErrKeyNotFound):
		return fenceRead{}, nil
	case errors.Is(err, kv.ErrFenceRecord):
		return fenceRead{FenceSeen: protocol.FenceSeen{Present: true}, bad: err}, nil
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
		return kv.Version{}, nil, fmt.Errorf("nothing stored: cannot confirm the installed token: %v: %w", err, cmp.Or(ctx.Err(), ErrNotWritten))
	case err != nil:
		return kv.Version{}, nil, fmt.Errorf("nothing stored: %w", err)
	}
	if !protocol.FenceProved(seen.FenceSeen, protocol.FenceProof{Stored: true, Expected: seen.Revision}) {
		return kv.Version{}, nil, fmt.Errorf("nothing stored: a proof of revision %d: %w", seen.Revision, ErrNotWritten)
	}
	return last, nil, nil
}

// fenceBackoff waits before the next attempt, or returns an error after the last.
func fenceBackoff(ctx context.Context, op string, attempt int, last error) error {
	if attempt+1 >= fenceAttempts {
		return &kv.NotWrittenError{Op: op, Attempts: attempt + 1, Err: last}
	}
	if err := pause(ctx, attempt); err != nil {
		return fmt.Errorf("nothing stored: %w", errors.Join(err, last))
	}
	return nil
}

// fencing is one writer's token and cached fence record. It is safe for concurrent use.
type fencing struct {
	token   string
	absence bucket.FenceAbsence // only without a token

	mu     sync.Mutex
	known  protocol.FenceSeen // the record that holds the token
	readAt time.Time          // when it was read; zero: not known
	fenced bool               // the last record that was known was present; forget keeps this
}

// write calls send with the fence record's revision to expect, or 0 for none, and retries if the record has changed.
func (f *fencing) write(ctx context.Context, b Bucket, send func(ctx context.Context, fence uint64) error) error {
	fencer, err := fencerOf(b, "write")
	if err != nil && f.token == "" {
		return send(ctx, 0)
	}
	if err == nil {
		err = kv.ValidFencingToken(f.token)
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
		switch protocol.PlanFenced(f.token != "", seen.FenceSeen) {
		case protocol.FencedAbsent:
			return &NoFenceError{Bucket: b.Name(), Presented: f.token}
		case protocol.FencedUnchecked:
			err := f.absence.Send(ctx, func(ctx context.Context) error { return send(ctx, 0) })
			if !errors.Is(err, bucket.ErrReadAgain) {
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
				return &FencedError{Bucket: b.Name(), Presented: f.token, Installed: seen.token, Revision: seen.Revision}
			}
		default:
			return fmt.Errorf("nothing stored: %w", seen.bad)
		}
		if err := fenceBackoff(ctx, "write", attempt, moved); err != nil {
			return err
		}
	}
}

// on returns write for one bucket.
func (f *fencing) on(b Bucket) plan.Fenced {
	return func(ctx context.Context, send func(context.Context, uint64) error) error {
		return f.write(ctx, b, send)
	}
}

// delete is b.Delete under the fence.
func (f *fencing) delete(ctx context.Context, b Bucket, key string, o kv.DeleteOptions) (deleted kv.Version, err error) {
	err = f.write(ctx, b, func(ctx context.Context, fence uint64) (err error) {
		o.Fence = fence
		deleted, err = b.Delete(ctx, key, o)
		return err
	})
	return deleted, err
}

// current returns the cached record, or reads it.
func (f *fencing) current(ctx context.Context, fencer kv.Fencer) (fenceRead, error) {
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
	seen, err := readFence(ctx, fencer, f.token)
	// An old leader may lack the record. No later write would check that, so it is confirmed here.
	if c, ok := fencer.(kv.LeaderConfirmer); ok && err == nil && !seen.Readable && (seen.Present || fenced || f.token != "") {
		if err = c.ConfirmLeader(ctx); err == nil {
			seen, err = readFence(ctx, fencer, f.token)
		}
	}
	if err == nil {
		f.remember(seen.FenceSeen, began)
	}
	return seen, err
}

// remember caches the result of a read that began at the given time, if it admits the writer.
func (f *fencing) remember(seen protocol.FenceSeen, began time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case !seen.Present && f.token == "":
		f.absence.Saw(began)
		f.fenced = f.known.Present
	case seen.Holds && seen.Revision >= f.known.Revision:
		f.known, f.readAt, f.fenced = seen, began, true
	}
}

// fresh reports whether a cached record of this age may be used.
func (f *fencing) fresh(age time.Duration) bool {
	if age < termFenceTTL {
		return true
	}
	_, elected := elect.Tokens.TTL(f.token)
	return !elected
}

// forget drops the cached record if it is still seen.
func (f *fencing) forget(seen protocol.FenceSeen) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.known == seen {
		f.known, f.readAt = protocol.FenceSeen{}, time.Time{}
	}
}
