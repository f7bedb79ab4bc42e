package census

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/typedfold/fold/runtime/store"
)

// This file records the markers that a fold applies between two baselines. A delete leaves no row, so without a record
// the check could not tell that a rewind has undone it:
//
//	revision 6   a = 1
//	revision 7   b = 1      ◄ the baseline
//	revision 8   delete a   applied by the fold; the log is then rewound to revision 7, and b is purged
//
// The fold has one row and the log has one key, but they are not the same.
//
// Each commit with markers adds one record, which is named after the revision of the last one.

const (
	appliedPrefix = "census."
	// maxApplied bounds the recorded markers of a fold that rarely or never audits.
	maxApplied = 1 << 17
	// unrecorded is the Key of a marker that stands for all those that were applied up to its revision.
	unrecorded = 0
)

// Recorder records applied markers. Its zero value is ready. It is not safe for concurrent use.
type Recorder struct {
	// room is at most the number of markers that the store can still take.
	room int
}

// AppendOps appends the ops that record the markers of a commit. There must be some, in the order of their revisions.
func (r *Recorder) AppendOps(
	ctx context.Context, ops []store.Op, s store.Getter, markers []Marker,
) ([]store.Op, error) {
	last := markers[len(markers)-1].Revision
	if r.room < len(markers) {
		stored, err := ReadApplied(ctx, s)
		if err != nil {
			return ops, err
		}
		r.room = maxApplied - len(stored)
	}
	if r.room < len(markers) {
		var err error
		if ops, err = AppendForget(ctx, ops, s, last, last); err != nil {
			return ops, err
		}
		markers = []Marker{{Key: unrecorded, Revision: last}}
	}

	r.room -= len(markers)
	key := binary.BigEndian.AppendUint64(store.MetaKey(appliedPrefix), last)
	return append(ops, store.Op{Key: key, Value: appendMarkers(nil, markers)}), nil
}

// AppendForget appends the ops that remove the records up to a revision. They also remove those after the fold's
// cursor, which are from another log.
func AppendForget(ctx context.Context, ops []store.Op, s store.Getter, upTo, cursor uint64) ([]store.Op, error) {
	err := eachApplied(ctx, s, func(key []byte, markers []Marker) {
		if last := markers[len(markers)-1].Revision; last <= upTo || last > cursor {
			ops = append(ops, store.Op{Key: slices.Clone(key), Delete: true})
		}
	})
	return ops, err
}

// ReadApplied returns the recorded markers, in the order of their revisions.
func ReadApplied(ctx context.Context, s store.Getter) (all []Marker, err error) {
	err = eachApplied(ctx, s, func(_ []byte, markers []Marker) { all = append(all, markers...) })
	return all, err
}

// eachApplied visits each record. The arguments of visit are valid until it returns. A damaged record only causes a
// full listing.
func eachApplied(ctx context.Context, s store.Getter, visit func(key []byte, markers []Marker)) error {
	var markers []Marker
	return store.EachValue(ctx, s, store.MetaKey(appliedPrefix), func(key, value []byte) error {
		if len(value) == 0 || len(value)%markerBytes != 0 {
			markers = append(markers[:0], Marker{Key: unrecorded, Revision: binary.BigEndian.Uint64(key[len(key)-8:])})
		} else {
			markers = parseMarkers(markers[:0], value)
		}
		visit(key, markers)
		return nil
	})
}
