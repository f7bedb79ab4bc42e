package condition

import "sync/atomic"

// StrictOwner is embedded by a fold. It lets every handler that serves the fold find out that the fold has strict
// readiness, without a method that users would see.
type StrictOwner struct{ strict atomic.Bool }

func (o *StrictOwner) strictFlag() *atomic.Bool { return &o.strict }

type strictOwner interface{ strictFlag() *atomic.Bool }

// SetStrict makes every readiness probe of a fold require [StrictlyReady].
func SetStrict(fold strictOwner) { fold.strictFlag().Store(true) }

// IsStrict reports whether [SetStrict] was called for a fold.
func IsStrict(fold strictOwner) bool { return fold.strictFlag().Load() }
