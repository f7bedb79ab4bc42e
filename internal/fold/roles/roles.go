// Package roles records a node's campaigns and sessions for its status. Nothing but the status depends on it.
package roles

import "sync"

// Board has the campaigns and sessions of one fold. The zero value is ready, and it and its handles are safe for concurrent use.
type Board struct {
	mu        sync.Mutex
	elections map[string]*election
	sessions  []*Session
	losses    uint64 // of all sessions, including closed ones
}
