package derive

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"

	"github.com/typedfold/fold/internal/fold/rowcodec"
	"github.com/typedfold/fold/runtime/store"
)

// SpaceWithheld holds the last accepted record of a rejected key while the function fails on it. Reads don't look there.
//
// A value is the revision of the key's newest record in eight bytes, and then the withheld record. With another revision it is
// void: a program that does not maintain this space has changed the key, and may have deleted it in between.
const SpaceWithheld store.Space = 'w'

const revisionBytes = 8

// WithholdOp returns the op that withholds an encoded record of a key, whose newest value has a revision.
func WithholdOp(key string, newest uint64, record []byte) store.Op {
	return store.Op{Key: store.AppendKey(nil, SpaceWithheld, key), Value: append(binary.BigEndian.AppendUint64(nil, newest), record...)}
}

// ForgetOp returns the op that removes the withheld record of a key.
func ForgetOp(key string) store.Op { return deleteOp(SpaceWithheld, key) }

func deleteOp(space store.Space, key string) store.Op {
	return store.Op{Key: store.AppendKey(nil, space, key), Delete: true}
}

// Withheld returns the encoded record that is withheld for a key, or nil.
func Withheld(g store.Getter, key string) ([]byte, error) {
	value, err := get(g, SpaceWithheld, key)
	if err != nil || value == nil {
		return nil, err
	}
	if len(value) <= revisionBytes {
		return nil, fmt.Errorf("%w: the withheld record of key %q has %d bytes", store.ErrCorrupt, key, len(value))
	}
	newest, _, err := store.RowHeader(g, key)
	if err != nil || !newest.Rejected || newest.Version.Seq() != binary.BigEndian.Uint64(value) {
		return nil, err
	}
	return value[revisionBytes:], nil
}

// WithheldRow is Withheld with the record parsed.
func WithheldRow(g store.Getter, key string) (rowcodec.Row, error) {
	encoded, err := Withheld(g, key)
	if err != nil || encoded == nil {
		return rowcodec.Row{}, err
	}
	record, err := store.ParseRecord(encoded)
	return rowcodec.Row{Record: record, Exists: err == nil}, err
}

// LastGood returns the encoded last accepted record of a rejected key, or nil.
func LastGood(g store.Getter, key string) (record []byte, withheld bool, err error) {
	if record, err = get(g, store.SpaceAccepted, key); err != nil || record != nil {
		return record, false, err
	}
	record, err = Withheld(g, key)
	return record, record != nil, err
}

// Sweep removes the void withheld records, and calls found with the key of each other one.
func Sweep(ctx context.Context, s store.Store, found func(key string)) error {
	var void store.Batch
	err := store.Each(ctx, s, store.WithPrefix([]byte{byte(SpaceWithheld)}), func(it store.Iterator) (bool, error) {
		key := store.NATSKey(it.Key())
		record, err := Withheld(s, key)
		if record != nil {
			found(key)
		} else {
			void.Ops = append(void.Ops, ForgetOp(key))
		}
		return true, err
	})
	if err != nil || len(void.Ops) == 0 {
		return err
	}
	return s.Apply(ctx, &void, s.Cursor())
}

// get returns a copy of a stored value, or nil.
func get(g store.Getter, space store.Space, key string) ([]byte, error) {
	var v store.Value
	defer v.Release()
	if found, err := g.Get(store.AppendKey(nil, space, key), &v); err != nil || !found {
		return nil, err
	}
	return bytes.Clone(v.Bytes), nil
}
