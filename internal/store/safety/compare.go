package safety

import (
	"bytes"
	"context"
	"errors"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// An adoption gives every row a new revision, and the values arrive only with the watch after it. So the copy is made
// first, and is compared with the store once the node has caught up. That costs the server nothing.

// difference is what an adoption has done to the rows.
type difference struct {
	Changes
	// lastWritten is the server time of the last message that the node had applied before.
	lastWritten int64
	// wentBack is true if the log lacks a write or a delete that the node had, as far as the rows show.
	wentBack bool
	// writtenBack is true if a value was written to the log again, as fold restore-bucket does.
	writtenBack bool
	// newestKept and newestLost are the server times of the newest row that has kept its value, and that has not.
	newestKept, newestLost int64
}

// further reports whether the node had later changes than the store that the operator has used. usedWritten is as in
// Note, and describes the store from which the permit was written. The rows may have been written back from another.
func (d difference) further(usedWritten int64) bool {
	switch {
	case usedWritten == 0:
		return d.wentBack
	case d.lastWritten == usedWritten: // if nothing was written back, this is a deliberate rollback
		return d.wentBack && d.writtenBack
	case d.newestKept > usedWritten && d.newestLost <= usedWritten: // a further store was written back
		return d.wentBack
	}
	return d.lastWritten > usedWritten
}

// compare compares the values of the rows before and after an adoption. ofSession may be nil.
func compare(
	ctx context.Context, before, after store.Getter, ofSession func(*kv.Update) bool,
) (d difference, err error) {
	log, err := layout.Log(before)
	if err != nil {
		return d, err
	}
	d.lastWritten = layout.Facts{Log: log}.LastMessage().UnixNano

	counts := func(key []byte, r *store.Record) bool {
		u := kv.Update{Key: store.NATSKey(key), Op: kv.OpPut, Value: r.Value, ContentType: r.ContentType}
		return ofSession == nil || !ofSession(&u)
	}

	// Any removed row may have been deleted later. But a node that was ahead has lost its newest one.
	var newest, newestRemoved int64
	err = eachPair(ctx, before, after, func(key []byte, was, now *store.Record) {
		if was == nil {
			if counts(key, now) {
				d.Added++
				d.wentBack = d.wentBack || now.UnixNano < d.lastWritten
			}
			return
		}

		newest = max(newest, was.UnixNano)
		switch {
		case now != nil && was.ContentType == now.ContentType && bytes.Equal(was.Value, now.Value):
			d.writtenBack = d.writtenBack || now.UnixNano > d.lastWritten
			d.newestKept = max(d.newestKept, was.UnixNano)
		case !counts(key, was):
		case now == nil:
			d.Removed++
			d.newestLost = max(d.newestLost, was.UnixNano)
			newestRemoved = max(newestRemoved, was.UnixNano)
		default:
			d.Changed++
			d.newestLost = max(d.newestLost, was.UnixNano)
			d.wentBack = d.wentBack || now.UnixNano < was.UnixNano
		}
	})

	lostNewestRow := d.Removed > 0 && newestRemoved == newest
	d.wentBack = d.wentBack || lostNewestRow
	return d, err
}

// eachPair calls visit for each key that has a row in either store. A record is nil if that store has none.
func eachPair(ctx context.Context, a, b store.Getter, visit func(key []byte, a, b *store.Record)) (err error) {
	left, err := openRows(a)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, left.it.Close()) }()

	right, err := openRows(b)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, right.it.Close()) }()

	err = errors.Join(left.next(), right.next())
	for err == nil && (left.key != nil || right.key != nil) {
		if err := ctx.Err(); err != nil {
			return err
		}

		switch order := bytes.Compare(left.key, right.key); {
		case order == 0:
			visit(left.key, &left.record, &right.record)
			err = errors.Join(left.next(), right.next())
		case right.key == nil, left.key != nil && order < 0:
			visit(left.key, &left.record, nil)
			err = left.next()
		default:
			visit(right.key, nil, &right.record)
			err = right.next()
		}
	}
	return err
}

// rows walks the rows of a store.
type rows struct {
	it     store.Iterator
	key    []byte // nil at the end
	record store.Record
}

func openRows(g store.Getter) (*rows, error) {
	it, err := g.Iter(store.WithPrefix([]byte{byte(store.SpaceData)}))
	return &rows{it: it}, err
}

func (r *rows) next() error {
	r.key = nil
	if !r.it.Next() {
		return r.it.Err()
	}

	value, err := r.it.Value()
	if err != nil {
		return err
	}
	r.key = r.it.Key()
	r.record, err = store.ParseRecord(value)
	return err
}
