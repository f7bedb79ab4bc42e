package sessions

import (
	"sync"
	"time"

	"github.com/typedfold/fold/internal/kv/elect"
)

// maxHolders is about twice the number of locks that a heartbeat bucket of the default size has room for.
const maxHolders = 8192

// holders has the last heartbeat that a node has read of each lock that it found taken. It outlasts the calls, so that
// those with a short deadline count a dead holder's silence together. The zero value is ready.
type holders struct {
	mu    sync.Mutex
	byKey map[string]heardBeat
}

type heardBeat struct {
	elect.Seen
	at time.Time
}

// silentSince records a read of a lock's key, and returns when the node first read that heartbeat.
func (h *holders) silentSince(key string, seen elect.Seen) time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	heard, isKnown := h.byKey[key]
	if isKnown && heard.Seen == seen {
		return heard.at
	}

	if h.byKey == nil {
		h.byKey = map[string]heardBeat{}
	}
	if !isKnown && len(h.byKey) >= maxHolders {
		for another := range h.byKey { // its count starts over
			delete(h.byKey, another)
			break
		}
	}
	heard = heardBeat{seen, time.Now()}
	h.byKey[key] = heard
	return heard.at
}

func (h *holders) forget(key string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.byKey, key)
}
