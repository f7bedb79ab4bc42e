package storedir

import (
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/runtime/store"
)

// ErrOnlyCopy means that a damaged store was left in place, because its rows may exist nowhere else.
var ErrOnlyCopy = errors.New("the store is damaged and may be the only copy of its rows")

// onlyCopyError matches ErrOnlyCopy.
type onlyCopyError struct {
	why, found error
	hint       string
}

// hintAdopt needs another node, since the commands may not be able to read the damaged store.
const hintAdopt = "check that this is the right NATS, since the next step copies rows into it; " +
	"run `fold recover \"$STORE\"` on a node with an undamaged store in $STORE, or, to keep the bucket as it is, " +
	"`fold adopt-log --fleet \"$STORE\"`; then start this node again; " +
	"without such a node, restore the store from a backup"

func newOnlyCopyError(r *Refusal, from Log, found error) error {
	log, stream := "bucket", from.Stream
	if stream {
		log = "stream"
	}
	why, hint := "", "restore the store from a backup or from another node"
	switch r.Verdict {
	case NoAnswer:
		why, hint = "NATS does not answer", "start again once the "+log+" can be read, which loads the rows again"
		if stream {
			why = "the stream can't be read"
		}
		if errors.As(r.Err, new(*settle.BehindError)) {
			why = "the mirror is behind it"
			hint = "start again once the mirror has caught up, which loads the rows again"
		}
	case Gone:
		why = "the bucket is gone"
	case UnknownOrigin:
		why = "no file says which " + log + " it was loaded from"
	case Replaced:
		why = "the " + log + " was replaced"
	case Rewound:
		why = "the " + log + " was rewound"
	case Emptied:
		why, hint = "the bucket was emptied", "start again once the bucket has its rows back"
	case Evicted:
		why = "the bucket may have evicted rows that no peer can give"
		if stream {
			why = "the stream was trimmed"
		} else {
			hint = "start again beside a healthy node, with fold.Artifacts on both if its store is large, or " + hint
		}
	}
	if from.Permitted != nil {
		switch r.Verdict {
		case Gone:
			hint = "create the bucket again; " + hintAdopt
		case Replaced, Rewound:
			hint = hintAdopt
		}
	}
	e := &onlyCopyError{errors.New(why), found, hint + "; to go on with only what the " + log + " has, start with an empty directory"}
	if r.Err != nil {
		e.why = fmt.Errorf("%s: %w", why, r.Err)
	}
	return e
}

func (e *onlyCopyError) Error() string {
	return fmt.Sprintf("%v: %v; the damage: %v", ErrOnlyCopy, e.why, e.found)
}

func (e *onlyCopyError) Unwrap() []error {
	return []error{ErrOnlyCopy, store.ErrCorrupt, e.why, e.found}
}

// Hint returns advice for the operator.
func (e *onlyCopyError) Hint() string { return e.hint }

// noLocksError means that processes can't share a directory on this system or file system.
type noLocksError struct{ cause error }

// explainLock names the option that needs the directory's lock, if there are no locks.
func explainLock(err error) error {
	if errors.Is(err, errors.ErrUnsupported) {
		return &noLocksError{err}
	}
	return err
}

func (e *noLocksError) Error() string { return fmt.Sprintf("option Overlap: %v", e.cause) }

func (e *noLocksError) Unwrap() error { return e.cause }

// Hint returns advice for the operator.
func (e *noLocksError) Hint() string {
	return "leave out fold.Overlap, or run on Linux with a local disk"
}

// startAgainError ends a start that found damage after hooks may have run.
type startAgainError struct{ found error }

func (e *startAgainError) Error() string {
	return fmt.Sprintf("the damaged store was set aside, but hooks may have received some of its rows: %v", e.found)
}

func (e *startAgainError) Unwrap() []error { return []error{store.ErrCorrupt, e.found} }

// Hint returns advice for the operator.
func (e *startAgainError) Hint() string { return "restart the process, which loads the rows again" }
