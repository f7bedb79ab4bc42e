package task

import (
	"slices"
	"sync"
)

// Signal wakes the tasks that have it in Task.Wake. Its zero value is ready, and it is safe for concurrent use.
type Signal struct {
	mu      sync.Mutex
	runners []*runner
}

// Notify asks each task for an attempt that begins after this call. It does not wait, and many calls can lead to one attempt.
func (s *Signal) Notify() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.runners {
		r.wake()
	}
}

func (s *Signal) add(r *runner) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runners = append(s.runners, r)
}

func (s *Signal) remove(r *runner) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runners = slices.DeleteFunc(s.runners, func(other *runner) bool { return other == r })
}
