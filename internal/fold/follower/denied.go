package follower

import "errors"

// denial is an error for a missing permission. Retrying helps only after an operator has followed its hint.
type denial interface {
	error
	Denied() bool
	Hint() string
}

// rebuildReason is an error with which a projection starts a repair.
type rebuildReason interface {
	error
	// Planned reports whether a change of the program is the cause, and not a fault.
	Planned() bool
}

// reportLost logs why there is no watch. A denial is logged with its hint, and ends the current calls of WaitHydrated.
func (f *Follower) reportLost(what string, err error) {
	if r, ok := errors.AsType[rebuildReason](err); ok && r.Planned() {
		f.cfg.Logger.Info("fold: rebuilding the rows", "reason", err)
		return
	}
	attrs := []any{"err", err}
	if d, ok := errors.AsType[denial](err); ok && d.Denied() {
		attrs, f.draft.denied = append(attrs, "hint", d.Hint()), &err
	}
	f.cfg.Logger.Warn("fold: "+what, attrs...)
}

// hintOf returns an error's advice for the operator, or "".
func hintOf(err error) string {
	var h interface{ Hint() string }
	if !errors.As(err, &h) {
		return ""
	}
	return h.Hint()
}
