package layout

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"

	"github.com/typedfold/fold/runtime/store"
)

// SpaceWithheld holds the last good record of a rejected key while the running release rejects that record too.
// Reads of the table don't find such a record. A later start, a restore and the journal do.
//
// A value is the revision of the key's newest record in eight bytes, and then the withheld record. With another revision it is
// void: a program that does not maintain this space has changed the key, and may have deleted it in between.
const SpaceWithheld store.Space = 'w'

const revisionBytes = 8

// WithholdOp returns the op that withholds an encoded record of a key. newest is the revision of the key's newest value.
func WithholdOp(key string, newest uint64, record []byte) store.Op {
	return store.Op{Key: store.AppendKey(nil, SpaceWithheld, key), Value: append(binary.BigEndian.AppendUint64(nil, newest), record...)}
}

// DropWithheldOp returns the op that removes the withheld record of a key.
func DropWithheldOp(key string) store.Op {
	return store.Op{Key: store.AppendKey(nil, SpaceWithheld, key), Delete: true}
}

// Withheld returns a copy of the encoded record that is withheld for a key, or nil.
func Withheld(g store.Getter, key string) ([]byte, error) {
	var v store.Value
	defer v.Release()
	if found, err := g.Get(store.AppendKey(nil, SpaceWithheld, key), &v); err != nil || !found {
		return nil, err
	}
	if len(v.Bytes) <= revisionBytes {
		return nil, fmt.Errorf("%w: the withheld record of key %q has %d bytes", store.ErrCorrupt, key, len(v.Bytes))
	}
	newest, _, err := store.RowHeader(g, key)
	if err != nil || !newest.Rejected || newest.Version.Seq() != binary.BigEndian.Uint64(v.Bytes) {
		return nil, err
	}
	return bytes.Clone(v.Bytes[revisionBytes:]), nil
}

// WithheldRecord returns the parsed record that is withheld for a key, or false if there is none.
func WithheldRecord(g store.Getter, key string) (r store.Record, ok bool, err error) {
	encoded, err := Withheld(g, key)
	if err != nil || encoded == nil {
		return r, false, err
	}
	r, err = store.ParseRecord(encoded)
	return r, err == nil, err
}

// SweepWithheld removes the void records.
func SweepWithheld(ctx context.Context, s store.Store) error {
	var void store.Batch
	err := store.Each(ctx, s, store.WithPrefix([]byte{byte(SpaceWithheld)}), func(it store.Iterator) (bool, error) {
		key := store.NATSKey(it.Key())
		record, err := Withheld(s, key)
		if record == nil {
			void.Ops = append(void.Ops, DropWithheldOp(key))
		}
		return true, err
	})
	if err != nil || len(void.Ops) == 0 {
		return err
	}
	return s.Apply(ctx, &void, s.Cursor())
}
