package ahead

import (
	"context"

	"github.com/typedfold/fold/internal/fold/recovery/restore"
	"github.com/typedfold/fold/internal/fold/recovery/shares"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/runtime/kv"
)

// Unchecked returns a key because of which a stopped fold must not follow a permit, or "". The permit would undo the
// fold's row or delete of that key, and the operator was not shown that. listed counts the keys read from the log.
func Unchecked(ctx context.Context, f *follower.Follower, p Permit) (key string, listed uint64, _ error) {
	key, listed, err := f.MissingRow(ctx, p.Checked, p.Revision)
	bucket, isBucket := f.Log().(kv.Bucket)
	if key != "" || err != nil || !isBucket || p.Checked.Covers(f.Scope()) {
		return key, listed, err
	}

	key, more, err := restore.FirstUndone(ctx, f.Store(), bucket, f.Scope(), p.Checked)
	return key, listed + more, err
}

// MostlyLost is like Unchecked, but returns a key only if the log lacks most rows of the fold.
func MostlyLost(ctx context.Context, f *follower.Follower) (key string, listed uint64, _ error) {
	bucket, isBucket := f.Log().(kv.Bucket)
	if !isBucket {
		return "", 0, nil
	}
	s, err := restore.CompareShare(ctx, f.Store(), bucket, f.Scope(), shares.Region{})
	if _, _, isUnfit := restore.Refusal(err); isUnfit { // no recovery could write the rows back
		return "", 0, nil
	} else if err != nil {
		return "", 0, err
	}

	if s.Add.Count > s.Same+s.Change.Count+uint64(len(s.Later)) {
		key = s.Add.Examples[0]
	}
	return key, s.Log.Subjects, nil
}
