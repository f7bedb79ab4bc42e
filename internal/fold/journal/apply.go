package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Write carries the plan out. A step whose key was written meanwhile becomes RevertLater, and holds back the
// rest of its batch. After an error, the steps that have no revision may or may not be written. progress is called
// by one goroutine at a time. parts may be nil.
func (p *Plan) Write(
	ctx context.Context, b kv.Bucket, fenced gate.Fenced, parts *gate.Parts, progress func(written int),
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
	p.checkKeys(log)
	if p.surrounded != nil {
		if b, log, err = originOf(ctx, b, log); err != nil {
			return err
		}
	}

	return p.writeChanges(ctx, b, log, steps, plan.WriteOptions{
		Fenced: fenced, Parts: parts, SkipConflicts: true, EqualConflicts: true,
		Progress: func(done, _ int) { progress(done) },
	})
}

// writeChanges writes the pending steps, and records their outcomes.
func (p *Plan) writeChanges(
	ctx context.Context, b kv.Bucket, log kv.LogInfo, steps map[string]*Step, o plan.WriteOptions,
) error {
	changes := p.changes(log)
	if len(changes) == 0 {
		return nil
	}
	writes, err := plan.Of(ctx, b, log, changes)
	if err != nil {
		return err
	}
	writes.Atomic = false
	r, err := writes.Write(ctx, o)
	var held []*Step
	for _, c := range writes.Changes {
		s := steps[c.Key]
		switch {
		case c.Held:
			held = append(held, s)
		case c.State == plan.Conflict:
			s.Verdict = protocol.RevertLater
		case c.State == plan.Done:
			s.Written, s.done = c.Revision, true
		}
	}
	if r.Conflicts > 0 {
		p.KeepBatchesWhole()
	}
	for _, s := range held {
		s.hold()
	}
	return cmp.Or(errors.Unwrap(err), err) // without the counts
}

// listAgain brings the last messages of the changed keys up to date. While the user read the plan, a message may have aged out,
// or a rewound log may have given its revision to another.
func (p *Plan) listAgain(ctx context.Context, b kv.Bucket) error {
	for _, k := range p.h.keys {
		k.lastOp, k.lastAt, k.isBuried = 0, protocol.Moment{}, false
	}
	_, err := p.list(ctx, b)
	return err
}

// checkKeys takes the write away from each step whose key has been written since the journal ends.
func (p *Plan) checkKeys(log kv.LogInfo) {
	found := false
	for _, s := range p.Steps {
		if !s.isPending() {
			continue
		}
		k := p.h.keys[s.Key]
		seen := protocol.RevertSeen{
			Head: p.h.Head, Row: s.Now.Written.Revision, Last: k.lastAt, LastIsPut: k.lastOp == kv.OpPut,
			Evicts: eviction.Of(log.Retention).Evicts(), First: log.First,
		}
		if k.isBuried && k.lastAt.Revision > p.h.Head.Revision { // as if the value had only expired
			seen.Last = protocol.Moment{}
		}
		if !protocol.RevertMayWrite(seen) {
			s.Verdict, found = protocol.RevertLater, true
		}
	}
	if found {
		p.KeepBatchesWhole()
	}
}

// changes returns the writes of the steps.
func (p *Plan) changes(log kv.LogInfo) []plan.Change {
	changes := make([]plan.Change, 0, len(p.Steps))
	for _, s := range p.Steps {
		if !s.isPending() {
			continue
		}
		k := p.h.keys[s.Key]
		c := plan.Change{Kind: plan.Delete, Key: s.Key, Unit: s.unit}
		c.Old = plan.Stored{Op: k.lastOp, Revision: k.lastAt.Revision}
		if s.Then.Exists {
			c.Kind, c.New = plan.Add, plan.Value{Bytes: s.Then.Bytes, ContentType: s.Then.ContentType}
			c.New.Restore(s.Then.TTL, s.expires, log)
			c.Old.TTL, c.Old.UnixNano = s.Now.TTL, s.Now.Written.UnixNano
			if k.lastOp == kv.OpPut {
				c.Kind = plan.Update
			}
		}
		changes = append(changes, c)
	}
	return changes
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
