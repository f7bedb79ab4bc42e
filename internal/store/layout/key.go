package layout

import (
	"bytes"
	"context"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// RejectedSpaces returns the spaces in which only rejected keys have entries.
func RejectedSpaces() []store.Space {
	return []store.Space{store.SpaceAccepted, store.SpaceRejected, SpaceWithheld}
}

// RejectionPrefix returns the store prefix of the rejections of the keys with a prefix.
func RejectionPrefix(prefix string) []byte { return store.AppendKey(nil, store.SpaceRejected, prefix) }

// AcceptedPrefix is RejectionPrefix for the records that [Accepted] returns.
func AcceptedPrefix(prefix string) []byte { return store.AppendKey(nil, store.SpaceAccepted, prefix) }

// Newest returns a copy of a key's newest record in its encoded form, or nil.
func Newest(g store.Getter, key string) ([]byte, error) { return get(g, store.SpaceData, key) }

// Rejection returns a copy of the encoded reason why a key's newest record was rejected, or nil.
func Rejection(g store.Getter, key string) ([]byte, error) { return get(g, store.SpaceRejected, key) }

// Accepted returns a copy of the encoded record that reads return for a rejected key, or nil.
func Accepted(g store.Getter, key string) ([]byte, error) { return get(g, store.SpaceAccepted, key) }

// LastGood is Accepted, but also returns a record that is withheld from reads.
func LastGood(g store.Getter, key string) (record []byte, withheld bool, err error) {
	if record, err = Accepted(g, key); err != nil || record != nil {
		return record, false, err
	}
	record, err = Withheld(g, key)
	return record, record != nil, err
}

// HasAccepted reports whether reads return a last good record for any rejected key.
func HasAccepted(g store.Getter) (bool, error) { return store.HasAny(g, store.SpaceAccepted) }

func get(g store.Getter, space store.Space, key string) ([]byte, error) {
	var v store.Value
	defer v.Release()
	if found, err := g.Get(store.AppendKey(nil, space, key), &v); err != nil || !found {
		return nil, err
	}
	return append([]byte{}, v.Bytes...), nil
}

// Lookup finds rejections without an allocation for each key. It is for one goroutine.
type Lookup struct {
	key   []byte
	value store.Value
}

// IsRejected reports whether a key has a rejection.
func (l *Lookup) IsRejected(g store.Getter, key string) (bool, error) {
	defer l.value.Release()
	l.key = store.AppendKey(l.key[:0], store.SpaceRejected, key)
	return g.Get(l.key, &l.value)
}

// RejectionOp returns the op that stores the encoded rejection of a key. nil removes it.
func RejectionOp(key string, rejection []byte) store.Op {
	return store.Op{Key: store.AppendKey(nil, store.SpaceRejected, key), Value: rejection, Delete: rejection == nil}
}

// AcceptedOp returns the op that stores the encoded record which reads return for a rejected key. nil removes it.
func AcceptedOp(key string, record []byte) store.Op {
	return store.Op{Key: store.AppendKey(nil, store.SpaceAccepted, key), Value: record, Delete: record == nil}
}

// IsOfLastGood reports whether op writes or removes the last good record of a key, served or withheld.
func IsOfLastGood(op store.Op) bool {
	space := store.Space(op.Key[0])
	return space == store.SpaceAccepted || space == SpaceWithheld
}

// EndsLastGood reports whether such an op may remove or replace the record that g has.
func EndsLastGood(g store.Getter, op store.Op) bool {
	if store.Space(op.Key[0]) == SpaceWithheld {
		return op.Delete
	}
	stored, err := Accepted(g, store.NATSKey(op.Key))
	return err != nil || (stored != nil && !bytes.Equal(stored, op.Value))
}

// AppendClear appends the ops for a key that is no longer rejected. They remove its rejection and its last good record.
func AppendClear(ops []store.Op, key string) []store.Op {
	return append(ops, RejectionOp(key, nil), AcceptedOp(key, nil), DropWithheldOp(key))
}

// AppendServe appends the ops that let reads return a last good record which was withheld.
func AppendServe(ops []store.Op, lastGood *kv.Update) []store.Op {
	return append(ops, DropWithheldOp(lastGood.Key), AcceptedOp(lastGood.Key, store.AppendRecord(nil, lastGood)))
}

// AppendWithhold is the reverse of AppendServe. newest is the revision of the key's newest record.
func AppendWithhold(ops []store.Op, lastGood *kv.Update, newest uint64) []store.Op {
	return append(ops, AcceptedOp(lastGood.Key, nil), WithholdOp(lastGood.Key, newest, store.AppendRecord(nil, lastGood)))
}

// AppendRewrites calls rewrite with each rejection under a store prefix, and appends the ops that store the changed ones.
func AppendRewrites(ctx context.Context, ops []store.Op, g store.Getter, prefix []byte, rewrite func([]byte) ([]byte, error)) ([]store.Op, error) {
	err := store.EachValue(ctx, g, prefix, func(key, stored []byte) error {
		value, err := rewrite(stored)
		if err == nil && !bytes.Equal(value, stored) {
			ops = append(ops, store.Op{Key: bytes.Clone(key), Value: value})
		}
		return err
	})
	return ops, err
}
