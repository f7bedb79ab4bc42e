package sessions

import (
	"errors"
	"fmt"

	"github.com/typedfold/fold/runtime/kv"
)

// ErrNotPurged matches the error of a session's purge that is refused.
var ErrNotPurged = errors.New("not purged")

// notPurgedError is a session's purge that might remove another owner's row.
type notPurgedError struct{ key, why string }

func (e *notPurgedError) Error() string {
	return fmt.Sprintf("key %q was not purged: %s", e.key, e.why)
}

func (e *notPurgedError) Is(target error) bool { return target == ErrNotPurged }

func (e *notPurgedError) Hint() string {
	return "purge it with a writer that has no session; that removes the row even if another session owns it"
}

// mayDelete reports whether a delete may replace the key's last message, which is zero if there is none. A purge also replaces
// a marker, since nodes still have the values before it. A purge that can't be sent is an error.
func (s *Session) mayDelete(key string, last *kv.Update, purge bool) (bool, error) {
	switch {
	case !purge:
		return !last.Version.IsUnknown() && s.owns(last), nil
	case last.Version.IsUnknown(): // kv.NoMessage would do, but not every bucket supports it
		const why = "the bucket has no row or delete marker of it, and another session may be creating it"
		return false, &notPurgedError{key, why}
	case last.Op == kv.OpPut && !s.owns(last):
		return false, &notPurgedError{key, "the session does not own its row"}
	}
	return true, nil
}
