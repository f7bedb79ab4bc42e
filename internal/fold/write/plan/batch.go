package plan

import (
	"context"
	"fmt"

	"github.com/typedfold/fold/runtime/kv"
)

// CheckForBatch returns an error unless the changes of a plan from Make may be sent in a batch that has other
// conditions too. newest is the highest revision that those expect.
//
// Such a condition may be on a parent row that all writers of the plan's rows rewrite. It covers the plan only if the
// parent was written before the plan read its rows. So for a later revision the rows are compared again.
func (p *Plan) CheckForBatch(ctx context.Context, newest uint64) error {
	var seen uint64
	for i := range p.Changes {
		seen = max(seen, p.Changes[i].Old.Revision, p.Changes[i].Revision)
	}
	if err := p.checkLog(ctx, seen); err != nil || newest <= p.Log.Last {
		return err
	}

	now, err := Make(ctx, p.bucket, p.request)
	if err != nil {
		return err
	}
	if key, found := firstMissed(p.Changes, now.Changes); found {
		return staleError{fmt.Errorf("key %q has changed since the plan was made: %w", key, kv.ErrConflict)}
	}
	return nil
}

// firstMissed returns the key of the first needed change that planned will not write. The planned changes need no
// comparison, since each has a condition.
func firstMissed(planned, needed []Change) (key string, found bool) {
	toWrite := make(map[string]bool, len(planned))
	for i := range planned {
		toWrite[planned[i].Key] = planned[i].State != Done
	}
	for i := range needed {
		if !toWrite[needed[i].Key] {
			return needed[i].Key, true
		}
	}
	return "", false
}
