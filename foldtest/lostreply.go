package foldtest

import (
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// LoseNextReply loses the reply to the next write, batch or transaction that db's bucket gets from any node. The write
// is stored, but its call returns an error that matches [fold.ErrOutcomeUnknown]. If the bucket refuses that write, its
// caller gets the refusal as usual.
func LoseNextReply[T any](t testing.TB, db *fold.DB[T]) {
	t.Helper()
	lose := kvtest.Fault{At: kvtest.PointWrite, AnswerLost: true}
	switch bucket := core.Follower(db.Node).Log().(type) {
	case *kvtest.Log:
		bucket.Inject(lose)
	case *linkedBucket:
		bucket.log.Inject(lose)
	default:
		t.Fatalf("lose the next reply: the DB follows a %T, and not a bucket of foldtest", bucket)
	}
}
