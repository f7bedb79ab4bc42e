package journal

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// Selection narrows a revert, which undoes the changes after the Query's Since.
type Selection struct {
	// Until, unless it is zero, spares the keys that were written after it.
	Until protocol.Point
	// Purged selects only the rows that left the bucket without a marker.
	Purged bool
}

// Plan is a revert.
type Plan struct {
	// Steps are in key order. Same counts the keys that have their earlier value already.
	Steps []*Step
	Same  int
	// Log is the bucket's state before the revert.
	Log kv.LogInfo

	h              *History
	selection      Selection
	restoresPurged bool
}

// RestoresPurged reports whether the plan has a row that left the bucket without a marker.
func (p *Plan) RestoresPurged() bool { return p.restoresPurged }

// Plan compares the history with the bucket, and returns the revert. The store that Read was given must still be open. The
// error matches ErrNotCovered if the journal does not have the rows that were asked for.
func (h *History) Plan(ctx context.Context, b kv.Bucket, s Selection) (*Plan, error) {
	log, err := b.Info(ctx)
	if err != nil {
		return nil, err
	}
	p := &Plan{Log: log, h: h, selection: s}
	if err := p.checkPoint(); err != nil {
		return nil, err
	}
	listed, err := p.list(ctx, b)
	if err != nil {
		return nil, fmt.Errorf("list bucket %q: %w", log.Bucket, err)
	}
	if err := p.compareRows(ctx, listed); err != nil {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(h.keys)) {
		if err := p.addStep(key, h.keys[key]); err != nil {
			return nil, err
		}
	}
	if s.Purged && len(p.Steps)+p.Same == 0 {
		return nil, &notCovered{"it has no row that was purged after that point",
			"try an earlier point or another node; on a bucket that evicts, a node keeps purged rows, and fold put-back writes them"}
	}
	return p, nil
}

// checkPoint returns an error unless the journal can restore the point.
func (p *Plan) checkPoint() error {
	const seeLog = "fold log shows the revisions and times of the changes"
	h, to := p.h, p.h.query.Since
	if err := h.checkLog(p.Log); err != nil {
		return err
	}
	switch {
	case to.Revision > p.Log.Last:
		return &notCovered{fmt.Sprintf("revision %d is past the bucket's last, %d", to.Revision, p.Log.Last), seeLog}
	case to.UnixNano > max(time.Now().UnixNano(), h.Head.UnixNano):
		return &notCovered{Stamp(to.UnixNano) + " is in the future", seeLog}
	case p.selection.Purged: // it needs the last value of each row, and not the one at the point
		return nil
	}
	if err := h.Covers(to, p.Log.Last); err != nil {
		return err
	}
	if to.Before(h.forgotten) { // such removals share one revision, so the journal can begin among them
		return &notCovered{"it no longer has the rows that were removed up to " + Stamp(h.forgotten.UnixNano),
			"--purged restores the rows that it has, and fold put-back the others from a backup or an artifact"}
	}
	for _, g := range h.gaps {
		if g.Hides(to, int64(slack)) {
			return &notCovered{fmt.Sprintf("the node missed writes between revisions %d and %d, and was repaired at %s", g.From.Revision, g.To.Revision, Stamp(g.To.UnixNano)),
				fmt.Sprintf("use the store of another node, or --to %d for the state before those writes", g.From.Revision)}
		}
	}
	return nil
}

// list returns the selected keys for which the bucket has a message. It notes the writes that the store lacks.
func (p *Plan) list(ctx context.Context, b kv.Bucket) (map[string]bool, error) {
	h, listed := p.h, map[string]bool{}
	scope, err := kv.Prefixes(h.query.Prefix)
	if err != nil || !h.Scope.IsAll() { // a scoped node may lack the permission for another filter
		scope = h.Scope
	}
	for k, err := range b.LastVersions(ctx, scope) {
		if err != nil {
			return nil, err
		}
		if !h.selects(k.Key) {
			continue
		}
		listed[k.Key] = true
		if k.Version.Seq() > h.Head.Revision && k.Op != kv.OpAgedOut {
			h.of(k.Key).unapplied = protocol.Moment{Revision: k.Version.Seq(), UnixNano: k.UnixNano}
		}
	}
	return listed, nil
}

// compareRows adds a removal for each row that the bucket has lost, since the node's next audit will make one. It returns an
// error if the query selects no key at all.
func (p *Plan) compareRows(ctx context.Context, listed map[string]bool) error {
	h, hasRows := p.h, false
	complete := !p.Log.Retention.EvictsCurrentValues && protocol.ListingTruth(p.Log.Retention.Protocol(), h.seenEvicting) == protocol.TruthYes
	var purged []string
	err := store.Each(ctx, h.store, store.WithPrefix(store.AppendKey(nil, store.SpaceData, h.query.Prefix)), func(it store.Iterator) (bool, error) {
		key := store.NATSKey(it.Key())
		if !h.selects(key) {
			return true, nil
		}
		hasRows = true
		if complete && !listed[key] {
			purged = append(purged, key)
		}
		return complete, nil
	})
	if err != nil {
		return err
	}
	if !hasRows && len(h.keys) == 0 {
		return &notCovered{fmt.Sprintf("the node has no row that begins with %q, and no change of one after that point", h.query.Prefix),
			"check the prefix and the point; fold log shows the keys and the times of the changes"}
	}
	at := protocol.Moment{Revision: p.Log.Last + 1, UnixNano: max(h.Head.UnixNano, time.Now().UnixNano()) + 1}
	for _, key := range purged {
		k, c := h.of(key), &Change{Entry: Entry{Key: key, Op: kv.OpDelete, At: at, Repaired: true}}
		k.changes = append(k.changes, c)
		if err := k.load(h.store, key); err != nil {
			return fmt.Errorf("key %q: %w", key, err)
		}
		c.Old, c.OldRejected = c.New, !c.New.Exists
		c.New, k.newest = Value{}, Value{}
	}
	return nil
}

// addStep adds what the revert does to a key, if anything.
func (p *Plan) addStep(key string, k *keyHistory) error {
	changes, to, until := k.changes, p.h.query.Since, p.selection.Until
	if p.selection.Purged {
		changes = p.fromLastPurge(changes)
		if len(changes) == 0 {
			return nil
		}
		to = protocol.Point{Revision: changes[0].At.Revision - 1}
	}
	first, verdict, unsure := protocol.PlanRevertNear(p.describe(changes, &k.newest), to, until, int64(slack))
	s := &Step{Key: key, Verdict: verdict, Now: k.newest, Unsure: unsure, spared: verdict == protocol.RevertLater}
	unapplied := k.unapplied.Revision != 0
	switch {
	case verdict == protocol.RevertUncovered:
		return p.h.skipped(changes[first])
	case unapplied && !p.selection.Purged && (until == protocol.Point{} || !until.Before(k.unapplied)):
		s.Verdict, s.spared = protocol.RevertLater, false
	case verdict == protocol.RevertUntouched:
		return nil
	case verdict == protocol.RevertSame:
		p.Same++
		return nil
	case unapplied || p.selection.Purged && len(changes) > 1:
		s.Verdict, s.spared = protocol.RevertLater, true
	case verdict == protocol.RevertWrite && kv.WritableKey(key) != nil: // published to the bucket's subject directly
		s.Verdict = protocol.RevertRejected
	default:
		s.Then, s.expires = changes[first].Old, expiry(changes[first], p.Log)
		p.restoresPurged = p.restoresPurged || len(p.fromLastPurge(changes)) == 1
	}
	p.Steps = append(p.Steps, s)
	return nil
}

// fromLastPurge returns a key's changes from the last one that removed its row without a marker, or none.
func (p *Plan) fromLastPurge(changes []*Change) []*Change {
	for i, c := range slices.Backward(changes) {
		if c.Unmarked() || p.agedOutEarly(c) {
			return changes[i:]
		}
	}
	return nil
}

// agedOutEarly reports whether c removed a row that has still not expired. On a bucket that evicts, a purge looks like that.
func (p *Plan) agedOutEarly(c *Change) bool {
	return c.Op == kv.OpAgedOut && expiry(c, p.Log).After(time.Now())
}

func (p *Plan) describe(changes []*Change, newest *Value) []protocol.KeyChange {
	all, now := make([]protocol.KeyChange, len(changes)), time.Now()
	for i, c := range changes {
		expires := expiry(c, p.Log)
		all[i] = protocol.KeyChange{
			At: c.At, OldAt: c.Old.Written, Skip: c.Skip, Erased: c.erases(), Expiry: c.Op == kv.OpAgedOut && !p.agedOutEarly(c),
			OldIsCurrent: c.Old.Equal(newest) && (c.Old.Exists || !c.OldRejected), OldRejected: c.OldRejected && !c.Old.Exists,
			OldExpired: !expires.IsZero() && !expires.After(now),
		}
		if p.selection.Purged { // Err reports the writes that the node missed
			all[i].Skip = protocol.Skip{}
		}
	}
	return all
}
