package fold

import (
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/node/place"
	runtime "github.com/typedfold/fold/runtime"
)

// Projection holds tables that are computed from the records of a stream. It is safe for concurrent use.
// [OpenProjection] returns one. The embedded [Node] has the rarer methods, such as Replay and Export.
type Projection[P any] struct {
	*Node
	// Tables has a field for each table, and the method Decide, which appends records if the rows it read are current.
	Tables P
}

// OpenProjection is [Open] for the tables that apply computes from a stream. project is generated:
//
//	ledger, err := fold.OpenProjection(ctx, stream, "data", ledgerv1fold.ProjectLedger, apply)
//
// Each record has its effect exactly once, so apply must depend only on the record and the rows. To refuse a record and go
// on, it returns [RejectRecord]. A new node waits until the stream exists.
func OpenProjection[S, Tx, R any, P interface{ Base() *runtime.Fold }](
	ctx context.Context, stream S, dir string,
	project func(context.Context, S, runtime.Store, func(Tx, R) error, runtime.ProjectionOptions) (P, error),
	apply func(Tx, R) error, opts ...Option,
) (*Projection[P], error) {
	c, p := new(Config), new(Projection[P])
	err := configure(c, opts)
	if err == nil && (c.create || c.also != nil || c.artifacts || c.joins) {
		err = errors.New("options CreateBucket, Also, Artifacts and Join are for buckets")
	}
	start := func(place *place.Place) (*Node, error) {
		return streamReloader(place.Path, c, stream).startNode(ctx, func(error) error { return nil }, func(store runtime.Store) (_ *runtime.Fold, err error) {
			o := runtime.ProjectionOptions{Options: c.Options, Version: c.Version, Tables: c.tables}
			if p.Tables, err = project(ctx, stream, place.Wrap(store), apply, o); err != nil {
				return nil, err
			}
			return p.Tables.Base(), nil
		})
	}
	if err == nil {
		p.Node, err = inPlace(ctx, dir, c, start)
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", dir, err)
	}
	return p, nil
}
