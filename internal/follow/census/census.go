// Package census spares an audit the listing of all keys. It lists only what has changed since the last audit, and
// counts the rest. Take a log with these messages:
//
//	revision 5   delete a   remembered by the baseline
//	revision 6   b = 1
//	revision 7   c = 1      ◄ the baseline: the last audit found that the fold agreed with the log up to here
//	revision 9   d = 2      has replaced revision 8
//
// The check lists the log from one of the fold's newest messages up to the baseline, here from revision 7. That message
// is the anchor. The log has it with the same time, so it has not been rewound to before it. From there on, the listing
// must show each row and each marker that the fold has applied, or a later message of its key. That finds a later
// rewind.
//
// Before the anchor, the log can only have lost keys. The fold has received every key that the log has, so each is
// among its three rows or is the key of a known marker. If the log has four keys, it therefore has all the rows. A
// purged row makes it three, and so does a delete whose marker was removed before the fold received it.
//
// A check never changes a row. If it fails, or can't decide, the audit lists all keys.
//
// A new key that is written and purged during a check can hide another purge until the next check.
//
// A restore may undo nothing that the fold has applied, and still bring back messages that were removed without a
// lasting marker. Only the count shows that. It stays the same if exactly as many other keys are purged or counted
// twice, or if the fold has an older row of each such key. The daily listing then finds the restore. A key counts twice
// if it is written after the baseline has forgotten its marker.
package census

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/runtime/kv"
)

// Rows is a snapshot of the fold's rows in scope.
type Rows interface {
	// Cursor returns the revision up to which they are applied.
	Cursor() uint64
	// Settled returns a revision up to which they show every write, or a later one of its key.
	Settled() uint64
	// EachRevision visits the revision of each row, which is 0 if unknown.
	EachRevision(ctx context.Context, visit func(revision uint64)) error
	// AppliedMarkers returns the markers without a TTL that the fold has applied, in order. It may omit those up to the
	// baseline.
	AppliedMarkers(ctx context.Context) ([]Marker, error)
	// Row returns the revision and the server time of a key's row, or zeros if it has none.
	Row(key string) (revision uint64, unixNano int64, err error)
}

// Log is the part of the log that is in scope.
type Log interface {
	// VersionsAfter lists the messages after a revision in order, at least up to the log's head at the time of the
	// call.
	VersionsAfter(ctx context.Context, revision uint64) iter.Seq2[kv.KeyVersion, error]
	CountKeys(ctx context.Context) (bulk.KeyCount, error)
}

// Limits bounds the requests of a check.
type Limits struct {
	// The listing begins at so many rows or markers before the baseline's end, whichever is later. An anchor may be
	// overwritten at any time. Markers get more spares, since some keys are deleted again and again.
	AnchorRows, AnchorMarkers int
	// Counts is how often the keys are counted while writes leave the result open.
	Counts int
}

// DefaultLimits returns the limits of a fold.
func DefaultLimits() Limits { return Limits{AnchorRows: 4, AnchorMarkers: 64, Counts: 3} }

// maxTracked bounds the keys without a row that a check holds in memory.
const maxTracked = 1 << 18

// Result describes a check that has passed.
type Result struct {
	// Rows counts the fold's rows, and Listed the messages that were listed.
	Rows, Listed uint64
	// Next is the baseline for the next check.
	Next Baseline
}

var errManyChanges = errors.New("so much has changed that a full listing is no dearer")

// Check returns nil if the log has the message of each row, or a later one of its key, and no value that the fold has
// missed. Otherwise the error says why that is not proven.
func Check(ctx context.Context, base Baseline, rows Rows, log Log, limits Limits) (Result, error) {
	c := &check{
		base: base, rows: rows, log: log, cursor: rows.Cursor(),
		markers: map[uint64]marker{}, unlisted: map[uint64]bool{}, missed: map[uint64]bool{}, newer: map[uint64]bool{},
	}
	if err := c.readRows(ctx, limits); err != nil {
		return Result{}, err
	}
	if err := c.readMarkers(ctx); err != nil {
		return Result{}, err
	}
	if _, _, err := c.list(ctx, 0); err != nil {
		return Result{}, err
	}

	for counts := 1; ; counts++ {
		again, err := c.count(ctx)
		if err == nil {
			return Result{Rows: c.rowCount, Listed: c.listed, Next: c.next()}, nil
		}
		if !again || counts >= limits.Counts {
			return Result{}, err
		}
	}
}

type marker struct {
	Marker
	expires bool
}

// check is the state of one call of Check. Its maps are indexed by Hash.
type check struct {
	base   Baseline
	rows   Rows
	log    Log
	cursor uint64

	start      uint64 // the first revision of the listing
	listedTo   uint64
	listed     uint64
	isAnchored bool

	rowCount   uint64
	recentRows int      // those from start on
	confirmed  []uint64 // the revisions of the recent rows that the listing has shown or replaced; may repeat

	markers  map[uint64]marker // the keys that have a marker up to the cursor, and no row
	unlisted map[uint64]bool   // those from start on that the listing has yet to show or replace
	missed   map[uint64]bool   // the keys whose last listed message the fold has passed without applying it
	newer    map[uint64]bool   // the keys that are known only from messages after the cursor
}

// readRows counts the rows, and chooses where the listing starts.
func (c *check) readRows(ctx context.Context, limits Limits) error {
	var anchors []uint64 // the highest revisions up to the baseline, in ascending order
	var foreign int
	err := c.rows.EachRevision(ctx, func(revision uint64) {
		c.rowCount++
		switch {
		case revision == 0 || revision > c.cursor:
			foreign++
		case revision > c.base.At:
			c.recentRows++
		case len(anchors) < limits.AnchorRows:
			anchors = append(anchors, revision)
			slices.Sort(anchors)
		case revision > anchors[0]:
			anchors[0] = revision
			slices.Sort(anchors)
		}
	})
	switch {
	case err != nil:
		return fmt.Errorf("count the rows: %w", err)
	case foreign > 0 || c.cursor < c.base.At:
		return fmt.Errorf("the rows or the baseline don't belong to revision %d", c.cursor)
	case uint64(c.recentRows) > c.rowCount/2+1:
		return errManyChanges
	}

	c.start = c.base.ForgottenUpTo + 1
	if len(anchors) > 0 {
		c.start = max(c.start, anchors[0])
	}
	if n := len(c.base.Markers); n >= limits.AnchorMarkers {
		c.start = max(c.start, c.base.Markers[n-limits.AnchorMarkers].Revision)
	}
	c.listedTo, c.isAnchored = c.start-1, c.start == 1

	earlier, _ := slices.BinarySearch(anchors, c.start)
	c.recentRows += len(anchors) - earlier
	return nil
}

// readMarkers takes the markers of the baseline, and those that the fold has applied since.
func (c *check) readMarkers(ctx context.Context) error {
	applied, err := c.rows.AppliedMarkers(ctx)
	if err != nil {
		return fmt.Errorf("read the store: %w", err)
	}
	applied = slices.DeleteFunc(applied, func(m Marker) bool { return m.Revision <= c.base.At })

	for _, m := range slices.Concat(c.base.Markers, applied) {
		if m.Key == unrecorded {
			return errManyChanges
		}
		c.markers[m.Key] = marker{Marker: m}
		if m.Revision >= c.start {
			c.unlisted[m.Key] = true
		}
	}
	return nil
}

// keys returns the number of keys that the fold or the listing has shown. It may count a forgotten marker's key twice.
func (c *check) keys() uint64 {
	return c.rowCount + c.base.Forgotten + uint64(len(c.markers)+len(c.newer))
}

// list continues the listing. It counts the messages up to a revision, and the new keys after it.
func (c *check) list(ctx context.Context, revision uint64) (messages, laterKeys uint64, err error) {
	for k, err := range c.log.VersionsAfter(ctx, c.listedTo) {
		if err != nil {
			return 0, 0, err
		}
		if k.Version.Seq() <= c.listedTo {
			return 0, 0, fmt.Errorf("revision %d is listed after revision %d", k.Version.Seq(), c.listedTo)
		}
		c.listedTo = k.Version.Seq()
		c.listed++

		known := len(c.newer)
		if err := c.see(k); err != nil {
			return 0, 0, err
		}
		if c.listedTo <= revision {
			messages++
		} else if len(c.newer) > known {
			laterKeys++
		}

		const reservedKeys = 256                     // a generous bound
		isLong := c.listed > 2*c.keys()+reservedKeys // as with a long history
		if isLong || len(c.markers)+len(c.newer)+len(c.missed) > maxTracked {
			return 0, 0, errManyChanges
		}
	}
	return messages, laterKeys, ctx.Err()
}

// see compares a listed message with the fold. With a history, a later message of the same key may follow.
func (c *check) see(k kv.KeyVersion) error {
	if kv.Reserved(k.Key) {
		return nil
	}
	row, rowTime, err := c.rows.Row(k.Key)
	if err != nil {
		return fmt.Errorf("read the store: %w", err)
	}

	key, revision := Hash(k.Key), k.Version.Seq()
	known, hasMarker := c.markers[key]
	delete(c.missed, key)
	if revision >= known.Revision {
		delete(c.unlisted, key)
	}

	isRow := k.Op == kv.OpPut && revision == row && k.UnixNano == rowTime
	isMarker := k.Op != kv.OpPut && revision == known.Revision && k.UnixNano == known.UnixNano
	if (isRow || isMarker) && revision <= c.base.At && k.UnixNano != 0 {
		c.isAnchored = true
	}
	if row != 0 {
		delete(c.markers, key) // the key was written again, and counts as a row
	}

	switch {
	case isRow, revision > c.cursor && row >= c.start:
		c.confirmed = append(c.confirmed, row)
	case revision > c.cursor:
		if row == 0 && !hasMarker {
			c.newer[key] = true
		}
	case revision < max(row, known.Revision):
	case row == 0 && k.Op != kv.OpPut:
		c.markers[key] = marker{Marker{key, revision, k.UnixNano}, k.TTL > 0}
	default:
		c.missed[key] = true
	}
	return nil
}

// difference returns an error unless the listing so far agrees with the fold.
func (c *check) difference() error {
	slices.Sort(c.confirmed)
	c.confirmed = slices.Compact(c.confirmed)
	switch {
	case len(c.missed) > 0:
		return fmt.Errorf("the node lacks the last messages of %d keys", len(c.missed))
	case len(c.confirmed) != c.recentRows:
		return fmt.Errorf("the bucket lists %d of the node's %d newest rows", len(c.confirmed), c.recentRows)
	case len(c.unlisted) > 0:
		return fmt.Errorf("the bucket no longer lists %d recent delete markers", len(c.unlisted))
	case !c.isAnchored:
		return fmt.Errorf("no known message from revision %d to %d is left", c.start, c.base.At)
	}
	return nil
}

// count compares the number of keys, and then the listing. again is true if concurrent writes may explain the error.
//
// It may expect too many keys, but never too few: a key that it overlooked would make up for a purged one.
func (c *check) count(ctx context.Context) (again bool, err error) {
	listedTo, atLeast := c.listedTo, c.keys()
	n, err := c.log.CountKeys(ctx)
	if err != nil {
		return false, fmt.Errorf("count the keys: %w", err)
	}
	if n.Last < listedTo {
		return false, fmt.Errorf("the keys were counted at revision %d, before revision %d", n.Last, listedTo)
	}

	var uncounted uint64
	if n.Last > listedTo || !n.IsAtLast {
		messages, laterKeys, err := c.list(ctx, n.Last)
		if err != nil {
			return false, err
		}
		if n.IsAtLast {
			// A key that is listed after the count was part of it only if it has overwritten a message from before.
			overwritten := n.Last - listedTo - messages
			uncounted = laterKeys - min(laterKeys, overwritten)
		}
	}

	if want := c.keys() - uncounted; n.Keys != want {
		err = fmt.Errorf("the bucket has %d keys, and the node knows of %d", n.Keys, want)
	}
	return c.listedTo > listedTo && n.Keys >= atLeast, cmp.Or(err, c.difference())
}

// next returns the new baseline. After the settled revision, the fold may have skipped a write whose successor it has
// yet to receive. A rewind would make that write current again, so the next check must list it.
func (c *check) next() Baseline {
	b := c.base
	b.At, b.Markers = max(b.At, min(c.cursor, c.rows.Settled())), nil
	for _, m := range c.markers {
		b.addMarker(m.Marker, m.expires)
	}
	b.keepNewest(maxMarkers)
	return b
}
