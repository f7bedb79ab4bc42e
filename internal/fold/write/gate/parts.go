package gate

import (
	"context"
	"slices"

	"github.com/typedfold/fold/internal/fold/write/unique"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/runtime/kv"
)

// Parts sends operations that have been admitted as a whole, and gives each part its claims. A plan may take longer
// than a claim lasts. Parts is for one goroutine.
type Parts struct {
	gate    Gate
	ops     []Op
	byKey   map[string]int
	checked *checked
	explain func(error) error
}

// Parts returns nil if no operation has a unique value to claim. explain turns a refusal into the caller's error.
func (g Gate) Parts(ops []Op, explain func(refusal error) error) *Parts {
	if !slices.ContainsFunc(ops, func(op Op) bool { return op.Indexes.HasUnique() }) {
		return nil
	}
	p := &Parts{gate: g, ops: ops, byKey: make(map[string]int, len(ops)), explain: explain}
	for i := range ops {
		p.byKey[ops[i].Key] = i
	}
	return p
}

// CheckedTo records that the caller has compared the values with the whole table as of a revision. It returns p, which
// may be nil.
func (p *Parts) CheckedTo(revision uint64) *Parts {
	if p != nil {
		p.checked = &checked{upTo: revision, listings: map[*index.Table]*unique.Listing{}}
	}
	return p
}

// Part is some of the operations.
type Part struct {
	// Unsent returns those that are not stored yet.
	Unsent func() []kv.BatchOp
	// IsOpen, if not nil, reports whether the operation on a key, in any part, is still to be stored.
	IsOpen func(key string) bool
	// Send sends those that Unsent returns.
	Send Send
}

// Send sends a part until it is stored or refused. p may be nil.
func (p *Parts) Send(ctx context.Context, part Part) (kv.Version, error) {
	if p == nil {
		return part.Send(ctx)
	}
	memo, err := memoOf(ctx, p.gate.Bucket)
	if err != nil {
		return kv.Version{}, bucket.NotWritten(err)
	}
	if memo == nil {
		return part.Send(ctx)
	}

	c := &claimant{admission: &admission{memo: memo}, checked: p.checked}
	c.next = func() *admission { return p.admission(part, c.memo) }
	c.admission = c.next()

	var sendErr error
	last, err := c.write(ctx, func(ctx context.Context) (last kv.Version, _ error) {
		last, sendErr = part.Send(ctx)
		return last, sendErr
	})
	if refused, ok := err.(*kv.BatchError); ok && err != sendErr {
		refused.Index = p.byKey[refused.Key]
		err = p.explain(refused)
	}
	return last, err
}

func (p *Parts) admission(part Part, memo *unique.Memo) *admission {
	a := &admission{Gate: p.gate, memo: memo}
	a.isOpen = func(key string) bool {
		i, ok := p.byKey[key]
		return ok && part.IsOpen != nil && (p.ops[i].Kind == kv.BatchDelete || part.IsOpen(key))
	}
	for _, unsent := range part.Unsent() {
		op := p.ops[p.byKey[unsent.Key]]
		op.BatchOp = unsent
		a.ops = append(a.ops, op)
		a.addValues(len(a.ops) - 1)
	}
	a.indexKeys()
	return a
}
