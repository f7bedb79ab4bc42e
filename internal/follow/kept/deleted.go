package kept

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file has the deletes that a store remembers. One that has missed nothing needs none: if it lacks a row, the row
// was deleted. One with a doubt can't tell such a row from one that it has never received:
//
//	revision 5   a = 1       evicted; this store has missed it
//	revision 6   delete a    evicted; its peer has missed it
//
// Without a record of revision 6, the peer would keep the row, and this store would take it. So a store records the
// deletes that it applies for as long as it has a doubt, and passes them on with its rows. It stores a hash of each
// key, so the record's size is bounded, and it keeps no name of a purged key.

// Deletes says which deletes a store with a doubt remembers, of those that it does not count as missed.
type Deletes string

// The values of Deletes. With NoDeletes, any entries in the store are void.
const (
	NoDeletes   Deletes = ""
	SomeDeletes Deletes = "some"
	AllDeletes  Deletes = "all"
)

// MaxDeletes is the number of keys from which a store records no more.
const MaxDeletes = 1 << 16

// deletedPrefix and a key's hash name the meta record with the revision of that key's delete, as a varint.
const deletedPrefix = "deleted/"

// HashOf returns the name under which a key's delete is recorded.
func HashOf(key string) string {
	sum := sha256.Sum256([]byte(key))
	return base64.RawURLEncoding.EncodeToString(sum[:16])
}

// Ends reports whether an update may leave its key without a row, and so must be recorded as a delete of the earlier
// values.
func Ends(u *kv.Update) bool { return u.Op.Removes() || (u.Op == kv.OpPut && u.TTL > 0) }

// DeletedOp returns the op that records a delete at a revision, or that removes the entry if that is 0.
func DeletedOp(hash string, revision uint64) store.Op {
	return store.Op{
		Key: store.MetaKey(deletedPrefix + hash), Value: binary.AppendUvarint(nil, revision), Delete: revision == 0,
	}
}

// DeletedAt returns the revision of a recorded delete, or 0.
func DeletedAt(g store.Getter, hash string) (uint64, error) {
	value, err := store.Meta(g, deletedPrefix+hash)
	revision, _ := binary.Uvarint(value)
	return revision, err
}

// EachDeleted visits the recorded deletes in the order of their hashes, beginning after one.
func EachDeleted(
	ctx context.Context, g store.Getter, after string, visit func(hash string, revision uint64) (more bool),
) error {
	prefix := store.MetaKey(deletedPrefix)
	bounds := store.WithPrefix(prefix)
	bounds.Lower = store.MetaKey(deletedPrefix + after + "\x00")
	return store.Each(ctx, g, bounds, func(it store.Iterator) (bool, error) {
		value, err := it.Value()
		revision, _ := binary.Uvarint(value)
		return err == nil && visit(string(it.Key()[len(prefix):]), revision), err
	})
}

// HasAllDeletes reports whether the store can tell of each delete that it does not count as missed.
func (m Missed) HasAllDeletes() bool { return m.Deletes == AllDeletes || m.AsOf == 0 }

// Accounted reports whether a store and its peer have together received every update after a row's revision. Both must
// have all their deletes. The row is then right, although each of them may doubt it. left is what they have both
// missed, and the revisions up to accepted cast no doubt.
//
// A row that no gap of either follows is left alone. If it is in doubt, then a purge is the cause.
func Accounted(revision uint64, own, theirs, left Gaps, accepted uint64) bool {
	isFollowedByGap := revision <= max(own.Revisions.Last(), theirs.Revisions.Last())
	return isFollowedByGap && left.Revisions.Last() <= max(revision, left.Before, accepted)
}
