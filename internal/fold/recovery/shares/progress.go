package shares

import (
	"slices"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// ProgressFormat is Progress.Format.
const ProgressFormat = 1

// Progress is what a run of fold recover leaves for the next. Without it, a node that is restarted between two runs
// would no longer be a witness, and the share of one that is shut down would pass to an older node.
type Progress struct {
	Format int `json:"format"`
	// From and To are the creation times of the lost log and of the present one.
	From int64 `json:"from_log,string"`
	To   int64 `json:"to_log,string"`
	// Issued is the server's time of the last run, in Unix nanoseconds.
	Issued int64 `json:"issued,string"`
	// Vouched has the keys that had a witness, or for which the operator has gone on without one.
	Vouched RegionText `json:"vouched"`
	Sources []Entry    `json:"sources"`
}

// Entry is a source that a run has chosen.
type Entry struct {
	Node    string    `json:"node"`
	Scope   ScopeText `json:"scope"`
	Applied uint64    `json:"applied,string"`
	// Incomplete reports whether the store may lack rows that another store with the same cursor has.
	Incomplete bool `json:"incomplete,omitempty"`
	// Begun reports whether a run may have written part of the node's share. Those writes follow the revision BegunAt.
	Begun   bool   `json:"begun,omitempty"`
	BegunAt uint64 `json:"begun_at,string,omitempty"`
	// Done reports whether a run has written the whole share. DoneFirst and DoneAt record the bucket's first and last
	// revisions at that moment, and DoneTime the server's time in Unix nanoseconds.
	Done      bool   `json:"done,omitempty"`
	DoneFirst uint64 `json:"done_first,string,omitempty"`
	DoneAt    uint64 `json:"done_at,string,omitempty"`
	DoneTime  int64  `json:"done_time,string,omitempty"`
	// KeptUntil records the earliest time at which the bucket could evict the share. It is 0 if there were no limits.
	KeptUntil int64 `json:"kept_until,string,omitempty"`
}

// ScopeText and RegionText are encoded as the text of a scope.
type (
	ScopeText  struct{ kv.Scope }
	RegionText struct{ Region }
)

func (s ScopeText) MarshalText() ([]byte, error)  { return []byte(s.String()), nil }
func (r RegionText) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

func (s *ScopeText) UnmarshalText(text []byte) (err error) {
	s.Scope, err = kv.ParseScope(string(text))
	return err
}

func (r *RegionText) UnmarshalText(text []byte) (err error) {
	r.Region, err = ParseRegion(string(text))
	return err
}

// isDone reports whether the share was written, unless the bucket has lost writes again.
func (e Entry) isDone(log kv.LogInfo) bool { return e.Done && e.DoneAt <= log.Last }

// mayBeEvicted reports whether a limit of the bucket may have removed rows since the share was written.
func (e Entry) mayBeEvicted(log kv.LogInfo) bool {
	byFormerLimits := e.KeptUntil != 0 && log.ServerTime.UnixNano() > e.KeptUntil
	age := log.ServerTime.Sub(time.Unix(0, e.DoneTime))
	byPresentLimits := MayHaveEvicted(log) && (discards(log) || age > Lifetime(log.Retention.MaxAge))
	return log.First > e.DoneFirst && (byFormerLimits || byPresentLimits)
}

// WasUndone reports whether the bucket was restored again after the share was written, although writers have passed
// DoneAt since. The arguments describe the bucket's first message after BegunAt.
func (e Entry) WasUndone(revision uint64, written int64) bool {
	return e.DoneTime != 0 && revision <= e.DoneAt && written > e.DoneTime
}

// outranks reports whether e is a better source than other for the keys that both have. If neither is, either may
// write them.
func (e Entry) outranks(other Entry) bool {
	if e.Applied != other.Applied {
		return e.Applied > other.Applied
	}
	return !e.Incomplete && other.Incomplete
}

// includes reports whether the entry's store has all changes that n has.
func (e Entry) includes(n Node) bool { return e.Applied >= n.Applied && e.Scope.Covers(n.Scope) }

// IsAbout reports whether the record is about the loss that has stopped a store, and not about an earlier one. from is
// the creation time of the store's log, and written the server time of the last message that a waiting node has.
func (p Progress) IsAbout(from, written int64, log kv.LogInfo) bool {
	return p.Format == ProgressFormat && p.From == from && p.To == log.Created.UnixNano() && written <= p.Issued
}

// Knows reports whether an earlier run has seen n, or a node that has all its changes.
func (p Progress) Knows(n Node) bool {
	return slices.ContainsFunc(p.Sources, func(e Entry) bool { return e.includes(n) })
}

// isOf reports whether the entry has n's scope and cursor.
func (e Entry) isOf(n Node) bool {
	return e.Applied == n.Applied && e.Scope.Covers(n.Scope) && n.Scope.Covers(e.Scope.Scope)
}

// IsDone reports whether a run has written n's share.
func (d Division) IsDone(n Node) bool {
	return slices.ContainsFunc(d.Progress.Sources, func(e Entry) bool { return e.isDone(d.Log) && e.isOf(n) })
}

// Begin returns the record with which own begins to write. It forgets the sources that have gone meanwhile, since the
// operator has been told of those.
func (d Division) Begin(own Node, vouched Region) Progress {
	p := Progress{
		Format:  ProgressFormat,
		From:    own.Log,
		To:      d.Log.Created.UnixNano(),
		Issued:  max(d.Log.ServerTime.UnixNano(), 0),
		Vouched: RegionText{vouched},
	}
	for _, e := range d.Progress.Sources {
		inheritsKeys := func(other Entry) bool { return e.leftKeysTo(other) && d.isGone(other) }
		if !d.isGone(e) {
			e.Done = e.isDone(d.Log) && !slices.ContainsFunc(d.Progress.Sources, inheritsKeys)
			p.Sources = append(p.Sources, e)
		}
	}

	for _, n := range d.Owners() {
		if e := p.entry(n); e.Incomplete != d.incomplete[n.Instance] { // its share is not the same as before
			e.Incomplete = d.incomplete[n.Instance]
			e.Done = false
		}
	}

	if e := p.entry(own); !e.Begun || e.BegunAt > d.Log.Last {
		e.Begun = true
		e.BegunAt = d.Log.Last
	}
	return p
}

// Finish records that the bucket has n's share. log is its state after the writes.
func (p *Progress) Finish(n Node, log kv.LogInfo) {
	e := p.entry(n)
	if !e.Begun {
		e.BegunAt = log.Last
	}
	e.Done = true
	e.DoneFirst = log.First
	e.DoneAt = log.Last
	e.DoneTime = max(log.ServerTime.UnixNano(), 0)
	e.KeptUntil = keptUntil(log)
}

// AfterPermit returns the record of the sources that a permit for some keys leaves out. Without it, an older node that
// starts later would inherit their shares. log is the bucket's state at the permit, with all shares.
func (d Division) AfterPermit(released Region, log kv.LogInfo) Progress {
	p := d.Progress
	p.Sources = slices.Clone(p.Sources)
	for _, n := range d.Owners() {
		p.entry(n).Incomplete = d.incomplete[n.Instance]
		p.Finish(n, log)
	}

	p.Sources = slices.DeleteFunc(p.Sources, func(e Entry) bool {
		return !e.isDone(log) || released.Covers(e.Scope.Scope)
	})
	return p
}

// entry returns the entry for n's scope and cursor, which it adds if there is none.
func (p *Progress) entry(n Node) *Entry {
	i := slices.IndexFunc(p.Sources, func(e Entry) bool { return e.isOf(n) })
	if i < 0 {
		i = len(p.Sources)
		p.Sources = append(p.Sources, Entry{Node: n.Name, Scope: ScopeText{n.Scope}, Applied: n.Applied})
	}
	return &p.Sources[i]
}

// isGone reports whether the entry's share is still to be written, and no running node has its changes.
func (d Division) isGone(e Entry) bool {
	return !e.isDone(d.Log) && !d.reached(e).Covers(e.Scope.Scope)
}

// isAged reports whether the bucket may have evicted the share of a node that is done and gone, and another node would
// drop those rows when it switches.
func (d Division) isAged(e Entry) bool {
	if !e.isDone(d.Log) || !e.mayBeEvicted(d.Log) || d.Permitted.Covers(e.Scope.Scope) {
		return false
	}

	isRunning := func(n Node) bool { return n.Name == e.Node && n.State != Missing }
	hasItsKeys := func(n Node) bool { return overlap(n.Scope, e.Scope.Scope) }
	return slices.ContainsFunc(d.sources, hasItsKeys) && !slices.ContainsFunc(d.Nodes, isRunning) && !d.hasRowsOf(e)
}

// hasRowsOf reports whether a source has all changes of an entry's store.
func (d Division) hasRowsOf(e Entry) bool {
	return slices.ContainsFunc(d.sources, func(n Node) bool {
		return !e.outranks(d.entryOf(n)) && n.Scope.Covers(e.Scope.Scope)
	})
}

// LeavesKeysToRecord reports whether n leaves keys without a permit to a source that an earlier run has written back.
func (d Division) LeavesKeysToRecord(n Node) bool {
	return slices.ContainsFunc(d.Progress.Sources, func(e Entry) bool {
		return d.leavesKeysTo(n, e) && !d.Permitted.Covers(e.Scope.Scope)
	})
}

// leftKeysTo reports whether the entry's node has left some keys of its scope to another's.
func (e Entry) leftKeysTo(other Entry) bool {
	return other.outranks(e) && overlap(e.Scope.Scope, other.Scope.Scope)
}

// isStranded reports whether a node that is done and gone has left keys to the gone one. Its scope counts as written,
// so an older node would leave those keys alone.
func (d Division) isStranded(gone Entry) bool {
	return slices.ContainsFunc(d.Progress.Sources, func(e Entry) bool {
		return e.isDone(d.Log) && e.leftKeysTo(gone) && !d.hasRowsOf(e)
	})
}

// reached returns the keys for which a source is as far as a store, or which need no source any more.
func (d Division) reached(store Entry) Region {
	reached := d.Permitted
	for _, n := range d.sources {
		if n.Applied >= store.Applied {
			reached = reached.With(n.Scope)
		}
	}
	for _, e := range d.Progress.Sources {
		if e.isDone(d.Log) && !store.outranks(e) {
			reached = reached.With(e.Scope.Scope)
		}
	}
	return reached
}

// isLate reports whether n has come up after a run began to write some of its keys from an older store.
func (d Division) isLate(n Node) bool {
	return !d.Progress.Knows(n) && slices.ContainsFunc(d.Progress.Sources, func(e Entry) bool {
		return e.Begun && e.Applied < n.Applied && overlap(e.Scope.Scope, n.Scope)
	})
}
