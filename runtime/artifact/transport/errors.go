package transport

import (
	"errors"
	"fmt"
	"strings"

	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/store"
)

var (
	// ErrGone means that the artifact was pruned or never published. List again for a newer one.
	ErrGone = errors.New("artifact is gone")
	// ErrLost means that part of an upload disappeared, so the artifact was not published.
	ErrLost = errors.New("what was uploaded is not there any more")
	// ErrForeign means that the pointer belongs to another fold and was not replaced.
	ErrForeign = errors.New("the key is another fold's")
	// ErrContended means that every swap lost to another publisher. The next round retries.
	ErrContended = errors.New("the artifact pointer is contended")
	// ErrNoneUsable means that no published artifact is usable with the current log.
	ErrNoneUsable = errors.New("no artifact is usable")
)

// GoneError reports an artifact that no longer exists. It matches ErrGone.
type GoneError struct {
	Name string
	// Err is the store's error, or nil if the artifact was only absent from a listing.
	Err error
}

func (e *GoneError) Error() string {
	s := fmt.Sprintf("artifact %q: %v", e.Name, ErrGone)
	if e.Err != nil {
		s += ": " + e.Err.Error()
	}
	return s
}

// Is reports whether target is ErrGone.
func (e *GoneError) Is(target error) bool { return target == ErrGone }

func (e *GoneError) Unwrap() error { return e.Err }

// Hint returns advice for the operator.
func (e *GoneError) Hint() string {
	return "a newer artifact was published during the read: try again; if this keeps happening, raise the lease's TTL, which sets the pruning grace period"
}

// LostError reports a missing or incomplete part of an upload. It matches ErrLost.
type LostError struct {
	Name string
	// What is "payload" or "manifest". Want and Have are its expected and actual size in bytes;
	// Have is -1 if it is missing.
	What       string
	Want, Have int64
}

func (e *LostError) Error() string {
	if e.Have < 0 {
		return fmt.Sprintf("artifact %q: %v: its %s of %d bytes is gone", e.Name, ErrLost, e.What, e.Want)
	}
	return fmt.Sprintf("artifact %q: %v: its %s has %d bytes, not %d", e.Name, ErrLost, e.What, e.Have, e.Want)
}

// Is reports whether target is ErrLost.
func (e *LostError) Is(target error) bool { return target == ErrLost }

// Hint returns advice for the operator.
func (e *LostError) Hint() string {
	return "publish again; if this recurs, raise the lease's TTL, which sets the pruning grace period, well above the time of an export and upload, and check that nothing else deletes objects under the key"
}

// ForeignError reports that a key's pointer belongs to another fold. It matches ErrForeign.
type ForeignError struct {
	Key string
	// Name is the pointer's artifact. What is "bucket" or "scope". Has is the pointer's value for
	// it, and Want the new artifact's.
	Name, What, Has, Want string
}

func (e *ForeignError) Error() string {
	return fmt.Sprintf("%v: %q points to %q with %s %q, but this artifact has %s %q", ErrForeign, e.Key, e.Name, e.What, e.Has, e.What, e.Want)
}

// Is reports whether target is ErrForeign.
func (e *ForeignError) Is(target error) bool { return target == ErrForeign }

// Hint returns advice for the operator.
func (e *ForeignError) Hint() string {
	if e.What == "scope" {
		return "give each scope a key of its own; an artifact can replace only one whose scope it covers"
	}
	return "give each bucket a key of its own"
}

// SchemaError is returned by Publish if a newer build wrote the pointer. It matches
// store.ErrFormat.
type SchemaError struct {
	// Pointer is the pointer's key in the object store, Schema that of its manifest.
	Pointer string
	Schema  int
}

func (e *SchemaError) Error() string {
	return fmt.Sprintf("pointer %q has manifest schema %d and is not replaced: this build writes schema %d", e.Pointer, e.Schema, artifact.Schema)
}

// Is reports whether target is store.ErrFormat.
func (e *SchemaError) Is(target error) bool { return target == store.ErrFormat }

// Hint returns advice for the operator.
func (e *SchemaError) Hint() string {
	return fmt.Sprintf("upgrade this node, or publish under another key; if the newer build was rolled back, delete the object %q", e.Pointer)
}

// Refusal records why one artifact is unusable.
type Refusal struct {
	Name string
	Why  string
	// Err is the underlying error, if any.
	Err error
}

func (r Refusal) String() string {
	s := fmt.Sprintf("%q %s", r.Name, r.Why)
	if r.Err != nil {
		s += ": " + r.Err.Error()
	}
	return s
}

// UnusableError lists why each artifact under a key is unusable. It matches ErrNoneUsable.
type UnusableError struct {
	Key         string
	First, Last uint64 // of the log
	Refused     []Refusal
}

func (e *UnusableError) Error() string {
	if len(e.Refused) == 0 {
		return fmt.Sprintf("%v: %q has none", ErrNoneUsable, e.Key)
	}
	texts := make([]string, len(e.Refused))
	for i, r := range e.Refused {
		texts[i] = r.String()
	}
	return fmt.Sprintf("%v under %q for a bucket with revisions %d to %d: %s", ErrNoneUsable, e.Key, e.First, e.Last, strings.Join(texts, "; "))
}

// Is reports whether target is ErrNoneUsable.
func (e *UnusableError) Is(target error) bool { return target == ErrNoneUsable }

// Hint returns advice for the operator.
func (e *UnusableError) Hint() string {
	return "publish an artifact from a node that is caught up; it stays usable until the bucket may have evicted " +
		"an update after its cursor; if the bucket evicts nothing, start the node with an empty folder instead"
}
