package shares

import "slices"

// Risks has the nodes because of which a recovery may lose changes. Each list is empty if there is no such risk.
type Risks struct {
	// AtSite follow a mirror. They don't stop when the hub's bucket is lost, and may have the newest rows.
	AtSite []Node
	// Incomparable are two sources whose cursors count the revisions of different logs.
	Incomparable []Node

	// Missing and Undecided may be further than the sources.
	Missing, Undecided []Node
	// Gone names the sources of an earlier run that have not done their part, and no longer wait.
	// Stranded names those of them whose keys no running node would write in their place.
	Gone, Stranded []string
	// Aged names the sources that have done their part and are gone, and whose rows the bucket may have evicted since.
	Aged []string
	// Unwritable have changes that no source has, but they are in memory or have not finished their first load.
	Unwritable []Node
	// Incomplete are owners that may lack rows, or have rows that were deleted.
	Incomplete []Node
	// Late are owners that have come up after an older store was written back in their place.
	Late []Node
}

// Risks returns what the survey shows, without a look at any row.
func (d Division) Risks() Risks {
	r := Risks{
		AtSite:       d.Where(func(n Node) bool { return n.AtSite }),
		Incomparable: d.incomparable(),
		Missing:      d.Where(func(n Node) bool { return n.State == Missing && d.mayHaveLostRows(n) }),
		Undecided: d.Where(func(n Node) bool {
			return (n.State == Undecided || n.State == Stopped) && d.mayHaveLostRows(n)
		}),
		Unwritable: d.Where(func(n Node) bool {
			canNotWrite := n.State == Waits && (n.InMemory || n.Loading)
			asStore := Entry{Applied: n.LastRevision, Incomplete: true}
			return canNotWrite && n.LastRevision > 0 && !d.reached(asStore).Covers(n.Scope)
		}),
	}

	for _, e := range d.Progress.Sources {
		if d.isGone(e) {
			r.Gone = append(r.Gone, e.Node)
			if d.isStranded(e) {
				r.Stranded = append(r.Stranded, e.Node)
			}
		}
		if d.isAged(e) {
			r.Aged = append(r.Aged, e.Node)
		}
	}
	for _, n := range d.Owners() {
		if d.incomplete[n.Instance] {
			r.Incomplete = append(r.Incomplete, n)
		}
		if d.isLate(n) {
			r.Late = append(r.Late, n)
		}
	}
	return r
}

// mayHaveLostRows reports whether a node that does not wait may still have a store of the lost bucket.
func (d Division) mayHaveLostRows(n Node) bool {
	created := d.Log.Created.UnixNano()
	hasLog := func(source Node) bool { return source.Log == created || source.Log == 0 }
	isRecreated := len(d.sources) > 0 && !slices.ContainsFunc(d.sources, hasLog)
	hasNewLog := isRecreated && n.Log == created
	return !n.InMemory && !hasNewLog
}

// incomparable returns two sources that have followed different logs, or nil.
func (d Division) incomparable() []Node {
	for i, further := range d.sources {
		for _, n := range d.sources[i+1:] {
			hasOtherLog := further.Log != n.Log && further.Log != 0 && n.Log != 0
			if hasOtherLog || isFromBeforeRewind(further, n) {
				return []Node{further, n}
			}
		}
	}
	return nil
}

// isFromBeforeRewind reports whether a has a higher cursor than b only because it has followed the log before an
// earlier restore. A restored log keeps its creation time on some servers, but it uses revisions again at later times.
func isFromBeforeRewind(a, b Node) bool {
	isOlder := a.LastWritten != 0 && a.LastWritten < b.LastWritten
	shouldHaveIt := a.Applied > b.Applied && a.Scope.Covers(b.Scope)
	return isOlder && (a.LastRevision >= b.LastRevision || shouldHaveIt)
}
