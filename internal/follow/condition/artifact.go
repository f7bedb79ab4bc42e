package condition

import (
	"sync"
	"time"
)

// An export may take exportTime, and a second more for each exportRate bytes of the store.
const exportTime, exportRate = 2 * time.Minute, 5 << 20

// Artifact is the newest artifact that a node has seen. Created and Revision are zero if there is none.
type Artifact struct {
	Created  time.Time
	Revision uint64
	// firstDue and lastDue are the first and the last look that found it due for replacement.
	firstDue, lastDue time.Time
}

// Overdue reports whether the artifact has been due for longer than the export of a store of that size takes. The time since the
// last look does not count, because a peer may have exported meanwhile.
func (a Artifact) Overdue(storeBytes uint64) bool {
	return a.lastDue.Sub(a.firstDue) >= exportTime+time.Duration(storeBytes/exportRate)*time.Second
}

// Artifacts keeps a node's last look at the artifacts. Its zero value is ready, and it is safe for concurrent use.
type Artifacts struct {
	mu     sync.Mutex
	newest *Artifact
}

// Saw records a look at the newest artifact.
func (s *Artifacts) Saw(created time.Time, revision uint64, due bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	was, is := s.newest, &Artifact{Created: created, Revision: revision}
	if due {
		now := time.Now()
		is.firstDue, is.lastDue = now, now
		if was != nil && !was.firstDue.IsZero() && was.Created.Equal(created) && was.Revision == revision {
			is.firstDue = was.firstDue
		}
	}
	s.newest = is
}

// Newest returns the result of the last look, if there was one.
func (s *Artifacts) Newest() (Artifact, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.newest == nil {
		return Artifact{}, false
	}
	return *s.newest, true
}
