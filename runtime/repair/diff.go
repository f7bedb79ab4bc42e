package repair

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// ImplausibleListingError means that a listing was discarded because it was incomplete or the log changed. Nothing was
// changed, and a retry may succeed.
type ImplausibleListingError struct {
	Bucket string
	protocol.Listing
}

func (e *ImplausibleListingError) Error() string {
	l := &e.Listing
	if l.CreatedPlanned != l.CreatedAfter {
		return fmt.Sprintf("bucket %q: listing not usable: the bucket was re-created during the repair", e.Bucket)
	}
	return fmt.Sprintf("bucket %q: listing not usable: %d keys up to revision %d, while the bucket held %d and then %d keys and ended "+
		"at revision %d and then %d",
		e.Bucket, l.Listed, l.Highest, l.KeysBefore, l.KeysAfter, l.HeadBefore, l.HeadAfter)
}

// Hint returns advice for the operator.
func (e *ImplausibleListingError) Hint() string {
	return "the listing is retried; if the error persists, check that the node may read all of the bucket's subjects, and that no replica of its stream is behind or damaged"
}

// listing is one listing of the bucket: the last message of each key in scope, and the log before and after.
type listing struct {
	planned       int64
	whole         bool // the scope is the whole bucket
	before, after kv.LogInfo
	keys          *sorter
	// markers counts the keys that are left out of keys. With allMarkers there are none.
	markers    *oldMarkers
	allMarkers bool
	// reserved holds the listed reserved keys, which the log counts but folds don't store.
	reserved map[string]struct{}
	highest  uint64
	// agedOut is true if an age-out marker was listed.
	agedOut bool
	// census, if not nil, is told of each key.
	census Census
}

// list lists the bucket. planned is the log's expected creation time and before its latest known state. check returns
// an error if the result no longer allows the operation. ttls may be nil. The caller must close the listing's keys.
func (p *Repairer) list(ctx context.Context, planned int64, before kv.LogInfo, check func(*listing) error, ttls *ttlRecorder) (*listing, error) {
	return p.listInto(ctx, p.newListing(planned, before), check, ttls)
}

// newListing returns an empty listing that only counts the old markers of keys without a row.
func (p *Repairer) newListing(planned int64, before kv.LogInfo) *listing {
	keys := newSorter(p.scratch(), p.o.RunBytes)
	return &listing{
		planned: planned, whole: p.scope.IsAll(), before: before,
		keys: keys, markers: &oldMarkers{fold: p.fold, keys: keys}, reserved: map[string]struct{}{},
	}
}

// listInto is list for a listing from newListing. It returns l.
func (p *Repairer) listInto(
	ctx context.Context, l *listing, check func(*listing) error, ttls *ttlRecorder,
) (*listing, error) {
	err := p.fillListing(ctx, l, ttls)
	if err == nil {
		err = check(l)
	}
	if err != nil {
		return nil, errors.Join(err, l.keys.close())
	}
	return l, nil
}

func (p *Repairer) fillListing(ctx context.Context, l *listing, ttls *ttlRecorder) (err error) {
	p.at.enter(stageListing)
	if l.whole {
		p.at.total.Store(l.before.Subjects)
	}
	for k, err := range p.log.LastVersions(ctx, p.scope) {
		if err != nil {
			return fmt.Errorf("list the bucket: %w", err)
		}
		if !p.scope.Contains(k.Key) {
			continue
		}
		l.highest = max(l.highest, k.Version.Seq())
		if kv.Reserved(k.Key) {
			l.reserved[k.Key] = struct{}{}
			continue
		}
		if err := errors.Join(l.add(k), ttls.see(ctx, k)); err != nil {
			return fmt.Errorf("list the bucket: %w", err)
		}
		p.at.keys.Add(1)
		l.agedOut = l.agedOut || k.Op == kv.OpAgedOut
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("list the bucket: %w", err)
	}
	if l.after, err = p.log.Info(ctx); err != nil {
		return fmt.Errorf("read the bucket's settings after the listing: %w", err)
	}
	if err := l.markers.flush(); err != nil {
		return fmt.Errorf("list the bucket: %w", err)
	}
	// This count includes duplicates. If it is still too low, fail without sorting.
	if seen := l.seen(l.keys.added() + l.markers.counted); !protocol.ListingPlausible(seen) {
		return &ImplausibleListingError{Bucket: l.after.Bucket, Listing: seen}
	}
	return nil
}

func (l *listing) add(k kv.KeyVersion) error {
	if l.census != nil {
		l.census.Listed(k)
	}
	if !l.allMarkers && isOldMarker(k, l.before.Last) {
		return l.markers.add(k)
	}
	return l.keys.add(k)
}

// seen returns the input for protocol.ListingPlausible.
func (l *listing) seen(listed uint64) protocol.Listing {
	s := protocol.Listing{CreatedPlanned: l.planned, CreatedAfter: created(l.after), HeadBefore: l.before.Last, HeadAfter: l.after.Last,
		Highest: l.highest, Listed: listed}
	if l.whole {
		reserved := uint64(len(l.reserved))
		s.KeysBefore, s.KeysAfter = l.before.Subjects-min(l.before.Subjects, reserved), l.after.Subjects-min(l.after.Subjects, reserved)
	}
	return s
}

// plausible checks the listing against its number of distinct keys.
func (l *listing) plausible(listed uint64, r *Report) error {
	s := l.seen(listed)
	ok := protocol.ListingPlausible(s)
	r.decide("listing_plausible", fmt.Sprint(ok), "created_planned", s.CreatedPlanned, "created_after", s.CreatedAfter, "head_before", s.HeadBefore,
		"head_after", s.HeadAfter, "highest", s.Highest, "listed", s.Listed, "keys_before", s.KeysBefore, "keys_after", s.KeysAfter)
	if !ok {
		return &ImplausibleListingError{Bucket: l.after.Bucket, Listing: s}
	}
	return nil
}

// truth returns whether the listing is authoritative. A listed age-out marker counts as an eviction, since one from
// inside the log leaves no other trace.
func (l *listing) truth(c *kv.Cursor, r *Report) protocol.Truth {
	policy := eviction.Of(l.after.Retention)
	if policy.HasEvicted() || l.agedOut {
		c.SeenEvicting, r.Evicted = true, true
	}
	truth := policy.Remembering(*c).ListingTruth()
	r.decide("listing_truth", truth.String(), "evicts", policy.Evicts(), "known", !l.after.Retention.Unknown,
		"first", l.after.Retention.First, "seen_evicting", c.SeenEvicting,
		"listed_aged_out", l.agedOut, "when", "after the listing")
	return truth
}

// pair is the state of one key in the fold and in a listing.
type pair struct {
	key []byte // in ordered form, without a space byte; valid until the next pair
	// hasRow is true if the fold has a row, and row is its version.
	hasRow bool
	row    kv.Version
	// listed is true if the key's last message, at revision seq, is a value.
	listed bool
	seq    uint64
	// agedOut is true if that message is an age-out marker.
	agedOut bool
	// Server times of the row's message and of the listed one, or 0 if unknown.
	rowNano, nano int64
}

// walk calls visit for each key of the snapshot or the listing, in key order, and counts both in r. It closes the
// listing's keys. It skips the unlisted rows outside the scope unlisted.
func (p *Repairer) walk(
	ctx context.Context, snap store.Snapshot, l *listing, unlisted kv.Scope, r *Report, visit func(pair) error,
) (err error) {
	defer func() { err = errors.Join(err, l.keys.close()) }()
	keys, err := l.keys.sorted(ctx)
	if err != nil {
		return err
	}
	p.at.enter(stageComparing)
	p.at.total.Store(l.keys.added())
	if hasData, _ := p.hasData(); hasData && unlisted.IsAll() {
		p.at.count = func() uint64 { return p.countRows(ctx, snap, capabilitiesOf(p.fold).Usage) }
	}
	rows, wanted := &rowStream{g: snap, left: ranges(p.scope)}, ranges(unlisted)
	defer func() { err = errors.Join(err, rows.close()) }()
	hasRow, err := rows.next()
	hasKey := keys.next()
	for n := 0; err == nil && (hasRow || hasKey); n++ {
		if n%checkEvery == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		order := 0
		switch {
		case !hasKey:
			order = -1
		case !hasRow:
			order = 1
		default:
			order = bytes.Compare(rows.key(), keys.key)
		}
		if order < 0 && !unlisted.IsAll() {
			if to := nextIn(wanted, rows.at.it.Key()); !bytes.Equal(to, rows.at.it.Key()) {
				if hasKey && bytes.Compare(dataKey(keys.key), to) < 0 {
					to = dataKey(keys.key)
				}
				hasRow, err = rows.seek(to)
				continue
			}
		}
		p.at.step()
		var k pair
		if order <= 0 {
			k.key, k.hasRow, k.row, k.rowNano = rows.key(), true, rows.at.record.Version, rows.at.record.UnixNano
			r.Rows++
		}
		if order >= 0 {
			k.key, k.listed, k.seq, k.nano = keys.key, keys.hasValue(), keys.seq, keys.nano
			k.agedOut = keys.op == kv.OpAgedOut
		}
		if err := visit(k); err != nil {
			return err
		}
		if order <= 0 {
			hasRow, err = rows.next()
		}
		if order >= 0 {
			hasKey = keys.next()
		}
	}
	if err = errors.Join(err, keys.err); err != nil {
		return err
	}
	r.Listed = keys.n + l.markers.counted
	return l.plausible(r.Listed, r)
}

// confirm guards against mass deletion. It returns the stale keys that may be deleted: all of them or, if a second
// listing is required, those missing from it too. The caller must close both spills, which may be the same.
func (p *Repairer) confirm(ctx context.Context, stale *spill, first *listing, r *Report, check func(*listing) error) (*spill, error) {
	again := protocol.NeedsSecondListing(stale.len(), r.Rows)
	r.decide("needs_second_listing", fmt.Sprint(again), "deletes", stale.len(), "rows", r.Rows)
	if !again {
		return stale, nil
	}
	second, err := p.list(ctx, first.planned, first.after, check, nil)
	if err != nil {
		return nil, fmt.Errorf("second listing: %w", err)
	}
	gone := newSpill(p.scratch())
	listed, err := second.missing(ctx, stale, gone)
	if err == nil {
		err = second.plausible(listed, r)
	}
	if err = errors.Join(err, second.keys.close()); err != nil {
		return nil, errors.Join(fmt.Errorf("second listing: %w", err), gone.close())
	}
	r.decide("missing_from_both_listings", fmt.Sprint(gone.len()), "from_first", stale.len(), "listed", listed)
	return gone, nil
}

// missing copies to gone the stale keys that have no value in l, and returns the number of keys in l.
func (l *listing) missing(ctx context.Context, stale, gone *spill) (listed uint64, err error) {
	keys, err := l.keys.sorted(ctx)
	if err != nil {
		return 0, err
	}
	rows, err := stale.read()
	if err != nil {
		return 0, err
	}
	more := keys.next()
	for rows.next() {
		order := 1
		for ; more; more = keys.next() {
			if order = bytes.Compare(keys.key, rows.key); order >= 0 {
				break
			}
		}
		if more && order == 0 && keys.hasValue() {
			continue
		}
		if err := gone.add(rows.key, rows.version, rows.flags); err != nil {
			return 0, err
		}
	}
	for more {
		more = keys.next()
	}
	return keys.n + l.markers.counted, errors.Join(rows.err, keys.err)
}

// flagUnsure marks a row that is stale unless the key's last message is a value.
const flagUnsure = 1

// flagAgedOut marks a row whose key has an age-out marker, which shows that neither a delete nor a purge removed it.
const flagAgedOut = 2

// staleFlags returns the flags of a row whose key has no value.
func (k pair) staleFlags() byte {
	if k.agedOut {
		return flagAgedOut
	}
	return 0
}

// delete passes the Folder the change that a rule gives for each key, conditional on the row version that was compared.
func (p *Repairer) delete(ctx context.Context, gone *spill, rule *unlistedRule, r *Report) error {
	keys, err := gone.read()
	if err != nil {
		return err
	}
	p.at.enter(stageFolding)
	p.at.total.Store(gone.len())
	out := p.chunks(r)
	for keys.next() {
		c := AgeOut(store.NATSKey(dataKey(keys.key)), keys.version)
		switch rule.of(keys.key, keys.version) {
		case protocol.UnlistedStays:
			continue
		case protocol.UnlistedDeleted:
			c.Op, c.Reason = kv.OpDelete, kv.ReasonRepair
		case protocol.UnlistedUnconfirmed:
			c.Note = NoteUnconfirmed
		}
		if keys.flags&flagAgedOut != 0 { // the reason stays, since the fold may have missed a purge before that
			c.Author = bucket.BurialAuthor
		}
		value := false
		if keys.flags&flagUnsure != 0 {
			_, value, err = lastMessage(ctx, p.log, c.Key)
		}
		if err == nil && !value {
			err = out.add(ctx, c)
		}
		if err != nil {
			return err
		}
	}
	if keys.err != nil {
		return keys.err
	}
	return out.flush(ctx)
}
