// Package claims tracks the unique values of a node's own writes, from their start until the node has applied them.
// In that time its indexes can't show them to its next write.
package claims

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// maxRemembered limits the claims of writes that have ended. Beyond it, the oldest are forgotten.
	maxRemembered = 100_000
	// unknownFor is how long a write with an unknown outcome is remembered.
	unknownFor = time.Minute
)

// Claim says that a write gives a row a value. The values of two indexes never equal each other.
type Claim struct{ Value, Key string }

// Position is a revision in one of the logs that a node has had. Log counts those.
type Position struct {
	Log      uint32
	Revision uint64
}

func (p Position) covers(other Position) bool {
	return p.Log > other.Log || (p.Log == other.Log && p.Revision >= other.Revision)
}

// Set has the claims of one node. Its zero value is ready, and it is safe for concurrent use.
type Set struct {
	mu sync.Mutex
	// writes has, for each value and key, the writes that are in flight or remembered, the oldest first.
	writes map[string]map[string][]*Write
	// stored and unknown have the remembered writes, in the order in which they ended. remembered counts their claims.
	stored, unknown []*Write
	remembered      int
}

// Write is one write or batch.
type Write struct {
	set    *Set
	claims []Claim
	// rivals has the earlier writes that give the value of a claim to another key.
	rivals map[Claim]map[string][]*Write
	ended  chan struct{}

	// began is the position that Begin was given, and stored that of the write.
	began, stored Position
	until         time.Time
}

// Begin registers all claims of a write at once, so that no two writes wait for each other. settled is the position up
// to which the node's indexes have every write. The caller must call one of Stored, Unknown and Failed.
func (s *Set) Begin(claims []Claim, settled Position) *Write {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stored = s.forget(s.stored, func(w *Write) bool { return settled.covers(w.stored) })
	s.unknown = s.forget(s.unknown, func(w *Write) bool { return time.Now().After(w.until) })

	w := &Write{set: s, claims: claims, began: settled, ended: make(chan struct{})}
	for _, c := range claims {
		for key, earlier := range s.writes[c.Value] {
			if key != c.Key {
				w.addRivals(c, key, slices.Clone(earlier))
			}
		}
	}

	if s.writes == nil {
		s.writes = map[string]map[string][]*Write{}
	}
	for _, c := range claims {
		if s.writes[c.Value] == nil {
			s.writes[c.Value] = map[string][]*Write{}
		}
		s.writes[c.Value][c.Key] = append(s.writes[c.Value][c.Key], w)
	}
	return w
}

func (w *Write) addRivals(c Claim, key string, earlier []*Write) {
	if w.rivals == nil {
		w.rivals = map[Claim]map[string][]*Write{}
	}
	if w.rivals[c] == nil {
		w.rivals[c] = map[string][]*Write{}
	}
	w.rivals[c][key] = earlier
}

// forget removes the first writes of a list while they are over, or while too many are remembered.
func (s *Set) forget(list []*Write, isOver func(*Write) bool) []*Write {
	for len(list) > 0 && (isOver(list[0]) || s.remembered > maxRemembered) {
		s.remove(list[0])
		s.remembered -= len(list[0].claims)
		list[0], list = nil, list[1:]
	}
	return list
}

func (s *Set) remove(w *Write) {
	for _, c := range w.claims {
		byKey := s.writes[c.Value]
		if rest := slices.DeleteFunc(byKey[c.Key], func(other *Write) bool { return other == w }); len(rest) > 0 {
			byKey[c.Key] = rest
			continue
		}
		delete(byKey, c.Key)
		if len(byKey) == 0 {
			delete(s.writes, c.Value)
		}
	}
}

// Rivals returns the other keys to which earlier writes may have given the value of a claim. It waits until those
// writes have ended, so that the bucket can tell. It leaves out the keys that skip selects.
func (w *Write) Rivals(ctx context.Context, c Claim, skip func(key string) bool) ([]string, error) {
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(w.rivals[c])), skip)
	for _, key := range keys {
		for _, rival := range w.rivals[c][key] {
			select {
			case <-rival.ended:
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
	}
	return keys, nil
}

// Stored ends a write that has a position. If the node had passed that already, the write is in a log that the node
// has yet to notice.
func (w *Write) Stored(at Position) {
	w.stored = at
	if w.began.covers(at) && at.Revision != 0 {
		w.stored.Log = w.began.Log + 1
	}
	w.end(&w.set.stored)
}

// Unknown ends a write that may yet be stored.
func (w *Write) Unknown() {
	w.until = time.Now().Add(unknownFor)
	w.end(&w.set.unknown)
}

// Failed ends a write that was not stored.
func (w *Write) Failed() { w.end(nil) }

func (w *Write) end(list *[]*Write) {
	s := w.set
	s.mu.Lock()
	defer s.mu.Unlock()
	if list == nil {
		s.remove(w)
	} else {
		*list, s.remembered = append(*list, w), s.remembered+len(w.claims)
	}
	w.rivals = nil
	close(w.ended)
}
