package task

import "time"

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

// SawArtifact records a look at the newest artifact.
func (g *Group) SawArtifact(created time.Time, revision uint64, due bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	was, is := g.artifact, &Artifact{Created: created, Revision: revision}
	if due {
		now := time.Now()
		is.firstDue, is.lastDue = now, now
		if was != nil && !was.firstDue.IsZero() && was.Created.Equal(created) && was.Revision == revision {
			is.firstDue = was.firstDue
		}
	}
	g.artifact = is
}

// Artifact returns the result of the last look, if there was one.
func (g *Group) Artifact() (Artifact, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.artifact == nil {
		return Artifact{}, false
	}
	return *g.artifact, true
}
