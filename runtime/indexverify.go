package fold

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/store"
)

// MaxIndexProblems is the most differences that an IndexReport lists.
const MaxIndexProblems = 20

// IndexReport is the result of VerifyIndexes.
type IndexReport struct {
	// Indexes, Rows and Entries count what was checked.
	Indexes, Rows, Entries uint64
	// Problems holds the first MaxIndexProblems differences. Found counts all of them.
	Problems []*IndexError
	Found    uint64
}

// Err returns nil if there are no differences. Otherwise the error wraps each of Problems, and matches store.ErrCorrupt.
func (r *IndexReport) Err() error {
	if r.Found == 0 {
		return nil
	}
	errs := make([]error, len(r.Problems))
	for i, p := range r.Problems {
		errs[i] = p
	}
	return fmt.Errorf("indexes disagree with the rows in %d places: %w", r.Found, errors.Join(errs...))
}

// VerifyIndexes compares the indexes of all tables with the rows, both ways, in one snapshot while the fold runs.
// Differences go into the report; an error means that a read failed.
func (f *Fold) VerifyIndexes(ctx context.Context) (*IndexReport, error) {
	snap, err := f.snapshot()
	if err != nil {
		return nil, fmt.Errorf("verify indexes: %w", err)
	}
	defer func() { _ = snap.Close() }()
	return verifyIndexes(ctx, snap, indexesOf(f.sink.tables))
}

// VerifyIndexesOf is Fold.VerifyIndexes for a store that no fold has open. It needs only the descriptors of the bucket's
// tables, and skips those without indexes.
func VerifyIndexesOf(ctx context.Context, g store.Getter, messages ...protoreflect.MessageDescriptor) (*IndexReport, error) {
	var all []*index.Table
	for _, md := range messages {
		c, err := rowcodec.Compile(dynamicpb.NewMessageType(md))
		if err != nil {
			return nil, fmt.Errorf("verify indexes: %w", err)
		}
		x, err := index.Compile(c, nil)
		if err != nil {
			return nil, fmt.Errorf("verify indexes: %w", err)
		}
		if x != nil {
			all = append(all, x)
		}
	}
	return verifyIndexes(ctx, g, all)
}

// CheckIndexes checks, without descriptors, that each entry of a built index refers to a key that has a row. Only
// VerifyIndexes and VerifyIndexesOf find missing entries and wrong values. unmarked counts the entries of no built index:
// a crash during a rebuild leaves some, and the next start removes them.
func CheckIndexes(ctx context.Context, g store.Getter) (r *IndexReport, unmarked uint64, err error) {
	r, unmarked, err = indexReport(g, func(v *index.Verifier) error { return v.CheckKeys(ctx) })
	if err != nil {
		err = fmt.Errorf("check indexes: %w", err)
	}
	return r, unmarked, err
}

func verifyIndexes(ctx context.Context, g store.Getter, tables []*index.Table) (*IndexReport, error) {
	r, _, err := indexReport(g, func(v *index.Verifier) error {
		for _, x := range tables {
			if err := v.Verify(ctx, x); err != nil {
				return err
			}
		}
		return nil
	})
	return r, err
}

// indexReport returns what check finds.
func indexReport(g store.Getter, check func(*index.Verifier) error) (r *IndexReport, unmarked uint64, err error) {
	r = &IndexReport{}
	v := index.Verifier{Store: g, OnProblem: func(table, name, key string, p index.Problem) {
		r.Found++
		if len(r.Problems) < MaxIndexProblems {
			r.Problems = append(r.Problems, &IndexError{Table: table, Index: name, Key: key, Problem: IndexProblem(p)})
		}
	}}
	if err := check(&v); err != nil {
		return nil, 0, err
	}
	r.Indexes, r.Rows, r.Entries = v.Indexes, v.Rows, v.Entries
	return r, v.Unmarked, nil
}
