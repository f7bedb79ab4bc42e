// Package judge compares what clients were told with what a stream holds. It shares no code with the product.
//
// A bucket and a nova stream are judged alike. A nova stream is one key, and its revision is its number of records.
package judge

import (
	"fmt"
	"time"
)

// Verb is a kind of call.
type Verb string

// The verbs. Each write stores its call's ID, except Delete.
const (
	Put    Verb = "put"
	Create Verb = "create" // requires that the key has no row
	Update Verb = "update" // requires the revision At
	Delete Verb = "delete" // requires the revision At
	Mutate Verb = "mutate" // requires the row that its function has seen
	Batch  Verb = "batch"  // a put of another key, and then an Update
	Apply  Verb = "apply"  // a plan that changes two rows
	Append Verb = "append" // two records
	Match  Verb = "match"  // an Append that requires the revision At
	Fence  Verb = "fence"  // installs its ID as the token
	// Transact requires the rows in Read, and writes those in Wants, which may be none.
	Transact Verb = "transact"

	Get     Verb = "get"     // a read after Sync
	Decline Verb = "decline" // a Mutate whose function declines to write
	Tail    Verb = "tail"    // a read of a nova stream's revision
)

// Reads reports whether the verb stores nothing.
func (v Verb) Reads() bool { return v == Get || v == Decline || v == Tail }

// RequiresRevision reports whether a call with the verb has an At.
func (v Verb) RequiresRevision() bool { return v == Update || v == Delete || v == Batch || v == Match }

// mayReturnLater reports whether a write may return a revision after that of its last entry.
func (v Verb) mayReturnLater() bool { return v == Fence || v == Apply }

// entries returns how many entries a write stores.
func (c *Call) entries() int {
	switch c.Verb {
	case Batch, Apply, Append, Match:
		return 2
	case Transact:
		return len(c.Wants)
	}
	return 1
}

// Outcome is what a call has told its caller.
type Outcome string

// The outcomes. All but OK and Unknown say that the write is not stored, and never will be.
const (
	OK         Outcome = "ok"
	Unknown    Outcome = "unknown"
	Conflict   Outcome = "conflict"  // or a failed match
	Duplicate  Outcome = "duplicate" // another row has one of its unique values
	FencedOut  Outcome = "fenced out"
	NotWritten Outcome = "not written"
	Failed     Outcome = "failed" // any other error
)

// Call is one call of a client.
type Call struct {
	ID     string
	Client string
	Verb   Verb
	Key    string `json:",omitempty"`
	Token  string `json:",omitempty"` // the fencing token that it presents
	At     uint64 `json:",omitempty"` // the revision that it requires
	// Wants has the unique values that it gives each row, by key. For Mutate, it has those of the last attempt.
	Wants map[string][]string `json:",omitempty"`
	// Read has the ID in each row that the last attempt of a transaction has read, or "" for no row.
	Read map[string]string `json:",omitempty"`

	Begin, End time.Duration // since the start of the run
	Outcome    Outcome
	Err        string `json:",omitempty"`
	Rev        uint64 `json:",omitempty"` // the revision of its last entry, or the one that Fence or Tail has returned
	Saw        string `json:",omitempty"` // the ID in the row that it has read, or "" for no row
}

// String describes the call in one line.
func (c *Call) String() string {
	s := fmt.Sprintf("%s %s", c.Verb, c.ID)
	if c.Key != "" {
		s += " of " + c.Key
	}
	s += fmt.Sprintf(" by %s (%.3f s to %.3f s), %s", c.Client, c.Begin.Seconds(), c.End.Seconds(), c.Outcome)
	if c.Err != "" {
		s += fmt.Sprintf(": %q", c.Err)
	}
	return s
}

// Entry is a row, a delete marker, a record or a fence that the stream holds.
type Entry struct {
	Rev     uint64
	Key     string `json:",omitempty"`
	ID      string `json:",omitempty"` // of the call; a delete marker has none
	Saw     string `json:",omitempty"` // the ID in the row from which Mutate has derived this one
	Values  string `json:",omitempty"` // the row's unique values, separated by spaces
	Deleted bool   `json:",omitempty"`
	Fence   bool   `json:",omitempty"` // it installs ID as the token
}

// History is all calls to one stream, and all that the stream holds after them, in its order.
type History struct {
	Calls   []*Call
	Entries []Entry
}

// Rule names a kind of anomaly.
type Rule string

// The rules.
const (
	StoredTwice      Rule = "stored more than once"
	Lost             Rule = "not stored at the returned revision"
	RefusedButStored Rule = "refused but stored"
	Torn             Rule = "stored in part"
	Unexplained      Rule = "written by no call"
	ConditionIgnored Rule = "condition ignored"
	PassedFence      Rule = "passed a fence"
	FalselyFenced    Rule = "fenced out with the installed token"
	SharedValue      Rule = "two rows with one unique value"
	FalseDuplicate   Rule = "refused for a value that no other row had"
	FalseConflict    Rule = "a conflict without a condition"
	NotSerializable  Rule = "a transaction whose reads never held together"
	NotLinearizable  Rule = "not linearizable"
	Undecided        Rule = "porcupine timed out"
)

// Finding is one anomaly.
type Finding struct {
	Rule   Rule
	Detail string
}

// String describes the finding in one line.
func (f Finding) String() string { return string(f.Rule) + ": " + f.Detail }
