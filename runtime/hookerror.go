package fold

import (
	"errors"
	"fmt"
	"slices"
)

// HookError reports a hook that returned an error or panicked.
type HookError struct {
	Table string
	// First and Last are the revisions of the events that it failed on. They are 0 for Load.
	First, Last uint64
	// Panicked is true if Err holds a panic's value and stack.
	Panicked bool
	Err      error

	load    bool
	removal bool      // it fails on one event, which is no put
	keys    *[]string // a pointer keeps the struct comparable
}

// Keys returns the NATS key of the row that the hook fails on, or nil if that is not known. The fold finds the row of an Apply hook at
// the third failure. It never divides an atomic batch, so for a row in one there are all of the batch's keys in the table.
func (e *HookError) Keys() []string {
	if e.keys == nil {
		return nil
	}
	return slices.Clone(*e.keys)
}

// maxNamedKeys is the most keys that a message lists.
const maxNamedKeys = 20

func (e *HookError) Error() string {
	verb := "returned"
	if e.Panicked {
		verb = "panicked"
	}
	return fmt.Sprintf("hook of table %s %s on %s: %v", e.Table, verb, e.place(), e.Err)
}

// place describes what the hook failed on.
func (e *HookError) place() string {
	keys, revisions := e.Keys(), fmt.Sprintf("revisions %d to %d", e.First, e.Last)
	switch {
	case e.load && len(keys) == 0:
		return "loading the stored rows"
	case e.load:
		return fmt.Sprintf("loading key %q", keys[0])
	case len(keys) == 0:
		return revisions
	case len(keys) == 1:
		return fmt.Sprintf("key %q, revision %d", keys[0], e.First)
	case len(keys) > maxNamedKeys:
		return fmt.Sprintf("the atomic batch of keys %q and %d more, %s", keys[:maxNamedKeys], len(keys)-maxNamedKeys, revisions)
	}
	return fmt.Sprintf("the atomic batch of keys %q, %s", keys, revisions)
}

func (e *HookError) Unwrap() error { return e.Err }

// Hint returns advice for the operator: that of Err, if it has any.
func (e *HookError) Hint() string {
	switch hint := Hint(e.Err); {
	case hint != "" || e.keys == nil:
		return hint
	case e.removal:
		return "the hook fails on a removal, whose Event.New is nil; if that is the cause, fix the hook, or write the row again"
	case e.load:
		return "if the row's value is the cause, overwrite or delete it in the bucket, and start again while NATS answers"
	}
	return "if the row's value is the cause, overwrite or delete it in the bucket; the node then goes on by itself"
}

// failingKeys returns the first keys of the rows that a hook has failed on with err.
func failingKeys(err error) []string {
	e, ok := errors.AsType[*HookError](err)
	if !ok {
		return nil
	}
	keys := e.Keys()
	return keys[:min(len(keys), maxNamedKeys)]
}

// mayCorrect reports whether a write of key at rev replaces a row that a hook has failed on with err.
func mayCorrect(err error, key string, rev uint64) bool {
	e, ok := errors.AsType[*HookError](err)
	return ok && e.Last < rev && slices.Contains(e.Keys(), key)
}
