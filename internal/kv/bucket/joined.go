package bucket

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/typedfold/fold/runtime/kv"
)

// This file sends the batches of several callers as one, and gives each its own result:
//
//	stored                 each gets the revisions of its operations
//	outcome unknown        so is that of each; the reply was looked up once for all
//	conditions have failed those members get their conflicts, and the others are sent again
//	a member has left      the others are sent again, unless an attempt may be stored
//	any other refusal      each is sent alone, so that it gets the answer to its own batch

var (
	errGoAlone    = errors.New("a joined batch was refused")
	errMemberLeft = errors.New("a caller has given up before its batch was sent")
)

// Joined is one call of Route.Send for some members.
type Joined struct {
	// Batch has the operations of all members, and each of their checks once.
	kv.Batch

	mu      *sync.Mutex // that of the Lanes
	cancel  context.CancelFunc
	members []*member
	places  []Place
	// conflicts has the failed conditions by their keys.
	conflicts map[string]error
}

// Place is an operation's position in its member's batch, counted from 1. Bound is kv.Batch.Bound of that.
type Place struct{ Number, Of, Bound int }

// PlaceOf returns the place of an operation. It returns false if the batch is that of one caller. j may be nil.
func (j *Joined) PlaceOf(op int) (_ Place, isShared bool) {
	if j == nil || len(j.members) == 1 {
		return Place{}, false
	}
	if op < 0 { // a check belongs to no member
		return Place{Number: 1, Of: 1}, true
	}
	return j.places[op], true
}

// BeginCommit must precede each message that commits the batch, which must not be sent after an error. mayBeStored is
// true if an earlier one has had no reply. j may be nil.
func (j *Joined) BeginCommit(mayBeStored bool) error {
	if j == nil {
		return nil
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if !mayBeStored && slices.ContainsFunc(j.members, func(m *member) bool { return m.hasLeft }) {
		return errMemberLeft
	}
	for _, m := range j.members {
		m.isSent = true
	}
	return nil
}

// NoteConflicts records all conditions that a read has found failed, as a *kv.BatchError or a *kv.CheckError for each
// key. Otherwise each would take another attempt. j may be nil.
func (j *Joined) NoteConflicts(byKey map[string]error) {
	if j != nil {
		j.conflicts = byKey
	}
}

// run sends the members until each has a result.
func (j *Joined) run(ctx context.Context, send func(context.Context, *Joined) (kv.Version, error)) {
	for {
		sendCtx, hasMembers := j.prepare(ctx)
		if !hasMembers {
			return
		}
		j.settle(send(sendCtx, j))
	}
}

// prepare builds the batch of the members that have no result, and returns its context.
func (j *Joined) prepare(ctx context.Context) (_ context.Context, hasMembers bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.members = slices.DeleteFunc(j.members, func(m *member) bool { return m.hasLeft })
	j.Batch, j.places, j.conflicts = kv.Batch{}, nil, nil

	var claims *Claims
	var oldest *FenceRead
	for _, m := range j.members {
		j.Fence, j.Ops = m.Fence, append(j.Ops, m.Ops...)
		bound := m.Bound()
		for i := range m.Ops {
			j.places = append(j.places, Place{Number: i + 1, Of: len(m.Ops), Bound: bound})
		}
		for _, c := range m.Checks {
			if !slices.Contains(j.Checks, c) {
				j.Checks = append(j.Checks, c)
			}
		}
		claims = claims.with(m.claims)
		if m.read != nil && (oldest == nil || m.read.Began.Before(oldest.Began)) {
			oldest = m.read
		}
	}
	if oldest != nil {
		ctx = oldest.In(ctx)
	}
	return WithClaims(ctx, claims), len(j.members) > 0
}

// with adds some claims, which may be nil, to those of a joined batch. It can't renew them.
func (c *Claims) with(more *Claims) *Claims {
	if more == nil {
		return c
	}
	if c == nil {
		c = &Claims{Rows: map[string]Claim{}}
	}
	maps.Copy(c.Rows, more.Rows)
	if c.Until.IsZero() || (!more.Until.IsZero() && more.Until.Before(c.Until)) {
		c.Until = more.Until
	}
	return c
}

// settle ends the members for which the result of a call is final.
func (j *Joined) settle(last kv.Version, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	isUnknown := errors.Is(err, kv.ErrOutcomeUnknown)
	hasConflicts := !isUnknown && errors.Is(err, kv.ErrConflict) && len(j.conflicts) > 0

	first := 0
	for _, m := range j.members {
		end := first + len(m.Ops)
		m.isSent = false
		switch {
		case err == nil:
			m.end(kv.Revision(last.Seq()-uint64(len(j.Ops)-end)), nil)
		case isUnknown:
			m.end(kv.Version{}, err)
		case errors.Is(err, errMemberLeft):
		case hasConflicts:
			if conflict := j.conflictOf(m); conflict != nil {
				m.end(kv.Version{}, conflict)
			}
		default:
			m.end(kv.Version{}, errGoAlone)
		}
		first = end
	}
}

// conflictOf returns the error that a member would have got alone, or nil if its conditions hold.
func (j *Joined) conflictOf(m *member) error {
	for i := range m.Ops {
		if failed, ok := j.conflicts[m.Ops[i].Key].(*kv.BatchError); ok {
			return &kv.BatchError{Index: i, Key: failed.Key, Err: failed.Err}
		}
	}
	for _, c := range m.Checks {
		if failed := j.conflicts[c.Key]; failed != nil {
			return failed
		}
	}
	return nil
}
