package repair

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// spareListed lists the bucket and removes the keys that have a value from d.vanished. It also fills d.revived.
func (x *restoreRun) spareListed(ctx context.Context, fetched Manifest, remote store.Getter, d *difference) (err error) {
	if err := x.readLog(ctx); err != nil {
		return err
	}
	// The state of the log is checked once, after the last listing.
	check := func(l *listing) error {
		x.sawEvicted(l.agedOut)
		return nil
	}
	l := x.p.newListing(created(x.info), x.info)
	l.allMarkers = true // they are compared with the artifact's rows too
	l, err = x.p.listInto(ctx, l, check, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.keys.close()) }()
	keys, err := l.keys.sorted(ctx)
	if err != nil {
		return err
	}
	left := newSpill(x.p.scratch())
	d.spills = append(d.spills, left)
	if err := x.sift(ctx, d, fetched, remote, keys, left); err != nil {
		return err
	}
	x.r.Listed = keys.n
	if err := l.plausible(keys.n, x.r); err != nil {
		return err
	}
	gone, err := x.p.confirm(ctx, left, l, x.r, check)
	if err != nil {
		return err
	}
	d.spills = append(d.spills, gone)
	d.vanished = gone
	return nil
}

// sift copies into left the vanished keys that the bucket does not list with a value. Both sequences are in key order.
// The flags of a key in left are the kv.Op of its last message, or 0.
func (x *restoreRun) sift(
	ctx context.Context, d *difference, fetched Manifest, remote store.Getter, keys *sortedKeys, left *spill,
) error {
	rows, err := d.vanished.read()
	if err != nil {
		return err
	}
	var readErr error
	next := func() bool {
		more := keys.next()
		if more && readErr == nil {
			readErr = d.noteRevived(keys, fetched.Cursor, remote)
		}
		return more
	}
	for more := next(); rows.next(); {
		order := 1
		for ; more; more = next() {
			if order = bytes.Compare(keys.key, rows.key); order >= 0 {
				break
			}
			if keys.n%checkEvery == 0 && ctx.Err() != nil {
				return ctx.Err()
			}
		}
		var last kv.Op
		if more && order == 0 {
			last = keys.op
		}
		listed := last == kv.OpPut
		if listed && missed(keys.seq, rows.version, fetched.Cursor) {
			return &unusableError{why: fmt.Sprintf(
				"lacks a key that the bucket has at revision %d and the node at revision %v", keys.seq, rows.version)}
		}
		local := protocol.KeyState{Present: true, Revision: rows.version.Seq()}
		if protocol.RestoreKey(local, protocol.KeyState{}, false, listed) != protocol.RestoreDelete {
			continue
		}
		if bucket.KeepsDoubtfulRow(last) && x.keepsDespite(fetched, store.NATSKey(dataKey(rows.key)), local.Revision) {
			return &unusableError{why: whyLacksEvicted}
		}
		if err := left.add(rows.key, rows.version, byte(last)); err != nil {
			return err
		}
	}
	for next() { // the keys after the last vanished one
		if keys.n%checkEvery == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return errors.Join(rows.err, keys.err, readErr)
}

// noteRevived adds the current key of a listing to d.revived, if it belongs there. The watch delivers a marker after cursor.
func (d *difference) noteRevived(listed *sortedKeys, cursor kv.Cursor, remote store.Getter) error {
	if bucket.KeepsDoubtfulRow(listed.op) || listed.seq > cursor.Revision() {
		return nil
	}
	key := store.NATSKey(dataKey(listed.key))
	unconfirmed, err := store.IsUnconfirmed(remote, key)
	if err != nil {
		return artifactError(err)
	}
	if unconfirmed {
		d.revived[key] = true
	}
	return nil
}

// missed reports whether an artifact that lacks a listed key is incomplete: the listed value is newer than the fold's
// row, and a watch from cursor would not deliver it.
func missed(listed uint64, row kv.Version, cursor kv.Cursor) bool {
	return listed > row.Seq() && listed <= cursor.Revision()
}
