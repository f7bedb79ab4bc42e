// Package ahead finds the changes that a node has, and that a recovery from another node's store would undo.
//
// fold confirm makes the nodes take one store's rows, and fold adopt-log --fleet the bucket's. Both first ask the
// running nodes what they would lose. This package has the rules, and package fleet sends the questions.
package ahead

import (
	"context"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// Asker asks the nodes of a fleet.
type Asker interface {
	Surveyor
	// CompareStore compares a store with the nodes that would take its rows.
	CompareStore(context.Context, Source) (Report, error)
	// HeldBack asks the stopped nodes whether they would ignore a permit.
	HeldBack(context.Context, Permit) (Holds, error)
}

// Owner holds a fleet's Asker. A fleet embeds it, so that [Of] can return the Asker without an exported method.
type Owner struct{ asker Asker }

func (o *Owner) ownAsker() Asker { return o.asker }

// Own makes a the Asker of o.
func Own(o *Owner, a Asker) { o.asker = a }

// Of returns the Asker of a fleet.
func Of(fleet interface{ ownAsker() Asker }) Asker { return fleet.ownAsker() }

// Source is the store whose rows are to be declared correct.
type Source struct {
	// Store must not change during the comparison.
	Store store.Store
	// Bucket is the one that the store follows.
	Bucket interface {
		Entry(ctx context.Context, key string) (kv.Entry, error)
	}
	// Node is the name of the store's own node, or "" if that is unknown.
	Node string
}

// Report is the result of a comparison. Its lists are in the order of the nodes' names.
type Report struct {
	// Compared names the nodes whose rows were compared.
	Compared []string
	// Later has the nodes with a change that the store lacks, and Unsure those that may have one.
	Later, Unsure []Finding
	// Missing names the nodes that did not answer, and that may have the store's scope and log.
	Missing []string
	// Skipped names the nodes that can't be asked, and the missing ones of a narrower scope.
	Skipped []string
	// Unfinished names the nodes that stopped answering. The other lists are then incomplete.
	Unfinished []string
}

// MaxKeys is the number of keys that a Finding has at most.
const MaxKeys = 5

// Finding is a node with some of the keys in which it differs.
type Finding struct {
	Node string   `json:"node"`
	Keys []string `json:"keys"`
}

// Permit describes a fleet's permit that is not forced.
type Permit struct {
	// Log is the creation time of the log to follow, and Revision the log's last one.
	Log      int64
	Revision uint64
	// Checked is the scope of the store that the operator has compared with the log.
	Checked kv.Scope
}

// Holds says which running nodes would stay stopped in spite of a permit.
type Holds struct {
	Held []Finding
	// Unknown names the stopped nodes of other scopes that did not say.
	Unknown []string
}
