package plan

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/typedfold/fold/internal/kv/bulk"
)

// adaptToRoom reports whether smaller parts may fit a bucket or an account that has refused part as full, and changes
// to those. The server needs room for all the messages in flight, before it removes those that they replace.
func (w *writer) adaptToRoom(ctx context.Context, part []*Change, err error) bool {
	if w.has.Bulk == nil || len(part) == 1 {
		return false
	}
	accountFull := w.has.Bulk.IsAccountFull(err)
	if !accountFull && !w.has.Bulk.IsFull(err) {
		return false
	}
	if w.Atomic { // if it can't fit in any way, it is better to write nothing
		prefix := part[0].Key
		for _, c := range part {
			prefix = commonPrefix(prefix, c.Key)
		}
		room, err := w.has.Bulk.Room(ctx, prefix)
		inAccount := int64(math.MaxInt64 / 2) // fitsSingly may add to it
		if err == nil && accountFull {
			inAccount, err = w.has.Bulk.AccountRoom(ctx)
		}
		if err != nil || !fitsSingly(room, inAccount, part) {
			return false
		}
	}
	w.Atomic, w.partLimit, w.cramped = false, len(part)/2, true
	return true
}

// byGrowth orders the puts so that those which make room come first. Deletes stay last.
func byGrowth(a, b *Change) int {
	if a.stage() != 0 || b.stage() != 0 {
		return byStage(a, b)
	}
	return cmp.Compare(len(a.New.Bytes)-len(a.Old.Bytes), len(b.New.Bytes)-len(b.Old.Bytes))
}

// fitsSingly estimates whether a bucket would store the puts among changes, one at a time and in the order of byGrowth.
// The server always takes a message that replaces a larger one. For any other it needs room beside the message that is replaced.
// The account, which has inAccount bytes left, needs that room for every message, also for the marker of a delete.
func fitsSingly(room bulk.Room, inAccount int64, changes []*Change) bool {
	for _, c := range slices.SortedStableFunc(slices.Values(changes), byGrowth) {
		size, freed := storedSize(c.Key, &c.New), int64(0)
		if c.Old.Revision != 0 && room.Replaces(c.Key) {
			freed = storedSize(c.Key, &c.Old.Value)
		} else {
			room.Messages--
		}
		bucketFull := room.Messages < 0 || size > freed && size > room.Bytes
		if bucketFull && c.Kind != Delete || size > inAccount {
			return false
		}
		room.Bytes -= size - freed
		inAccount -= size - freed
	}
	return true
}

// storedSize estimates what a put takes in the server's files.
func storedSize(key string, v *Value) int64 {
	const overhead = 100 // the record's frame, the bucket's name, and the header with the condition
	return int64(len(key) + len(v.Bytes) + len(v.ContentType) + overhead)
}
