// Package shares decides which node writes which keys back to a lost bucket, and when the facts don't suffice for that.
// Its functions are pure. Package fleet collects their input, and package recovery acts on their results.
//
// A node stores every key of its scope. So each key belongs to the stopped node with the highest cursor whose scope has
// it, and those keys are that node's share. The cursors of stopped nodes don't move, so every run of fold recover finds
// the same shares, on any node and in any order.
//
// For example, three nodes wait after a loss:
//
//	node  scope     cursor  share
//	a     route.    120     route.
//	b     all keys  100     all keys but route.
//	c     cert.     90      none
//
// All three are sources, since their stores can be written back. Node b must leave route. to a, or it would bring back
// a route that was deleted at revision 110. Node c has nothing that b lacks, so only a and b are owners. A run on c
// writes nothing, and sends the operator to b. The run on b writes its share, finds that the bucket still lacks a's,
// and sends the operator there. The run on a writes the rest, and then the permit with which all three switch.
package shares

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// State is where a node stands towards the bucket as it is now.
type State uint8

const (
	// Undecided means that the node is catching up, or has yet to notice the loss.
	Undecided State = iota
	// Follows means that the node has reached the bucket's head.
	Follows
	// Waits means that the node waits for a permit, since the bucket was re-created or restored.
	Waits
	// Stopped means that the node has stopped applying updates for another reason.
	Stopped
	// Missing means that the node is in the roster, and did not answer.
	Missing
)

// Node describes one node of a fleet.
type Node struct {
	Name, Instance string
	State          State
	Scope          kv.Scope
	// Log is the creation time of the log that Applied is a revision of, or 0 if that is unknown.
	Log     int64
	Applied uint64
	AtSite  bool
	// CatchingUp reports whether the node is still loading updates, or asking its peers for evicted rows. It can be
	// true even if State is Follows.
	CatchingUp bool
	Account
}

// Account is what a waiting node says about its store. It is sent between processes.
type Account struct {
	InMemory bool `json:"in_memory,omitempty"`
	// Loading is true if the store's first load is incomplete.
	Loading bool `json:"loading,omitempty"`
	// LastRevision and LastWritten are the revision and the server time of the last message that it applied, or 0.
	LastRevision uint64 `json:"last_revision,omitempty"`
	LastWritten  int64  `json:"last_written,omitempty"`
	// MayLack is true if the store has unconfirmed rows, or a pending audit that is more than a precaution.
	MayLack bool `json:"may_lack,omitempty"`
	// Drops is true if the bucket has evicted rows, and the store has dropped them too.
	Drops bool `json:"drops,omitempty"`
	// Rejected counts the keys whose newest value the node has rejected.
	Rejected uint64 `json:"rejected,omitempty"`
	// Fenced is true if the lost bucket had a fence.
	Fenced bool `json:"fenced,omitempty"`
	// WasKilled is true if the node's last process has ended without leaving the roster.
	WasKilled bool `json:"was_killed,omitempty"`
	// Contact is nil unless this process had caught up with the lost bucket when its last watch ended.
	Contact *Contact `json:"contact,omitempty"`
}

// Survey is the state of a fleet and of its bucket.
type Survey struct {
	Nodes []Node
	// Log is the bucket's state before the nodes were asked.
	Log kv.LogInfo
	// RosterAge is the time since the roster was created. Young is true if it may still lack running nodes.
	RosterAge time.Duration
	Young     bool
	// Permitted has the keys for which the fleet has a permit already. Their nodes may have switched, and have then
	// forgotten their cursors.
	Permitted Region
}

// Where returns the nodes that match.
func (s Survey) Where(match func(Node) bool) (nodes []Node) {
	for _, n := range s.Nodes {
		if match(n) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// In returns the nodes that are in a state.
func (s Survey) In(state State) []Node {
	return s.Where(func(n Node) bool { return n.State == state })
}

// LastWritten returns the server time of the newest message that a waiting node has applied, or 0.
func (s Survey) LastWritten() (written int64) {
	for _, n := range s.In(Waits) {
		written = max(written, n.LastWritten)
	}
	return written
}

// isSource reports whether a node's store can be written back, and may need that.
func (s Survey) isSource(n Node) bool {
	return n.State == Waits && !n.InMemory && !n.Loading && !s.Permitted.Covers(n.Scope)
}

// Sources returns the nodes whose stores can be written back. The furthest come first, and of those the widest.
func (s Survey) Sources() []Node {
	width := func(n Node) int {
		if n.Scope.IsAll() {
			return math.MaxInt
		}
		return len(n.Scope.List())
	}

	sources := s.Where(s.isSource)
	slices.SortStableFunc(sources, func(a, b Node) int {
		return cmp.Or(cmp.Compare(b.Applied, a.Applied), cmp.Compare(width(b), width(a)))
	})
	return sources
}

// Names returns the names of some nodes.
func Names(nodes []Node) []string {
	names := make([]string, len(nodes))
	for i, n := range nodes {
		names[i] = n.Name
	}
	return names
}
