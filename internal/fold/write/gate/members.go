package gate

import (
	"cmp"
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime/kv"
)

// This file keeps an update from dropping the JSON members that its schema lacks, since they are another program's.

// keepMembers gives each operation with a Patch the value that it is to have. It reads only the rows that the writer's
// node lacks at the expected revision.
func (a *admission) keepMembers(ctx context.Context) error {
	var unread []int
	for i := range a.ops {
		op := &a.ops[i]
		if op.Patch == nil {
			continue
		}
		old := op.Old
		if own, ok := a.Rows.(OwnRows); ok && old == nil {
			old = own.Value(op.Key)
		}
		if !op.patch(old) {
			unread = append(unread, i)
		}
	}
	if len(unread) == 0 {
		return nil
	}

	var reads errgroup.Group
	reads.SetLimit(oldReads)
	errs := make([]error, len(unread))
	for n, i := range unread {
		reads.Go(func() error {
			last, err := a.lastMessage(ctx, a.ops[i].Key)
			if err != nil {
				errs[n] = a.refuse(i, bucket.NotWritten(fmt.Errorf("read the row's other members: %w", err)))
			} else if a.ops[i].patch(last) {
				a.ops[i].Old = last // which spares the later rules a read
			}
			return nil
		})
	}
	_ = reads.Wait() // errs has the errors, in the order of the operations
	return cmp.Or(errs...)
}

// patch applies Patch once, and reports whether old, which may be nil, is the value that the operation expects.
func (op *Op) patch(old *kv.Update) bool {
	isExpected := old != nil && old.Op == kv.OpPut && old.Version == op.At
	if isExpected {
		op.Value, op.Patch = op.Patch(old), nil
	}
	return isExpected
}
