package foldtest

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldstream"
)

// Projection is a fold.Projection of a stream in memory.
type Projection[P any, E proto.Message] struct {
	*fold.Projection[P]
	// Stream is the stream in memory, for Campaign, Fence, appends and further projections. Its Read and Info fail.
	Stream *foldstream.Stream[E]

	stream *stream
	failed context.Context // ends with the first error of apply
}

// OpenProjection is fold.OpenProjection on an empty stream of its own. It fails the test on an error, and closes the
// projection when the test ends.
//
//	ledger := foldtest.OpenProjection(t, ledgerv1fold.ProjectLedger, apply)
//	err := ledger.Append(t.Context(), &ledgerv1.Entry{...})
func OpenProjection[E proto.Message, Tx any, P interface{ Base() *runtime.Fold }](
	t testing.TB,
	project func(context.Context, *foldstream.Stream[E], runtime.Store, func(Tx, runtime.Record[E]) error, runtime.ProjectionOptions) (P, error),
	apply func(Tx, runtime.Record[E]) error, opts ...fold.Option,
) *Projection[P, E] {
	t.Helper()
	var zero E
	failed, fail := context.WithCancelCause(context.Background())
	t.Cleanup(func() { fail(nil) })
	p := &Projection[P, E]{stream: newStream(zero.ProtoReflect().Type()), failed: failed}
	p.Stream = foldstream.Of[E](p.stream)
	opts = append([]fold.Option{inMemory(t), func(c *fold.Config) {
		c.Events.FlushFailed = func(err error, _ int) { fail(err) }
	}}, opts...)
	var err error
	if p.Projection, err = fold.OpenProjection(t.Context(), p.Stream, dir, project, apply, opts...); err != nil {
		t.Fatal(err)
	}
	closeAtEnd(t, p.Node)
	return p
}

// Append appends the records and returns once they are applied. It returns the error of apply, or a *fold.Rejection for
// each record that apply has refused. Their Time is that of the call. No fence stops it.
func (p *Projection[P, E]) Append(ctx context.Context, records ...E) error {
	end, err := appendRecords(p.stream, records)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.failed, cancel)()
	if err := p.WaitApplied(ctx, runtime.Seq(end)); err != nil {
		if cause := context.Cause(p.failed); cause != nil {
			return cause
		}
		return err
	}
	var refused []error
	for rej, err := range p.Rejected(context.WithoutCancel(ctx)) {
		if err != nil {
			return err
		}
		if rej.Revision > end-uint64(len(records)) && rej.Revision <= end {
			refused = append(refused, rej)
		}
	}
	return errors.Join(refused...)
}
