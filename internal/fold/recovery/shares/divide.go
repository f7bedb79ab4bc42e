package shares

import "slices"

// Division says which keys each source writes back.
type Division struct {
	Survey
	// Progress is the record of the earlier runs.
	Progress Progress

	sources []Node
	// incomplete has the instances that may lack rows which another node has.
	incomplete map[string]bool
}

// Divide divides the keys among the sources of a survey.
func Divide(s Survey, p Progress) Division {
	d := Division{Survey: s, Progress: p, sources: s.Sources(), incomplete: map[string]bool{}}
	for _, n := range d.sources {
		keepsMore := func(other Node) bool { return !other.Drops && overlap(n.Scope, other.Scope) }
		d.incomplete[n.Instance] = n.MayLack || (n.Drops && slices.ContainsFunc(d.sources, keepsMore))
	}
	return d
}

// entryOf describes a source as the record does.
func (d Division) entryOf(n Node) Entry {
	return Entry{Node: n.Name, Scope: ScopeText{n.Scope}, Applied: n.Applied, Incomplete: d.incomplete[n.Instance]}
}

func (d Division) outranks(a, b Node) bool { return d.entryOf(a).outranks(d.entryOf(b)) }

// Others returns the keys that n must leave alone. The rest of its scope is its share.
func (d Division) Others(n Node) Region {
	others := d.Permitted
	for _, other := range d.sources {
		if d.outranks(other, n) && overlap(other.Scope, n.Scope) {
			others = others.With(other.Scope)
		}
	}
	for _, e := range d.Progress.Sources { // a node that has done its part may be gone
		if d.leavesKeysTo(n, e) {
			others = others.With(e.Scope.Scope)
		}
	}
	return others
}

// leavesKeysTo reports whether n leaves keys to a source that an earlier run has written back.
func (d Division) leavesKeysTo(n Node, e Entry) bool {
	// A node that drops evicted rows becomes incomplete when one starts that keeps them. The entry may be its own.
	mayBeOwn := e.isOf(n) && !n.MayLack
	return e.isDone(d.Log) && !mayBeOwn && d.entryOf(n).leftKeysTo(e)
}

// HasShare reports whether n is the source of any key.
func (d Division) HasShare(n Node) bool { return d.isSource(n) && !d.Others(n).Covers(n.Scope) }

// Owners returns the sources that have a share, the furthest first.
func (d Division) Owners() []Node {
	return slices.DeleteFunc(slices.Clone(d.sources), func(n Node) bool { return !d.HasShare(n) })
}

// InsteadOf returns the owner on which to run the command in place of n, which has no share. It prefers one that has
// some of n's keys.
func (d Division) InsteadOf(n Node) (Node, bool) {
	owners := d.Owners()
	if len(owners) == 0 {
		return Node{}, false
	}
	i := slices.IndexFunc(owners, func(owner Node) bool { return overlap(owner.Scope, n.Scope) })
	return owners[max(i, 0)], true
}

// A Claim is the share of an owner: the keys of its scope that are not in Others.
type Claim struct {
	Node
	Others Region
}

// Remaining returns the shares that may still have to be written once own has written its share. Of several owners
// with the same rows, it returns one.
func (d Division) Remaining(own Node) (claims []Claim) {
	handled := []Node{own}
	for _, n := range d.Owners() {
		others := d.Others(n)
		for _, h := range handled {
			// Nodes that reject values can differ in the rows that they serve, although they are equally far.
			hasSameRows := h.Instance == own.Instance || h.Rejected == n.Rejected
			if h.Applied == n.Applied && hasSameRows && !d.outranks(n, h) {
				others = others.With(h.Scope)
			}
		}

		if !others.Covers(n.Scope) {
			claims = append(claims, Claim{n, others})
			handled = append(handled, n)
		}
	}
	return claims
}

// Released returns the keys for a permit, once all shares are written. The nodes of other keys compare themselves with
// the bucket before they switch, so a node that is down does not lose changes that no source was known to have.
func (d Division) Released(vouched Region) Region {
	released := d.Permitted
	for _, n := range d.sources {
		if vouched.Covers(n.Scope) {
			released = released.With(n.Scope)
		}
	}

	// If the bucket can evict the share of a source that is gone, that node should check it when it returns. So its
	// keys are released only for an older node that waits, and will then keep all those rows.
	for _, e := range d.Progress.Sources {
		isKept := e.KeptUntil == 0 && keptUntil(d.Log) == 0
		needsKeys := func(n Node) bool { return d.leavesKeysTo(n, e) && n.Scope.Covers(e.Scope.Scope) }
		isNeeded := !e.mayBeEvicted(d.Log) && slices.ContainsFunc(d.sources, needsKeys)
		if e.isDone(d.Log) && (isKept || isNeeded) && vouched.Covers(e.Scope.Scope) {
			released = released.With(e.Scope.Scope)
		}
	}
	return released
}
