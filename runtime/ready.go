package fold

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/fold/condition"
)

// NotReadyReason is why a fold is not ready.
type NotReadyReason string

// The reasons, in the order in which Ready checks them.
const (
	// NotReadyStopped means that the fold has stopped or is closing.
	NotReadyStopped NotReadyReason = "stopped"
	// NotReadyDamaged means that a part of the store can't be read; see StoreStatus.Damage.
	NotReadyDamaged NotReadyReason = "damaged"
	// NotReadyUnusable means that a derived value fails on every stored row of a table; see TableStatus.Unusable.
	NotReadyUnusable NotReadyReason = "unusable"
	// NotReadyStuck means that a call has run for longer than Options.StuckAfter.
	NotReadyStuck NotReadyReason = "stuck"
	// NotReadyFailing means that the hooks or the commit of the current batch have failed and are being retried.
	NotReadyFailing NotReadyReason = "failing"
	// NotReadyNotHydrated means that the fold has not caught up since Start.
	NotReadyNotHydrated NotReadyReason = "not hydrated"
	// NotReadyWatchDown means that the server is unreachable, that a repair runs, or that a mirror has lost its origin.
	NotReadyWatchDown NotReadyReason = "watch down"
	// NotReadyCatchingUp means that the fold is reading what it missed while its watch was down.
	NotReadyCatchingUp NotReadyReason = "catching up"
	// NotReadyUncounted means that a wait may have passed without this node; see Status.Uncounted.
	NotReadyUncounted NotReadyReason = "uncounted"
)

// NotReadyError is the error of Status.Ready.
type NotReadyError struct {
	Reason NotReadyReason
	// Detail is one line for the operator.
	Detail string
}

func (e *NotReadyError) Error() string {
	return fmt.Sprintf("fold not ready: %s: %s", e.Reason, e.Detail)
}

// Ready returns nil if the fold has caught up and is applying the bucket's changes, and otherwise a *NotReadyError. A fold
// that is not ready still serves reads, which may be stale. Ready does not judge later lag: compare Applied with Head for that.
func (s Status) Ready() error {
	bar, reason := s.firstBar(condition.StrictlyReady)
	if bar == nil {
		return nil
	}
	detail := bar.Finding.Text
	if bar.Delays {
		detail = firstLine(cmp.Or(s.Error, s.progress()))
	}
	return &NotReadyError{Reason: reason, Detail: detail}
}

// StuckPart is a kind of call that can hold a fold up.
type StuckPart string

const (
	// StuckHook is a table's Load or Apply, or the apply of WatchApplied.
	StuckHook StuckPart = "hook"
	// StuckCommit is a write to the store.
	StuckCommit StuckPart = "commit"
	// StuckCallback is OnApplied or one of Events.
	StuckCallback StuckPart = "callback"
	// StuckParse is a validator, or the parse of WatchApplied.
	StuckParse StuckPart = "parse"
)

// Stuck is a call that has run for longer than Options.StuckAfter.
type Stuck struct {
	Part StuckPart `json:"part"`
	// Table is set for a table's hook.
	Table string    `json:"table,omitempty"`
	Since time.Time `json:"since"`
}

func (s Stuck) String() string {
	what := string(s.Part)
	if s.Table != "" {
		what += " of table " + s.Table
	}
	return what + " running since " + s.Since.UTC().Format(time.RFC3339)
}

func firstLine(s string) string {
	line, _, _ := strings.Cut(s, "\n")
	return line
}
