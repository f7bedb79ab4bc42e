package plan

import (
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/fold/write/gate"
)

var (
	// ErrDuplicate means that two rows would have one key, or one value in a unique index.
	ErrDuplicate = gate.ErrDuplicate
	// ErrOwned means that a plan would write a session's row.
	ErrOwned = errors.New("a session owns the row")
)

// RowError says why a wanted row was refused. Index is its position in Request.Rows.
type RowError struct {
	Index       int
	Source, Key string
	Err         error
}

func (e *RowError) Error() string {
	if e.Source == "" {
		return fmt.Sprintf("key %q: %v", e.Key, e.Err)
	}
	return fmt.Sprintf("%s: key %q: %v", e.Source, e.Key, e.Err)
}

func (e *RowError) Unwrap() error { return e.Err }

// LargeChangeError reports a plan that changes too many rows to be applied unless it is forced. Nothing was written.
type LargeChangeError struct {
	// Prefix is the pruned prefix of NATS keys, or "" for all compared rows.
	Prefix string
	// Changed counts the rows to replace or delete, out of Rows that exist.
	Changed, Rows int
	// Empty is true if no row is wanted under Prefix.
	Empty bool
}

func (e *LargeChangeError) Error() string {
	var under string
	if e.Prefix != "" {
		under = fmt.Sprintf(" under %q", e.Prefix)
	}
	if e.Empty {
		return fmt.Sprintf("no row is wanted%s, so the plan deletes %d of %d", under, e.Changed, e.Rows)
	}
	return fmt.Sprintf("the plan changes or deletes %d of %d rows%s, which is more than %d%%", e.Changed, e.Rows, under, largePercent)
}

// Hint returns advice for the operator.
func (e *LargeChangeError) Hint() string {
	return "check that the wanted rows are complete; if the change is meant, pass fold.Force() to Apply or ApplyIn"
}

// staleError means that the bucket is no longer as the plan found it.
type staleError struct{ error }

func (e staleError) Unwrap() error { return e.error }

func (staleError) Hint() string {
	return "the bucket has changed since the plan was made; make a new plan, which has only the differences that are left"
}
