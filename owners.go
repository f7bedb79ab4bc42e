package fold

import runtime "github.com/typedfold/fold/runtime"

type (
	// Session owns rows for as long as its process lives. A DB's StartSession returns one; pass it to [DB.With].
	Session = runtime.Session
	// Term is the time for which this process is a bucket's only writer. A DB's Lead and Campaign provide one; pass it to [DB.With].
	Term = runtime.Term
)

// ErrFencedOut matches the error of a write whose [Term] another has replaced, or that has none although the bucket has a leader.
var ErrFencedOut = runtime.ErrFencedOut

// ErrTaken matches the error of a [Session]'s Create if another session owns the row. That error also matches [ErrConflict].
var ErrTaken = runtime.ErrTaken
