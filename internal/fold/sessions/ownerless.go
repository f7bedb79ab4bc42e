package sessions

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// ErrNoOwner is runtime.ErrNoOwner.
var ErrNoOwner = errors.New("the row has no owner, so it would outlive the session")

type noOwnerError struct{ key, why, otherwise string }

func (e *noOwnerError) Error() string { return fmt.Sprintf("key %q %s: %v", e.key, e.why, ErrNoOwner) }
func (e *noOwnerError) Unwrap() error { return ErrNoOwner }

func (e *noOwnerError) Hint() string {
	return "write the row through db.With(session); if it is meant to stay, " + e.otherwise
}

// CheckOwner returns an ErrNoOwner if op writes a row without an owner that is probably meant for one of the open
// sessions. op must be on a table that has an owner field.
func (t *Tables) CheckOwner(ctx context.Context, op kv.BatchOp) error {
	if op.Kind == kv.BatchDelete {
		return nil
	}
	for _, s := range t.open.all() {
		refusal := s.claimOn(ctx, op)
		if refusal == nil {
			continue
		}
		if t.OwnerOf(&kv.Update{Key: op.Key, Value: op.Value, ContentType: op.Put.ContentType, Op: kv.OpPut}) != "" {
			return nil
		}
		return refusal
	}
	return nil
}

// claimOn returns the error for op if it lacks an owner, or nil if the session has nothing to do with op.
func (s *Session) claimOn(ctx context.Context, op kv.BatchOp) *noOwnerError {
	s.mu.Lock()
	isInCall, r := s.callOf(ctx) != nil, s.rows[op.Key]
	s.mu.Unlock()
	switch {
	case isInCall:
		return &noOwnerError{op.Key, "is written by a session's function", "write it before you start the session"}
	case op.Kind != kv.BatchCreate && s.stillHas(op.Key, r): // a create replaces nothing
		return &noOwnerError{op.Key, "belongs to a session of this node", "first delete it through the session"}
	}
	return nil
}

// stillHas reports whether the row at key, of which r is the record, is the session's as far as this node knows.
func (s *Session) stillHas(key string, r row) bool {
	if r.state == rowOwned || r.state == rowHeld {
		return r.expires.IsZero() || time.Now().Before(r.expires)
	}
	if r.state != rowUnsure || r.wrote.IsUnknown() || s.tables.Local == nil {
		return false
	}
	stored, _ := s.tables.Local.Version(key) // it may have an earlier ID of the session
	return stored == r.wrote
}
