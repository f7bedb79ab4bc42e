package kvtest

import (
	"context"
	"fmt"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

var _ kv.Fencer = (*Log)(nil)

// FenceRecord reads the fence record.
func (l *Log) FenceRecord(ctx context.Context) (kv.FenceRecord, error) {
	e, err := l.read(ctx, "fence record", kv.FenceKey(0))
	if err != nil {
		return kv.FenceRecord{}, err
	}
	return kv.ReadFenceRecord(l.opts.Bucket, &e)
}

// InstallFence writes the fence record atomically.
func (l *Log) InstallFence(ctx context.Context, token string) (kv.Version, error) {
	return l.installFence(ctx, token, nil)
}

// ReplaceFence writes the fence record if the one at revision is current.
func (l *Log) ReplaceFence(ctx context.Context, token string, revision uint64) (kv.Version, error) {
	return l.installFence(ctx, token, &revision)
}

func (l *Log) installFence(ctx context.Context, token string, after *uint64) (kv.Version, error) {
	const op = "install fence"
	value, err := kv.FenceValue(token)
	if err != nil {
		return kv.Version{}, fmt.Errorf("%s: %w", op, err)
	}
	return l.reserved(ctx, op, func() (rev uint64, err error) {
		if l.limits.MaxAge > 0 && !l.limits.AllowTTL {
			return 0, &kv.UnsupportedError{Op: "fence", Setting: "MessageTTL", Detail: fmt.Sprintf("bucket %q would lose its fence record after %v", l.opts.Bucket, l.limits.MaxAge)}
		}
		if l.limits.MaxAge > 0 && l.limits.MarkerTTL == 0 && token != "" {
			detail := fmt.Sprintf("bucket %q has a max age and no age-out markers, so a restart of nats-server would remove its fence record", l.opts.Bucket)
			return 0, &kv.UnsupportedError{Op: "fence", Setting: "MarkerTTL", Detail: detail}
		}
		if l.limits.MaxMessages > 0 {
			return 0, &kv.UnsupportedError{Op: "fence", Setting: "DiscardOld", Detail: fmt.Sprintf("bucket %q discards its oldest messages", l.opts.Bucket)}
		}
		if now := l.fenceRevision(); after != nil && !protocol.TermInstalls(*after, now) {
			return 0, &kv.FenceMovedError{Bucket: l.opts.Bucket, Key: kv.FenceKey(0), Want: *after, Got: now}
		}
		for i := range protocol.FenceKeys {
			rev = l.write(kv.FenceKey(i), value, header{forever: true})
		}
		return rev, nil
	})
}

// ProveFence writes a check key if the record at revision is current.
func (l *Log) ProveFence(ctx context.Context, revision uint64) (kv.Version, error) {
	return l.reserved(ctx, "prove fence", func() (uint64, error) {
		if err := l.checkFence(ctx, revision); err != nil {
			return 0, err
		}
		return l.write(kv.CheckKey(0), []byte("0"), header{}), nil
	})
}

// reserved runs do, which writes reserved keys, under the log's lock.
func (l *Log) reserved(ctx context.Context, op string, do func() (uint64, error)) (kv.Version, error) {
	e, err := l.enter(ctx, PointWrite, op)
	if err != nil {
		return kv.Version{}, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expire()
	rev, err := do()
	if err != nil {
		return kv.Version{}, fmt.Errorf("%s: %w", op, err)
	}
	if e.answerLost {
		return kv.Version{}, fmt.Errorf("%s: %w: %w", op, kv.ErrOutcomeUnknown, context.DeadlineExceeded)
	}
	return kv.Revision(rev), nil
}

// checkFence returns an error unless revision is 0 or that of the current fence record. A write that relies on finding no
// record is checked too. So the first fence holds at once, and tests don't have to wait for it as they do with NATS.
func (l *Log) checkFence(ctx context.Context, revision uint64) error {
	_, expectsNone := bucket.FenceReadOf(ctx)
	if revision == 0 && !expectsNone {
		return nil
	}
	if now := l.fenceRevision(); now != revision {
		return &kv.FenceMovedError{Bucket: l.opts.Bucket, Key: kv.FenceKey(0), Want: revision, Got: now}
	}
	return nil
}

// fenceRevision returns the revision of the fence record, or 0 if there is none.
func (l *Log) fenceRevision() uint64 {
	if m := l.lastOf(kv.FenceKey(0)); m != nil {
		return m.update.Version.Seq()
	}
	return 0
}
