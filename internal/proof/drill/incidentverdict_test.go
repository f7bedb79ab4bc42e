//go:build unix

package drill

import (
	"maps"
	"slices"
)

// This file says what an exit code 0 of fold recover promises.

// cloneCertain returns the changes that are certain now. The busy writer may be running.
func (in *incident) cloneCertain() map[string]change {
	in.writing.Lock()
	defer in.writing.Unlock()
	return maps.Clone(in.certain)
}

// wantModel checks the bucket and the running nodes right after the command has exited with 0. before has the changes
// that were certain when that run began.
func (o *operator) wantModel(before map[string]change, isForced bool) {
	o.Helper()
	served := map[*member]map[string]string{}
	read := func(nodes []*member) {
		for _, m := range nodes {
			if s := m.db.Status(); s.Resumable || s.Ready() != nil {
				o.Errorf("%s is %v at revision %d (%v), want that it is ready", m.name, s.State, s.Applied, s.Ready())
			}
			served[m] = o.served(m)
		}
	}
	read(o.running())

	// The recovery also ends the wait of a new node, which must have the right rows as soon as it has started.
	waiting := o.waiting()
	o.admit(waiting...)
	read(waiting)
	o.stopWriter()
	stored := o.stored()

	for _, key := range o.keys() {
		stores, isAtStake := o.storesOwed(key, isForced)
		want := o.newest(key, stores)

		// An earlier run may have written back a later change, from a node that has been shut down since.
		for _, m := range o.members {
			if c := m.has[key]; c.number > want.number && c.origin == stored[key] && isAtStake {
				want = c
			}
		}
		if !isAtStake && want.number <= o.lostAt {
			continue
		}

		if !o.isStored(key, want, stored[key]) {
			o.Errorf("the bucket has %s = %q, want %v", key, stored[key], want)
		}
		for m, rows := range served {
			// A write during the run need not have reached the nodes yet. awaitOutcome waits for that.
			mayLag := o.certain[key] != before[key] && o.wasCurrentSince(key, before[key], rows[key], stores)
			if m.covers(key) && rows[key] != want.origin && !mayLag && !o.mayLack(m, key, want, rows[key]) {
				o.Errorf("%s serves %s = %q, want %v", m.name, key, rows[key], want)
			}
		}
		o.noteWrittenBack(key, want)
	}

	for _, m := range o.running() {
		m.isAhead = false
		o.wantTrueWarning(m)
	}
	if o.Failed() {
		o.FailNow()
	}
	o.startWriter()
}

// storesOwed returns the stores whose change of a key the command must not go without.
//
// It can't know of a node that was shut down. If a running node was following the key when the bucket was lost, then
// no other is further, and it may go on. Otherwise it may do so only if no store has a later change, or with --force.
// isAtStake is false if the loss has stopped no running node of the key. The command then has no reason to touch it.
func (o *operator) storesOwed(key string, isForced bool) (stores []*member, isAtStake bool) {
	sources := where(o.running(), func(m *member) bool { return m.isAhead && m.covers(key) })
	hasFollower := slices.ContainsFunc(sources, func(m *member) bool { return m.wasFollowing })
	if len(sources) == 0 || hasFollower || isForced {
		return sources, len(sources) > 0
	}
	return o.members, true
}

// wasCurrentSince reports whether an origin was right for a key at some time since a change was its certain one.
func (in *incident) wasCurrentSince(key string, since change, origin string, stores []*member) bool {
	first := since
	for _, m := range stores {
		first = slices.MaxFunc([]change{first, m.has[key]}, byNumber)
	}
	isLater := func(c change) bool { return c.number > max(first.number, in.lostAt) && c.origin == origin }
	return origin == first.origin || slices.ContainsFunc(in.history[key], isLater)
}

// noteWrittenBack records that a recovery has settled on a change. A store with a later one has lost that.
func (in *incident) noteWrittenBack(key string, c change) {
	if !in.isHidden(key, c) {
		in.certain[key] = c
	}
	for _, m := range in.members {
		if m.has[key].number > c.number {
			m.lost[key] = m.has[key]
			delete(m.has, key)
		}
	}
}
