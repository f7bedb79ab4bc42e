package lease

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// ErrTTLTooShort means that a TTL is below one second.
var ErrTTLTooShort = errors.New("lease ttl too short")

// Bucket is the part of kv.Bucket that a lease uses: leader reads and conditional writes. Don't use the exported
// bucket, whose folds would see the lease's key.
type Bucket interface {
	Entry(ctx context.Context, key string) (kv.Entry, error)
	Create(ctx context.Context, key string, value []byte, o kv.PutOptions) (kv.Version, error)
	Update(ctx context.Context, key string, value []byte, at kv.Version, o kv.PutOptions) (kv.Version, error)
	Delete(ctx context.Context, key string, o kv.DeleteOptions) (kv.Version, error)
}

// Options configures a Lease.
type Options struct {
	Bucket Bucket
	// Key is the lease's key. It must be the same on all nodes.
	Key string
	// Holder is this node's unique name: at most 256 bytes of printable text.
	Holder string
	// Now returns the current time. The default is time.Now.
	Now func() time.Time
}

const maxHolder = 256

// Validate returns an error if an option is missing or invalid.
func (o Options) Validate() error {
	switch {
	case o.Bucket == nil:
		return errors.New("lease: no bucket")
	case o.Holder == "":
		return errors.New("lease: no holder; name this node")
	case len(o.Holder) > maxHolder:
		return fmt.Errorf("lease: holder of %d bytes, at most %d", len(o.Holder), maxHolder)
	case !printable(o.Holder):
		return fmt.Errorf("lease: holder %q is not printable text", o.Holder)
	}
	if err := kv.ValidKey(o.Key); err != nil {
		return fmt.Errorf("lease: %w", err)
	}
	return nil
}

// printable reports whether s is printable UTF-8, which all JSON encoders write identically.
func printable(s string) bool {
	if !utf8.ValidString(s) {
		return false
	}
	for _, r := range s {
		if !strconv.IsPrint(r) {
			return false
		}
	}
	return true
}

// Lease is one node's view of a lease. It is safe for concurrent use.
type Lease struct {
	bucket Bucket
	key    string
	holder string
	now    func() time.Time
}

// New returns a Lease. It does not access the bucket.
func New(o Options) (*Lease, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	return &Lease{bucket: o.Bucket, key: o.Key, holder: o.Holder, now: o.Now}, nil
}

// CorruptError means that the lease's value is not a valid record. TryAcquire replaces such a value.
type CorruptError struct {
	Key     string
	Version kv.Version
	Err     error
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("lease %q: revision %v is not a valid record: %v", e.Key, e.Version, e.Err)
}

func (e *CorruptError) Unwrap() error { return e.Err }

// Hint returns advice for the operator.
func (e *CorruptError) Hint() string {
	return "the next export round replaces the record; check that no other program writes this key"
}

// TTLError reports a TTL below one second, the resolution of a record. It matches ErrTTLTooShort.
type TTLError struct{ TTL time.Duration }

func (e *TTLError) Error() string {
	return fmt.Sprintf("lease ttl %v is below 1s: it would expire immediately", e.TTL)
}

func (e *TTLError) Is(target error) bool { return target == ErrTTLTooShort }

// Hint returns advice for the operator.
func (e *TTLError) Hint() string {
	return "set a TTL that covers an export and its upload, usually minutes"
}

// Current returns the stored record, even if it has expired, or false if there is none. It returns a *CorruptError for
// an invalid record.
func (l *Lease) Current(ctx context.Context) (r Record, ok bool, err error) {
	e, found, err := l.read(ctx)
	if err != nil {
		return Record{}, false, fmt.Errorf("lease %q: read: %w", l.key, err)
	}
	if !found || e.IsTombstone() {
		return Record{}, false, nil
	}
	if r, err = ParseRecord(e.Value); err != nil {
		return Record{}, false, &CorruptError{Key: l.key, Version: e.Version, Err: err}
	}
	return r, true, nil
}

// TryAcquire tries to take the lease for ttl, truncated to seconds. It returns false and no error if another node holds
// the lease or wins the race. After an error that matches kv.ErrOutcomeUnknown the record may have been written, and
// then blocks all nodes until it expires. After any other error it was not.
func (l *Lease) TryAcquire(ctx context.Context, ttl time.Duration) (g *Guard, won bool, err error) {
	if ttl < time.Second {
		return nil, false, &TTLError{TTL: ttl}
	}
	seen, found, err := l.read(ctx)
	if err != nil {
		return nil, false, fmt.Errorf("lease %q: acquire: %w", l.key, err)
	}
	now := l.seconds()
	in := protocol.LeaseSeen{Present: found && !seen.IsTombstone(), Now: now}
	if in.Present {
		r, err := ParseRecord(seen.Value)
		in.Readable, in.Acquired, in.Expires = err == nil, r.AcquiredAtUnix, r.ExpiresAtUnix
		in.Stored = uint64(max(seen.UnixNano, 0)) / uint64(time.Second)
	}
	if protocol.NextLeaseStep(in) == protocol.LeaseLost {
		return nil, false, nil
	}
	r := Record{HolderID: l.holder, AcquiredAtUnix: now, ExpiresAtUnix: now + uint64(ttl/time.Second)}
	at, won, err := l.store(ctx, r, seen.Version)
	if err != nil {
		return nil, false, fmt.Errorf("lease %q: acquire: %w", l.key, err)
	}
	if !won {
		return nil, false, nil
	}
	return &Guard{lease: l, record: r, at: at}, true, nil
}

// seconds returns the time in Unix seconds, clamped at 0 because the record is unsigned.
func (l *Lease) seconds() uint64 { return uint64(max(l.now().Unix(), 0)) }

// read returns the key's last message, which may be a tombstone, or false if there is none.
func (l *Lease) read(ctx context.Context) (e kv.Entry, found bool, err error) {
	e, err = l.bucket.Entry(ctx, l.key)
	if errors.Is(err, kv.ErrKeyNotFound) {
		return kv.Entry{}, false, nil
	}
	return e, err == nil, err
}

// store writes r if the key is at version seen, which is unknown for a new key. stored is false after a conflict.
func (l *Lease) store(ctx context.Context, r Record, seen kv.Version) (at kv.Version, stored bool, err error) {
	value, err := r.Encode()
	if err != nil {
		return kv.Version{}, false, err
	}
	send := func() (kv.Version, error) {
		if seen.IsUnknown() {
			return l.bucket.Create(ctx, l.key, value, kv.PutOptions{})
		}
		return l.bucket.Update(ctx, l.key, value, seen, kv.PutOptions{})
	}
	return l.settle(ctx, seen, send, func(e kv.Entry, found bool) bool {
		return found && !e.IsTombstone() && bytes.Equal(e.Value, value)
	})
}

// sendAttempts limits the attempts of a write that gets no reply.
const sendAttempts = 3

// settle sends a conditional write until its outcome is known. After a lost reply it reads the key from the leader. If
// the version is still seen, it retries. Otherwise the write can no longer succeed, and mine reports whether it already
// did.
func (l *Lease) settle(ctx context.Context, seen kv.Version, send func() (kv.Version, error), mine func(kv.Entry, bool) bool) (at kv.Version, stored bool, err error) {
	for attempt := 1; ; attempt++ {
		at, sent := send()
		switch {
		case sent == nil:
			return at, true, nil
		case attempt == 1 && refused(sent):
			return kv.Version{}, false, nil
		case attempt == 1 && !errors.Is(sent, kv.ErrOutcomeUnknown):
			return kv.Version{}, false, sent
		case !refused(sent) && !errors.Is(sent, kv.ErrOutcomeUnknown):
			return kv.Version{}, false, fmt.Errorf("%w: %w", kv.ErrOutcomeUnknown, bucket.Unclassified(sent))
		}
		e, err := bucket.CurrentEntry(ctx, l.bucket, l.key)
		if err != nil {
			sent, err = bucket.Unclassified(sent), bucket.Unclassified(err)
			return kv.Version{}, false, fmt.Errorf("%w: %w, and the key can't be read: %w", kv.ErrOutcomeUnknown, sent, err)
		}
		if e.Version != seen {
			return e.Version, mine(e, !e.Version.IsUnknown()), nil
		}
		if attempt == sendAttempts {
			return kv.Version{}, false, fmt.Errorf("after %d attempts: %w", attempt, sent)
		}
	}
}

// refused reports whether err is a version conflict.
func refused(err error) bool { return errors.Is(err, kv.ErrConflict) }
