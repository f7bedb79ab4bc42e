package owners

import "sync"

// Roles records the campaigns and sessions of one fold for its status. Nothing but the status depends on it.
// The zero value is ready, and it and its handles are safe for concurrent use.
type Roles struct {
	mu        sync.Mutex
	elections map[string]*electionRole
	sessions  []*SessionRole
	losses    uint64 // of all sessions, including closed ones
}
