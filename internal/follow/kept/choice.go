package kept

import (
	"errors"
	"fmt"
	"strings"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/runtime/kv"
)

// ErrNoChoice matches a *ChoiceError.
var ErrNoChoice = errors.New("the program has not said what becomes of evicted rows")

// ChoiceError means that a bucket has a limit, and that some tables have not said whether their rows end with it.
// Other NATS clients end a key at its max age, and a bounded log keeps it, so either guess would be wrong for somebody.
type ChoiceError struct {
	Bucket, Limit string
	Tables        []string
}

// CheckChoice returns a *ChoiceError if the log has a limit, and there is a table that has not chosen.
func CheckChoice(unchosen []Table, log kv.LogInfo) error {
	policy := eviction.Of(log.Retention)
	if len(unchosen) == 0 || !policy.Bounded() {
		return nil
	}

	var limits []string
	if policy.ByAge() {
		limits = append(limits, fmt.Sprintf("has a max age of %v", log.Retention.MaxAge))
	}
	if policy.BySize() {
		limits = append(limits, "removes old values by itself, as with discard: old")
	}
	e := &ChoiceError{Bucket: log.Bucket, Limit: strings.Join(limits, " and ")}
	for _, t := range unchosen {
		e.Tables = append(e.Tables, t.Name)
	}
	return e
}

// Finding returns the error's text without the hint.
func (e *ChoiceError) Finding() string {
	const text = "bucket %q %s, and the program does not say whether the rows of %s end when it evicts them"
	return fmt.Sprintf(text, e.Bucket, e.Limit, strings.Join(e.Tables, ", "))
}

// ChoiceHint is the advice for a ChoiceError.
const ChoiceHint = "to keep the rows on the nodes, pass fold.KeepEvictedRows() to Open; to end them, set on_age_out: " +
	"ON_AGE_OUT_DROP on the table, which also deletes the evicted rows that nodes have kept so far"

// Error includes the advice, since a program usually prints only the error of Open.
func (e *ChoiceError) Error() string { return e.Finding() + "; " + ChoiceHint }

// Is matches ErrNoChoice.
func (e *ChoiceError) Is(target error) bool { return target == ErrNoChoice }
