package restore

import (
	"context"
	"errors"
	"strings"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// FirstUndone returns a key outside the checked scope that a store has changed or deleted after the bucket's message,
// or "". Following the bucket would undo that change. On a mirror, a key that the store lacks counts as deleted unless
// the journal shows otherwise. listed counts the keys that it has read from the bucket.
func FirstUndone(
	ctx context.Context, s store.Store, b kv.Bucket, scope, checked kv.Scope,
) (key string, listed uint64, _ error) {
	isUnchecked := func(key string) bool { return !checked.Contains(key) }
	c, err := Compare(ctx, s, b, Options{Scope: scope, Takes: isUnchecked})
	if errors.As(err, new(*refusal)) { // no restore could write the change back
		return "", 0, nil
	}
	if err != nil {
		return "", 0, err
	}

	// A journal that can't be read counts as none, so that it does not keep the node stopped for good.
	_ = c.FindDeletes(ctx)

	err = c.Each(ctx, func(step Step) error {
		if key == "" && step.isUndone() {
			key = strings.Clone(step.Key)
		}
		return nil
	})
	return key, uint64(len(c.listed)), errors.Join(err, ctx.Err())
}

// isUndone reports whether the bucket's value may predate a change of the store. It leaves out what ends by itself:
// the row of a session, and one that has expired.
func (s Step) isUndone() bool {
	switch s.Verdict {
	case Change:
		return s.last.digest != digestOf(s.value.Bytes, s.value.ContentType)
	case Delete:
		return !s.last.owned && !s.Expired
	case Unsure:
		return s.last.deleted || (s.mayBeDeleted && !s.last.owned)
	}
	return false
}
