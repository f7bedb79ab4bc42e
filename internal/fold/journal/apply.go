package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/fold/gate"
	"github.com/typedfold/fold/internal/fold/plan"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Write carries the plan out. A step whose key was written meanwhile becomes RevertLater. After an error, the steps that
// have no revision may or may not be written. progress is called by one goroutine at a time.
// parts may be nil.
func (p *Plan) Write(
	ctx context.Context, b kv.Bucket, fenced plan.Fenced, parts *gate.Parts, progress func(written int),
) error {
	log, err := b.Info(ctx)
	if err != nil {
		return err
	}
	if err := p.h.checkLog(log); err != nil {
		return err
	}
	steps := make(map[string]*Step, len(p.Steps))
	for _, s := range p.Steps {
		if s.Verdict == protocol.RevertWrite {
			steps[s.Key] = s
		}
	}
	if len(steps) == 0 {
		return nil
	}
	if log.Last != p.Log.Last || log.Messages != p.Log.Messages || log.Bytes != p.Log.Bytes {
		if err := p.listAgain(ctx, b); err != nil {
			return fmt.Errorf("list bucket %q: %w", log.Bucket, err)
		}
	}
	written := 0
	for changes := p.changes(log); len(changes) > 0; {
		round, err := plan.Of(ctx, b, log, changes)
		if err != nil {
			return err
		}
		round.Atomic = false
		r, err := round.Write(ctx, plan.WriteOptions{
			Fenced: fenced, Parts: parts, SkipConflicts: true,
			EqualConflicts: true, // or else the next round could delete another writer's row
			Progress:       func(done, _ int) { progress(min(written+done, len(steps))) },
		})
		changes = noteOutcomes(steps, round.Changes)
		if err != nil {
			return cmp.Or(errors.Unwrap(err), err) // without the counts of this round
		}
		written += r.Written
	}
	return nil
}

// listAgain brings the last messages of the changed keys up to date. While the user read the plan, a message may have aged out,
// or a rewound log may have given its revision to another.
func (p *Plan) listAgain(ctx context.Context, b kv.Bucket) error {
	for _, k := range p.h.keys {
		k.lastOp, k.lastAt = 0, protocol.Moment{}
	}
	_, err := p.list(ctx, b)
	return err
}

// changes returns the first write of each step whose key has not been written since the journal ends.
func (p *Plan) changes(log kv.LogInfo) []plan.Change {
	changes := make([]plan.Change, 0, len(p.Steps))
	for _, s := range p.Steps {
		if s.Verdict != protocol.RevertWrite {
			continue
		}
		k := p.h.keys[s.Key]
		seen := protocol.RevertSeen{
			Head: p.h.Head, Row: s.Now.Written.Revision, Last: k.lastAt, LastIsPut: k.lastOp == kv.OpPut,
			Evicts: eviction.Of(log.Retention).Evicts(), First: log.First,
		}
		if !protocol.RevertMayWrite(seen) {
			s.Verdict = protocol.RevertLater
			continue
		}
		c := plan.Change{Kind: plan.Add, Key: s.Key, Old: plan.Stored{Op: k.lastOp, Revision: k.lastAt.Revision}}
		switch {
		case s.Then.Exists:
			c.New = plan.Value{Bytes: s.Then.Bytes, ContentType: s.Then.ContentType}
			c.New.Restore(s.Then.TTL, s.expires, log)
			c.Old.TTL, c.Old.UnixNano = s.Now.TTL, s.Now.Written.UnixNano
			if seen.LastIsPut {
				c.Kind = plan.Update
			}
		case k.lastAt.Revision == 0: // the value was evicted, and a delete can't expect that there is no message
			c.New = plan.Value{Bytes: s.Now.Bytes, ContentType: s.Now.ContentType}
		default:
			c.Kind = plan.Delete
		}
		changes = append(changes, c)
	}
	return changes
}

// noteOutcomes records the outcomes of writes in their steps. It returns the deletes of the evicted values that were put again.
func noteOutcomes(steps map[string]*Step, changes []plan.Change) (deletes []plan.Change) {
	for _, c := range changes {
		switch s := steps[c.Key]; {
		case c.State == plan.Conflict:
			s.Verdict = protocol.RevertLater
		case c.State != plan.Done:
		case !s.Then.Exists && c.Kind != plan.Delete:
			deletes = append(deletes, plan.Change{Kind: plan.Delete, Key: c.Key, Old: plan.Stored{Op: kv.OpPut, Revision: c.Revision}})
		default:
			s.Written = c.Revision
		}
	}
	return deletes
}

// Ops returns the writes for the gate. table returns gate.Op.Table and gate.Op.Indexes for a key.
func (p *Plan) Ops(table func(key string) (*rowcodec.Table, *index.Table)) (ops []gate.Op) {
	for _, s := range p.Steps {
		if s.Verdict != protocol.RevertWrite {
			continue
		}
		op := gate.Op{Old: &kv.Update{Key: s.Key}, IsPlanned: true}
		op.Key, op.Value, op.Put.ContentType = s.Key, s.Then.Bytes, s.Then.ContentType
		op.Kind, op.At = kv.BatchUpdate, kv.Revision(s.Now.Written.Revision)
		if !s.Then.Exists {
			op.Kind = kv.BatchDelete
		}
		if s.Now.Exists {
			op.Old.Op, op.Old.Value, op.Old.ContentType = kv.OpPut, s.Now.Bytes, s.Now.ContentType
		}
		op.Table, op.Indexes = table(s.Key)
		ops = append(ops, op)
	}
	return ops
}
