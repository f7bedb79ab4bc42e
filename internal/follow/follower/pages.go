package follower

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/store/safety"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// This file applies the pages of a peer's rows. kept.Settle has the rule.

// ErrAskAgain means that the fold has forgotten deletes which the peer had not applied when it read a page.
var ErrAskAgain = errors.New("the page is older than the deletes that this node remembers")

// Pass takes the rows under some prefixes from the peers that make one offer. It is for the attempt's goroutine.
type Pass struct {
	*Attempt
	// ListsAll is true if the pages must have every row of the peer, since the store may have stale ones.
	ListsAll bool
	// Written and Deleted count the changes so far.
	Written, Deleted uint64

	offer    *kept.Offer
	prefixes []string
	// own is what the store may have missed, and theirs what the peer may have.
	own, theirs kept.Missed
	// left is what the store will still have missed after the pass.
	left kept.Missed
	// heedsDeletes is false if the peer's rows count even against a recorded delete.
	heedsDeletes, onlyAdds bool
	// trustsCursor is true if the store may decline rows that its cursor has passed. outdated has their revisions.
	trustsCursor bool
	outdated     kept.Revisions
	// leftUnchecked is true if a row is left that an audit must mark.
	leftUnchecked bool
	// marking is fillState.marking at the start.
	marking uint64
	// confirming is nil unless the rows come from a confirmation that the store has not taken.
	confirming *safety.Confirming
}

// BeginPass returns a pass, which must be closed. onlyAdds is true if the peer's pages don't show what was deleted.
func (a *Attempt) BeginPass(offer *kept.Offer, prefixes []string, onlyAdds bool) (*Pass, error) {
	f, marking := a.f, a.f.fill.marking.Load()
	s := f.Status()
	own, err := layout.ConfirmationOf(f.cfg.Store)
	if err != nil {
		return nil, err
	}

	p := &Pass{Attempt: a, offer: offer, prefixes: prefixes, own: a.Missed, marking: marking, onlyAdds: onlyAdds}
	p.left = a.Filled(kept.PrefixesOf(f.cfg.Scope), prefixes, offer.Missed, a.AsOf)
	p.theirs = offer.Missed.Lose(a.AsOf, math.MaxUint64)
	isConfirmed := offer.Confirmation.Revision > own.Revision
	if k := f.cfg.Safety; isConfirmed && k != nil {
		p.confirming = k.BeginConfirmation(offer.Confirmation, f.log.latest.Load().info)
	}
	// The operator has chosen the peer's rows, or the store does not know what it has missed.
	isChosen := isConfirmed && !offer.Confirmation.Inferred && !a.AwaitsRows
	takesAll := isChosen || p.EndsPurgeSeen(offer)
	if takesAll {
		p.own = p.own.Lose(0, a.AsOf)
	}
	p.trustsCursor, p.heedsDeletes = !takesAll && !a.AwaitsRows, !isChosen
	// Beside a table that drops, an audit marks no key of another service, although that may be stale too.
	mayHaveStaleRows := s.Unconfirmed > 0 || s.UnmarkedTo != 0 || (!a.AwaitsRows && f.cfg.Tables.Kind != nil)
	p.ListsAll = !onlyAdds && (takesAll || mayHaveStaleRows || a.Accepted != 0)
	f.fill.paging.Add(1)
	return p, nil
}

// EndsPurgeSeen reports whether the peer has seen the gap in which a purge may have hidden a delete from the store.
func (a *Attempt) EndsPurgeSeen(offer *kept.Offer) bool {
	if a.SawPurge {
		isNewlyConfirmed := offer.Confirmation.Revision > a.confirmation.Revision && !offer.Confirmation.Inferred
		return offer.PurgeSeen == 0 && isNewlyConfirmed
	}
	return a.PurgeSeen != 0 && offer.PurgeSeen == 0 && offer.Missed.Revisions.Last() < a.PurgeSeen
}

// errDoubtChanged means that a peer's offer no longer describes its record of deletes.
var errDoubtChanged = errors.New("the node that has offered its rows has since had another doubt, or none")

// RecordDeletes adds a page of the peer's deletes to the store's. All such pages must precede the rows.
func (p *Pass) RecordDeletes(ctx context.Context, page *kept.Page) error {
	if theirs := p.offer.Missed; theirs.Deletes == kept.AllDeletes && page.AllDeletesOf != theirs.AsOf {
		return errDoubtChanged
	}
	if len(page.Deleted) == 0 {
		return nil
	}
	return p.commit(ctx, &pageChanges{deleted: page.Deleted})
}

// MayContinue reports whether the rest of the pages may come from a peer with another offer, in another attempt.
func (p *Pass) MayContinue(a *Attempt, offer *kept.Offer, prefixes []string) bool {
	hasSameDoubt := offer.Missed.EvictedUpTo(p.AsOf).Equal(p.offer.Missed.EvictedUpTo(p.AsOf)) &&
		offer.PurgeSeen == p.offer.PurgeSeen && offer.Confirmation == p.offer.Confirmation
	return a.epoch == p.epoch && hasSameDoubt && slices.Equal(prefixes, p.prefixes)
}

// MetAudit reports whether an audit has marked rows during the pass. Those may be rows that the pass had checked.
func (p *Pass) MetAudit() bool { return p.marking%2 == 1 || p.f.fill.marking.Load() != p.marking }

// Close ends the pass, whether or not it has finished.
func (p *Pass) Close() {
	p.f.fill.paging.Add(-1)
	if p.confirming != nil {
		p.confirming.End()
	}
}

// PageAsOf returns the revision that the peer must have settled before it reads the next page.
func (p *Pass) PageAsOf() uint64 { return max(p.AsOf, p.f.Status().lostUpTo, p.f.deletes.since.Load()) }

// Settle commits the changes that follow from the answer to q. It returns the keys whose values it needs and the page
// lacks.
func (p *Pass) Settle(ctx context.Context, q *kept.PageQuestion, page *kept.Page) (bare []string, err error) {
	f := p.f
	// Otherwise the watch could still deliver an older value of a row that the page has changed.
	if err := f.settleOnWatch(ctx, page.Cursor); err != nil {
		return nil, err
	}
	snap, err := f.cfg.Store.Snapshot()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()

	x := &pageSettler{Pass: p, snap: snap, status: f.Status(), pending: &pageChanges{asOf: page.Settled}}
	if x.passedTo, err = p.passedBeforeLoss(snap); err != nil {
		return nil, err
	}
	record, err := kept.RecordOf(snap)
	if err != nil {
		return nil, err
	}
	x.hasDeletes = p.heedsDeletes && record.Deletes != kept.NoDeletes && f.deleted.count.Load() > 0
	hasAllDeletes := !p.onlyAdds && record.Deletes == kept.AllDeletes && p.offer.Missed.HasAllDeletes()
	x.mayAccount = hasAllDeletes && x.status.lostUpTo <= p.AsOf

	for i := range page.Rows {
		row := &page.Rows[i]
		own, found, err := store.RowHeader(snap, row.Key)
		if err == nil {
			err = x.settle(ctx, row.Key, own, found, row)
		}
		if err != nil {
			return nil, err
		}
	}
	if p.ListsAll && len(q.Keys) == 0 {
		if err := x.settleUnlisted(ctx, q, page); err != nil {
			return nil, err
		}
	}
	return x.bare, x.flush(ctx)
}

// passedBeforeLoss returns the store's cursor from just before its present doubt began, or 0 if that does not count.
func (p *Pass) passedBeforeLoss(snap store.Snapshot) (uint64, error) {
	if !p.trustsCursor {
		return 0, nil
	}
	passed, err := layout.ReadPassed(snap)
	return passed.CompleteTo, err
}

// Finish records that the store has had all pages.
func (p *Pass) Finish(ctx context.Context) error {
	f, scope := p.f, kept.PrefixesOf(p.f.cfg.Scope)
	err := p.change(ctx, false, func() machine.Input {
		r := &f.fill.record
		for _, revisions := range p.outdated {
			f.fill.declined = f.fill.declined.With(revisions)
		}
		theirs := p.offer.Missed.Declined(f.fill.declined, p.prefixes, p.AsOf)
		r.Missed, r.Shown = r.AfterPass(scope, p.prefixes, theirs, p.AsOf), false
		coversScope := slices.Equal(p.prefixes, scope)
		isChecked := p.ListsAll && coversScope && !p.leftUnchecked
		if p.confirming != nil && coversScope {
			p.confirming.Taken()
		}

		inherited := p.otherReasons()
		if isChecked {
			inherited &= kv.AuditIdentity
		}
		if isChecked && p.EndsPurgeSeen(p.offer) {
			f.log.purgeSeen.clear(p.AsOf)
			if p.SawPurge {
				f.log.purgeSeen.clear(layout.AnyRevision)
			}
			p.PurgeSeen, p.SawPurge = 0, false
		}
		if p.offer.MayKeepDeleted && (isChecked || p.Written > 0) {
			inherited |= kv.AuditMarkers
			f.log.purgeSeen.raise(p.offer.PurgeSeen)
		}
		return p.filled(isChecked, inherited)
	})
	if err != nil {
		return err
	}
	return p.commit(ctx, &pageChanges{})
}

// pageSettler is the state of one call of Settle.
type pageSettler struct {
	*Pass
	snap    store.Snapshot
	status  Status
	pending *pageChanges
	bare    []string
	// passedTo is the result of passedBeforeLoss.
	passedTo uint64
	// hasDeletes is true if the store's record of deletes counts.
	hasDeletes bool
	// mayAccount is true if neither node has forgotten a delete, and the store has had no loss during the pass. left
	// lacks such a loss, which the peer may have had too.
	mayAccount bool
}

// isAccounted is kept.Accounted for a row at key.
func (x *pageSettler) isAccounted(key string, revision uint64) bool {
	accepted := max(x.own.Accepted, x.offer.Missed.Accepted)
	return x.mayAccount &&
		kept.Accounted(revision, x.own.Over(key), x.offer.Missed.Over(key), x.left.Over(key), accepted)
}

// settleUnlisted settles the store's rows in the page's range that the page lacks.
func (x *pageSettler) settleUnlisted(ctx context.Context, q *kept.PageQuestion, page *kept.Page) error {
	listed := make(map[string]bool, len(page.Rows))
	for i := range page.Rows {
		listed[page.Rows[i].Key] = true
	}

	last := store.AppendKey(nil, store.SpaceData, page.Last)
	return kept.EachRecord(ctx, x.snap, q.Prefix, q.After, func(storeKey, raw []byte) (bool, error) {
		if page.Last != "" && bytes.Compare(storeKey, last) > 0 {
			return false, nil
		}
		key := store.NATSKey(storeKey)
		if listed[key] {
			return true, nil
		}
		own, err := store.ParseRecord(raw)
		if err != nil {
			return false, err
		}
		return true, x.settle(ctx, key, own, true, nil)
	})
}

// settle adds the changes of one key. row is nil if the peer has none.
func (x *pageSettler) settle(ctx context.Context, key string, own store.Record, found bool, row *kept.PageRow) error {
	f := x.f
	if !f.StoresRow(key) || !f.cfg.Scope.Contains(key) {
		return nil
	}
	seen := kept.Seen{Own: protocol.KeyState{Present: found, Revision: own.Version.Seq()}, ListsAll: x.ListsAll}
	if x.hasDeletes {
		var err error
		if seen.DeletedAt, err = kept.DeletedAt(x.snap, kept.HashOf(key)); err != nil {
			return err
		}
	}
	seen.OwnAccounted = found && x.isAccounted(key, seen.Own.Revision)
	if row != nil {
		row.Unconfirmed = row.Unconfirmed && !x.isAccounted(key, row.Revision)
		seen.Peer, seen.PeerUnconfirmed = protocol.KeyState{Present: true, Revision: row.Revision}, row.Unconfirmed
	}
	if !found {
		gaps, revision := x.own.Over(key), seen.Peer.Revision
		seen.MissedPeers = gaps.Revisions.Has(revision)
		seen.PassedPeers = gaps.Before < revision && revision <= x.passedTo
		if seen.Declines() {
			x.outdated = x.outdated.With(kept.Range{After: revision - 1, UpTo: revision})
		}
	} else if seen.Peer != seen.Own {
		seen.PeerMissedOwn = x.theirs.Over(key).Revisions.Has(seen.Own.Revision)
	}

	expected := repair.Change{Key: key, Expect: own.Version}
	expected.ExpectUnknown = found && own.Version.IsUnknown()
	if !found {
		expected.AbsentSince = max(x.pending.asOf, 1)
	}

	verdict := kept.Settle(seen)
	if lacks, err := x.lacksLastGood(own, row); err != nil {
		return err
	} else if lacks {
		verdict = kept.Take
	}
	switch verdict {
	case kept.Take:
		x.take(expected, row)
	case kept.Remove:
		expected.Op, expected.Reason = kv.OpDelete, kv.ReasonRepair
		x.pending.add(expected)
		x.Deleted++
	case kept.Confirm:
		if err := x.confirm(ctx, expected, seen); err != nil {
			return err
		}
	case kept.Leave:
		x.leftUnchecked = x.leftUnchecked || (found && seen.Own.Revision <= x.status.UnmarkedTo)
	}

	maxBytes := capability.Of(f.cfg.Store).Budget.Batch(kept.LargestPage)
	if len(x.pending.changes) >= f.cfg.Repair.Chunk || x.pending.bytes >= maxBytes {
		return x.flush(ctx)
	}
	return nil
}

// lacksLastGood reports whether both nodes have rejected a value, and only the peer has the one before.
func (x *pageSettler) lacksLastGood(own store.Record, row *kept.PageRow) (bool, error) {
	if !own.Rejected || row == nil || row.LastGood == nil || row.Revision != own.Version.Seq() {
		return false, nil
	}
	lastGood, _, err := layout.LastGood(x.snap, row.Key)
	return lastGood == nil, err
}

// take adds the puts of a peer's row. The fold validates its last good value and its newest one again.
func (x *pageSettler) take(expected repair.Change, row *kept.PageRow) {
	if row.Bare {
		x.bare = append(x.bare, row.Key)
		return
	}
	if namesSession := x.f.cfg.Tables.NamesSession; namesSession != nil && namesSession(new(row.Update())) {
		return // such a row does not outlive its value
	}
	if expected.AbsentSince != 0 && (x.hasExpired(&row.Row) || x.endsWithValue(row.Key)) {
		return // the peer has yet to remove it
	}

	for _, value := range []*kept.Row{row.LastGood, &row.Row} {
		if value != nil {
			expected.Update = value.Update()
			expected.Value, expected.Reason = bytes.Clone(value.Value), kv.ReasonRepair
			x.pending.add(expected)
		}
	}
	if row.Unconfirmed {
		x.pending.unconfirmed = append(x.pending.unconfirmed, row.Key)
	}
	isLacked := expected.AbsentSince != 0 && x.f.cfg.Keeps(row.Key)
	x.pending.shows = x.pending.shows || isLacked
	x.Written++
}

// hasExpired reports whether a row's own TTL has ended, in a table whose rows end with that.
func (x *pageSettler) hasExpired(row *kept.Row) bool {
	ends := x.f.cfg.EndsWithTTL
	return row.TTL > 0 && ends != nil && ends(row.Key) && row.Age(x.f.ServerTime()) >= row.TTL
}

// endsWithValue reports whether the row at key is gone if the log lacks it, since the log has only TTLs. No audit would
// remove such a row if it is older than the store, because it would look like one that a former limit has evicted.
func (x *pageSettler) endsWithValue(key string) bool {
	return x.f.latestExpired() != layout.NotOnlyTTLs && !x.f.outlivesTTL(key)
}

func (x *pageSettler) confirm(ctx context.Context, expected repair.Change, seen kept.Seen) error {
	if x.confirming != nil && seen.Peer.Present && seen.Own.Revision > seen.Peer.Revision {
		x.confirming.NoteNewer(ctx, seen.Own.Revision)
	}
	if x.status.Unconfirmed == 0 {
		return nil
	}
	marked, err := store.IsUnconfirmed(x.snap, expected.Key)
	if marked {
		expected.Note = repair.NoteConfirmed
		x.pending.add(expected)
	}
	return err
}

func (x *pageSettler) flush(ctx context.Context) error {
	c := x.pending
	if len(c.changes) == 0 {
		return nil
	}
	x.pending = &pageChanges{asOf: c.asOf}
	if x.confirming == nil {
		return x.commit(ctx, c)
	}

	var updates []*kv.Update
	for i := range c.changes {
		if c.changes[i].Note == repair.NoNote {
			updates = append(updates, &c.changes[i].Update)
		}
	}
	isKept := func(key string) bool { return x.f.cfg.Tables.KindOf(key) == protocol.RowKept }
	return x.confirming.Guard(ctx, x.snap, isKept, updates, func() error { return x.commit(ctx, c) })
}

// pageChanges is one commit of an attempt.
type pageChanges struct {
	changes []repair.Change
	bytes   int
	// asOf is the revision that the peer had settled. unconfirmed has the keys of the rows that it doubts.
	asOf        uint64
	unconfirmed []string
	// deleted is kept.Page.Deleted.
	deleted map[string]uint64
	// shows is true if a row is added to a table that keeps its rows.
	shows bool
	// fillsNewStore is set by the loop if the changes are a part of the store's first load.
	fillsNewStore bool
	// doubted is set by the loop if the fold has missed updates after asOf, and askAgain by the worker.
	doubted, askAgain bool
}

func (c *pageChanges) add(change repair.Change) {
	c.changes, c.bytes = append(c.changes, change), c.bytes+change.Size()
}

// commit commits the changes and the follower's records, and waits for that. Unlike a repair it ends with ctx, since
// Close stops the attempt before the loop.
func (a *Attempt) commit(ctx context.Context, c *pageChanges) error {
	f, done := a.f, make(chan error, 1)
	err := a.change(ctx, false, func() machine.Input {
		c.doubted = f.m.LostUpTo() > c.asOf
		f.fill.record.Shown = f.fill.record.Shown || (c.shows && f.fill.awaits)
		c.fillsNewStore = f.fill.awaits && len(c.changes) > 0
		batch := f.pool.get()
		batch.injected = &injection{changes: c.changes, page: c, ofFirstLoad: f.audits.loadDoubt != 0, done: done}
		summary := machine.Batch{ID: f.register(batch), Updates: len(c.changes), Bytes: c.bytes, Alone: true}
		return machine.Injected{Batch: summary}
	})
	if err != nil {
		return err
	}

	defer f.SkipWindows(ctx)()
	select {
	case err = <-done:
	case <-f.ctx.Done():
		err = ErrStopped
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("apply %d changes: %w", len(c.changes), err)
	}
	if c.askAgain {
		return ErrAskAgain
	}
	return nil
}

// admits reports whether a change of a page may be made, as far as the latest deletes and losses decide. It belongs to
// the worker.
func (c *pageChanges) admits(deletes *recentDeletes, change *repair.Change) bool {
	if change.AbsentSince == 0 {
		return change.Note != repair.NoteConfirmed || !c.doubted
	}
	may, askAgain := kept.MayTake(change.Version.Seq(), c.asOf, deletes.since.Load(), deletes.keys[change.Key])
	c.askAgain = c.askAgain || askAgain
	return may
}

// appendMarks appends a note for each of the updates whose row is unconfirmed. After a later loss that is every row,
// since the audit for that loss may have run already.
func (c *pageChanges) appendMarks(notes []*repair.Change, updates []kv.Update) []*repair.Change {
	if !c.doubted && len(c.unconfirmed) == 0 {
		return notes
	}
	slices.Sort(c.unconfirmed)
	for i := range updates {
		u := &updates[i]
		if _, isMarked := slices.BinarySearch(c.unconfirmed, u.Key); u.Op == kv.OpPut && (isMarked || c.doubted) {
			notes = append(notes, &repair.Change{Key: u.Key, Note: repair.NoteUnconfirmed})
		}
	}
	return notes
}
