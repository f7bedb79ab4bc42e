package gate

import (
	"context"
	"errors"
	"slices"

	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/runtime/kv"
)

// This file sends admitted operations by the rules of their sessions, which are in package sessions.

// errLeftOut means that operations must be admitted again, since the rules may have counted on a delete that is not
// sent.
var errLeftOut = errors.New("a session has left out a delete")

// sendInSessions makes one attempt, and sets the results in w.
func (g *Gate) sendInSessions(ctx context.Context, w *Write) (kv.Version, error) {
	first := &w.Ops[0]
	switch {
	case !slices.ContainsFunc(w.Ops, func(op Op) bool { return op.Session != nil }):
		ops := make([]kv.BatchOp, len(w.Ops))
		for i := range ops {
			ops[i] = w.Ops[i].BatchOp
		}
		return g.sendOf(ctx, w, ops)
	case !w.IsBatch && first.Kind == kv.BatchDelete && first.At.IsUnknown():
		return first.Session.Release(ctx, first.Key, first.Purge)
	}

	owned := make([]sessions.Op, len(w.Ops))
	for i, op := range w.Ops {
		owned[i] = sessions.Op{BatchOp: op.BatchOp, Session: op.Session, Exact: op.Old != nil}
	}
	last, err := sessions.Write(ctx, owned, func(ctx context.Context, ops []kv.BatchOp) (kv.Version, error) {
		if len(ops) == 0 {
			return kv.Version{}, g.checkMatch(ctx, w.Match)
		}
		if err := noteLeftOut(w.Ops, ops); err != nil {
			return kv.Version{}, err
		}
		last, err := g.sendOf(ctx, w, ops)
		if err != nil && !w.IsBatch {
			err = &kv.BatchError{Key: first.Key, Err: err}
		}
		return last, err
	})
	for i := range owned {
		if kept := owned[i].Kept; !kept.IsUnknown() {
			w.Ops[i].Revision, w.Ops[i].IsRepeat = kept.Seq(), true
		}
	}
	return last, err
}

// sendOf sends some of the operations of w, which are in the same order, and records their revisions.
func (g *Gate) sendOf(ctx context.Context, w *Write, ops []kv.BatchOp) (last kv.Version, err error) {
	if g.Sending != nil {
		sent := g.Sending(ops)
		defer func() { sent(last, err) }()
	}
	k := keptWrite{Gate: g, ops: ops}
	if row := w.Ops[0].Kept; row != nil && len(w.Ops) == 1 {
		k.rows = map[string]found{row.Key: {row: row}}
	}
	if last, err = k.run(ctx, g.sender(w)); err != nil {
		return last, err
	}

	w.Sent = ops
	for i := range w.Ops {
		if op := &w.Ops[i]; len(ops) > 0 && ops[0].Key == op.Key {
			ops = ops[1:]
			op.Revision = last.Seq() - uint64(len(ops))
		}
	}
	return last, nil
}

// checkMatch checks the Match of a batch whose operations were all left out.
func (g *Gate) checkMatch(ctx context.Context, match *uint64) error {
	if match == nil {
		return nil
	}
	info, err := g.Bucket.Info(ctx)
	if err == nil && info.Last != *match {
		return &kv.MatchError{Bucket: g.Bucket.Name(), Want: *match, Got: info.Last}
	}
	return err
}

// noteLeftOut compares admitted operations with those that their sessions are about to send, which are in the same
// order. It returns errLeftOut at most once for each delete.
func noteLeftOut(admitted []Op, sent []kv.BatchOp) (err error) {
	for i := range admitted {
		op := &admitted[i]
		if len(sent) > 0 && sent[0].Key == op.Key {
			sent = sent[1:]
			continue
		}
		mayTakeItsPlace := func(other Op) bool { return other.Indexes == op.Indexes && other.Kind != kv.BatchDelete }
		if !op.isLeftOut && op.Indexes != nil && slices.ContainsFunc(admitted, mayTakeItsPlace) {
			op.isLeftOut, err = true, errLeftOut
		}
	}
	return err
}
