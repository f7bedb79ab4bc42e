package derive

import (
	"bytes"

	"github.com/typedfold/fold/internal/fold/rowcodec"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/store"
)

func deleteOp(space store.Space, key string) store.Op {
	return store.Op{Key: store.AppendKey(nil, space, key), Delete: true}
}

// WithheldRow returns the row that is withheld for a key, if any.
func WithheldRow(g store.Getter, key string) (rowcodec.Row, error) {
	record, ok, err := layout.WithheldRecord(g, key)
	return rowcodec.Row{Record: record, Exists: ok}, err
}

// LastGood returns the encoded last accepted record of a rejected key, or nil.
func LastGood(g store.Getter, key string) (record []byte, isWithheld bool, err error) {
	if record, err = get(g, store.SpaceAccepted, key); err != nil || record != nil {
		return record, false, err
	}
	record, err = layout.Withheld(g, key)
	return record, record != nil, err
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
