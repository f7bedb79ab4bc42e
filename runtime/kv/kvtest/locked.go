package kvtest

import (
	"context"
	"iter"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime/kv"
)

// put stores a value whose conditions hold. The caller has the lock.
func (l *Log) put(ctx context.Context, key string, value []byte, o kv.PutOptions) (uint64, error) {
	if err := bucket.Verify(ctx, key, locked{l}); err != nil {
		return 0, err
	}
	return l.write(key, value, putHeader(o)), nil
}

// locked implements bucket.Locked for a caller that has the lock.
type locked struct{ log *Log }

func (l locked) Last(key string) *kv.Update {
	if m := l.log.lastOf(key); m != nil {
		return &m.update
	}
	return nil
}

func (l locked) After(revision uint64) iter.Seq[*kv.Update] {
	return func(yield func(*kv.Update) bool) {
		for _, m := range l.log.msgs[min(revision, l.log.last()):] {
			if m == l.log.lastOf(m.update.Key) && !yield(&m.update) {
				return
			}
		}
	}
}
