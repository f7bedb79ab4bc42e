package fold

import (
	"context"

	runtime "github.com/typedfold/fold/runtime"
)

// Seq is a revision of the bucket, without a key.
type Seq = runtime.Seq

// Revision is a [Rev] or a [Seq].
type Revision = runtime.Revision

// WriterOption configures the writes of the tables that [DB.With] returns.
type WriterOption = runtime.WriterOption

// DeleteOption configures a table's Delete.
type DeleteOption = runtime.DeleteOption

// At has Delete remove the row only if it is still at rev. Otherwise the error matches [ErrConflict].
func At[K Key](rev Rev[K]) DeleteOption { return runtime.At(rev) }

// WithMutateAttempts sets how often Mutate tries before it returns a conflict.
func WithMutateAttempts(n int) WriterOption { return runtime.WithMutateAttempts(n) }

// WithFencingToken makes each write conditional on token being the bucket's. [DB.Fence] installs a token.
func WithFencingToken(token string) WriterOption { return runtime.WithFencingToken(token) }

// Fence installs a token on the bucket, in place of any other. From then on only writes with that token succeed; see
// [WithFencingToken]. The empty token admits only writes without one. A bucket's first other token takes six seconds.
//
// Fence returns a revision after which, until the next Fence, this library stores only writes with the token. Pass it to
// WaitApplied before you read. Other NATS clients are not locked out. Nor, at a bucket's first fence, is a write that the
// network delays for over four seconds. After [ErrOutcomeUnknown], call Fence again.
func (db *DB[T]) Fence(ctx context.Context, token string) (Seq, error) {
	return runtime.Fence(ctx, db.bucket, token)
}
