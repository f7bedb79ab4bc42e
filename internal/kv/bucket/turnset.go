package bucket

import (
	"context"
	"slices"
	"time"
)

// TurnSet has the turns of a caller that uses several keys. It waits for a key only while it has the turn of no later
// one, so two callers never wait for each other. It is not safe for concurrent use.
type TurnSet struct{ callers map[string]*Caller }

// NewTurnSet returns an empty set. Call [TurnSet.Leave] when it is done.
func NewTurnSet() *TurnSet { return &TurnSet{callers: map[string]*Caller{}} }

// Join adds a key, before the caller reads it. It may be called more than once.
func (s *TurnSet) Join(t *Turns, key string) {
	if s.callers[key] == nil {
		s.callers[key] = t.Join(key)
	}
}

// Call runs the caller's function, which may join further keys.
func (s *TurnSet) Call(f func()) {
	began := time.Now()
	for _, c := range s.callers {
		c.mark(true)
	}
	f()
	took := time.Since(began)
	for _, c := range s.callers {
		c.mark(false)
		c.took = took
	}
}

// Take waits for the turns of some keys that it has joined, and gives up all others. It returns the keys on which a
// turn has ended since the set joined them, or last took them. Its errors are those of [Caller.Take].
func (s *TurnSet) Take(ctx context.Context, keys []string) (used []string, _ error) {
	keys = slices.Sorted(slices.Values(keys))
	held := slices.IndexFunc(keys, func(key string) bool { return !s.callers[key].hasTurn() })
	if held < 0 {
		held = len(keys)
	}
	for key, c := range s.callers {
		if _, stays := slices.BinarySearch(keys[:held], key); !stays && c.hasTurn() {
			c.Pass(nil)
		}
	}

	for _, key := range keys[held:] {
		_, stale, err := s.callers[key].Take(ctx)
		if err != nil {
			return nil, err
		}
		if stale {
			used = append(used, key)
		}
	}
	return used, nil
}

// Lost is [Caller.Lost] for a key that the set has joined.
func (s *TurnSet) Lost(key string) { s.callers[key].Lost() }

// Leave gives up all turns, and hands nothing on. It may be called more than once.
func (s *TurnSet) Leave() {
	for _, c := range s.callers {
		c.Leave()
	}
	clear(s.callers)
}
