package reconcile

import (
	"strings"
	"sync"
)

// Inbox collects the keys that a fold changes. It has a lock of its own, so the fold never waits for work on a queue.
type Inbox struct {
	mu      sync.Mutex
	changes map[string]Change
	wake    chan struct{}
}

// NewInbox returns an empty inbox.
func NewInbox() *Inbox { return &Inbox{wake: make(chan struct{}, 1)} }

// Add records a change that reads can see.
func (in *Inbox) Add(key string, c Change) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.changes == nil {
		in.changes = map[string]Change{}
	}
	if had := in.changes[key]; had|c != had {
		in.changes[strings.Clone(key)] = had | c // key may alias a whole message
	}
	select {
	case in.wake <- struct{}{}:
	default:
	}
}

func (in *Inbox) take() map[string]Change {
	in.mu.Lock()
	defer in.mu.Unlock()
	changes := in.changes
	in.changes = nil
	return changes
}
