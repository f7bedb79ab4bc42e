package owners

import "sync"

// This part of the package records a node's campaigns and sessions for its status. Nothing but the status depends on it.

// Roles has the campaigns and sessions of one fold. The zero value is ready, and it and its handles are safe for concurrent use.
type Roles struct {
	mu        sync.Mutex
	elections map[string]*electionRole
	sessions  []*SessionRole
	losses    uint64 // of all sessions, including closed ones
}
