package fleet

import "slices"

// isTooOld reports whether a node's release can't answer a question of a wait. Such a node ignores the head or the
// functions of Render, or does not name its mirror, so its yes proves nothing. Every release that has all of these also
// writes its place into the roster.
func (n *Node) isTooOld(q question, a *answer) bool {
	ignoresHead := q.Head != nil && !a.OnHead
	isListedWithoutPlace := !n.Heartbeat.IsZero() && n.place.Scope == ""
	return q.Kind == askServes && (ignoresHead || isListedWithoutPlace)
}

// completeOlder sets the fields that releases up to 9b45f8d3 leave out, from the texts that those send.
func (n *Node) completeOlder() {
	has := func(problem string) bool { return slices.Contains(n.Problems, problem) }
	n.Unconfirmed = n.Unconfirmed || has("FoldUnconfirmed")
	n.LostLog = n.LostLog || has("FoldStopped: log replaced") || has("FoldStopped: log rewound")
}
