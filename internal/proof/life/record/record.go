// Package record defines what the processes of a life write down for the judge. It imports only the standard library.
package record

import (
	"slices"
	"strings"
	"time"
)

// Kind says what a record is about.
type Kind string

// The calls of the product. Their records have a View that was read right after the call returned nil.
const (
	Write        Kind = "write"         // Put, Create, Update or DeleteRev
	Commit       Kind = "commit"        // a batch
	Sync         Kind = "sync"          // of the bucket edge
	RegistrySync Kind = "registry sync" // the View has every owned row
	WaitApplied  Kind = "wait applied"  // for Revision
	Campaign     Kind = "campaign"      // Campaign or Lead won Term; the View has every row of the bucket control
	Ready        Kind = "ready"         // the first 200 from /readyz
)

// What else a node writes down.
const (
	Started  Kind = "started"  // the process is about to connect; it follows Scope
	Load     Kind = "load"     // the hook got the rows in View
	Apply    Kind = "apply"    // the hook got Revisions
	Failed   Kind = "failed"   // Apply is about to fail
	Look     Kind = "look"     // a View, without a call before it
	Deleting Kind = "deleting" // a delete of Wrote is about to be sent; the process may die before it knows the result
	Order    Kind = "order"    // a write to the bucket control, under Term or under none
	Repair   Kind = "repair"   // a repair has started
	Behind   Kind = "behind"   // the fold has logged that it may show a batch in part
	Held     Kind = "held"     // the process has had NameKey from Start to End, without a break
)

// What happens outside the nodes.
const (
	PlainWrite    Kind = "plain write"    // by nats.go, without the product
	FleetWait     Kind = "fleet wait"     // fold wait
	ServerFault   Kind = "server fault"   // from the fault until the cluster is whole again
	CutOff        Kind = "cut off"        // Node has no way to NATS
	BadRow        Kind = "bad row"        // from the write of a row that breaks Apply until no node fails on it
	Damage        Kind = "damage"         // the store of Node is destroyed
	RegistryLost  Kind = "registry lost"  // the bucket of the owned rows is replaced with an empty one
	Watched       Kind = "watched"        // a plain watch of the owned rows, which began at Start, got Wrote at End
	MarkerRemoved Kind = "marker removed" // Wrote was deleted, and lost its marker, while Node was cut off
	Compaction    Kind = "compaction"     // fold bucket compact; meanwhile the deleted keys in Wrote were written again
	Saw           Kind = "saw"            // a trial saw Answer
)

// Record is one call or one event. All processes run on one machine, so their times can be compared.
type Record struct {
	Kind Kind
	// Node names a store, and Process one run of a program on it.
	Node, Process string `json:",omitempty"`
	Start, End    time.Time
	// Err is empty if the call returned nil. Refused means that the error says that nothing was stored.
	Err     string `json:",omitempty"`
	Refused bool   `json:",omitempty"`

	Wrote []Row `json:",omitempty"`
	// Revision is what WaitApplied waited for, or the revision that an Update required.
	Revision  uint64   `json:",omitempty"`
	Revisions []uint64 `json:",omitempty"`
	Term      string   `json:",omitempty"`
	Scope     Scope    `json:",omitempty"`
	// Replaced holds the stamp of the value that a Mutate or a transaction read before its write.
	Replaced string   `json:",omitempty"`
	View     *View    `json:",omitempty"`
	Markers  *Markers `json:",omitempty"`
	// InMemory marks the start of a process that has no disk.
	InMemory bool `json:",omitempty"`

	Question Question `json:",omitempty"`
	Answer   string   `json:",omitempty"`
}

// Markers counts the old delete markers of a bucket before and after a compaction.
type Markers struct {
	Bucket        string
	Before, After int
}

// Finish sets the end and the result of a call.
func (r *Record) Finish(err error) {
	r.End = time.Now()
	if err != nil {
		r.Err = err.Error()
	}
}

// Row is one key, as it was written or read.
type Row struct {
	Key string
	// Rev is 0 for a row that is absent, and for a write whose revision is unknown.
	Rev uint64 `json:",omitempty"`
	// Stamp names the call that wrote the value. Of an owned row it is the session's ID.
	Stamp string `json:",omitempty"`

	// Deleted marks the write of a delete, and Invalid that of a value which does not decode.
	Deleted, Invalid bool `json:",omitempty"`

	// Hooked is the newest revision of the key that the hooks had got, and Peeked the stamp that Peek returned. Both are
	// read after the row.
	Hooked uint64 `json:",omitempty"`
	Peeked string `json:",omitempty"`
}

// View is what a node read from one snapshot.
type View struct {
	Start, End time.Time
	Err        string `json:",omitempty"`
	Cursor     uint64
	// Rows has each key that was asked for, also one that is absent.
	Rows     []Row
	Rejected []string `json:",omitempty"`
	Pairs    Pairs    `json:",omitzero"`
	// Rendered has the DeployKeys as the function of Render last loaded them. It is empty before the first call.
	Rendered []Row `json:",omitempty"`

	// These are from the status just before the snapshot.
	Durable           uint64
	Hydrated, WatchUp bool
	// Empty is true if Status.EmptySince is set.
	Empty bool `json:",omitempty"`
	// StrictlyReady is true if the node has the option StrictReadiness, and is ready.
	StrictlyReady bool `json:",omitempty"`
	// Heartbeat is the time of the last one in the roster.
	Heartbeat time.Time `json:",omitzero"`
}

// Row returns the row of a key, and whether the view has asked for it.
func (v *View) Row(key string) (Row, bool) {
	for _, row := range v.Rows {
		if row.Key == key {
			return row, true
		}
	}
	return Row{}, false
}

// Pairs is what a node has of the two tables that it gives to Follow. They are in the bucket edge.
type Pairs struct {
	// Tables has the rows of both.
	Tables []Row
	// Map has the last event that the function has got for each key. It is read after the tables.
	Map []Row
}

// Scope lists the prefixes of the keys that a node follows in the bucket edge. Without any it follows all.
type Scope []string

// Has reports whether a node follows the key.
func (s Scope) Has(key string) bool {
	return len(s) == 0 || slices.ContainsFunc(s, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
}

// State is all that one node holds.
type State struct {
	Node, Process string
	Scope         Scope
	// Rows has the rows of each bucket, apart from those in Pairs.
	Rows  map[string][]Row
	Pairs Pairs
	// Hooked has the rows of the bucket edge according to the hooks.
	Hooked []Row
	// ListedByKey and ListedByIndex have the items' keys and stamps according to two lists in memory.
	ListedByKey, ListedByIndex []Row
	// Derived has the stamps of the bucket edge according to a derived value, by key. Reconciled has them according to Reconcile.
	Derived, Reconciled map[string]string
	// Overlaps counts the calls of Reconcile's function that began during another call for the same key.
	Overlaps int
	// Audits has the pending audit of each bucket.
	Audits map[string]Audit
	// Owner is true for a node that owns rows. Session is the ID of its session, once it has one.
	Owner   bool
	Session string
	// NameSession is the ID under which the node has NameKey, if it has that.
	NameSession string
	// Elected is true while the node leads the election by name.
	Elected bool
}

// Audit is Status.Owed and Status.Unproven.
type Audit struct {
	Reasons  string
	Unproven bool
	// Failed is true if the last audit has failed.
	Failed bool
}
