package runtime_test

import (
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// These released errors are aliases of internal types, into which make api does not look.
// This file stops compiling if one of their fields or methods is removed or changes its type.

type (
	wrapsACause interface {
		error
		Unwrap() error
	}
	hasAHint interface {
		error
		Hint() string
	}
)

var (
	_ = func(e *runtime.FailStopError) (string, int, runtime.Cursor, wrapsACause, hasAHint, error) {
		return string(e.What), e.Failures, e.Cursor, e, e, e.Err
	}
	_ = func(e *runtime.ShutdownError) (runtime.Cursor, int, error) {
		return e.Committed, e.Pending, e
	}
	_ = func(e *runtime.LargeChangeError) (string, int, int, bool, hasAHint) {
		return e.Prefix, e.Changed, e.Rows, e.Empty, e
	}
	_ = func(e *runtime.RebuildError) (string, string, uint64, uint64, bool, wrapsACause, hasAHint, error) {
		return e.Stream, e.Version, e.First, e.Tail, e.Is(e), e, e, e.Err
	}
	_ = func(e *natskv.PermissionError) (string, bool, string, bool, wrapsACause, hasAHint) {
		return e.Subject, e.Subscribe, e.Allow, e.Denied(), e, e
	}
)
