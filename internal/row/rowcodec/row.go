package rowcodec

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// Row is the record that reads of a key return: its newest accepted one. The zero value is no row.
type Row struct {
	store.Record
	Exists bool
	// Message is the decoded value if it is at hand, and otherwise nil. The user's code must never have had it.
	Message proto.Message
}

// RowChange is what one commit does to one key's row.
type RowChange struct {
	Key           string
	Before, After Row
}

// RowOf returns the row that an accepted put creates. It aliases u.Value.
func RowOf(u *kv.Update) Row {
	rec := store.Record{Value: u.Value, ContentType: u.ContentType, Version: u.Version, UnixNano: u.UnixNano}
	return Row{Record: rec, Exists: true}
}

// PutOf returns the put that a record was made of. It aliases rec.Value.
func PutOf(key string, rec *store.Record) *kv.Update {
	return &kv.Update{Key: key, Value: rec.Value, ContentType: rec.ContentType, Version: rec.Version, UnixNano: rec.UnixNano,
		Op: kv.OpPut, Reason: kv.ReasonUser}
}

// Loader looks rows up without copying them. It is for one goroutine.
type Loader struct {
	key   []byte
	value store.Value
}

// Load returns the row at a NATS key, which is valid until the next Load or Release. g must not change during the call.
func (l *Loader) Load(g store.Getter, key string) (Row, error) {
	for _, space := range [...]store.Space{store.SpaceData, store.SpaceAccepted} {
		l.Release()
		l.key = store.AppendKey(l.key[:0], space, key)
		if ok, err := g.Get(l.key, &l.value); err != nil || !ok {
			return Row{}, err
		}
		if rec, err := store.ParseRecord(l.value.Bytes); err != nil || !rec.Rejected {
			return Row{Record: rec, Exists: err == nil}, err
		}
	}
	return Row{}, nil
}

// Release frees the last row. It must be called after the last Load.
func (l *Loader) Release() { l.value.Release() }

// RecordAt returns the record under an iterator.
func RecordAt(it store.Iterator) (store.Record, error) {
	value, err := it.Value()
	if err != nil {
		return store.Record{}, err
	}
	return store.ParseRecord(value)
}

// AppendNATSKey appends the result of store.NATSKey.
func AppendNATSKey(dst, storeKey []byte) []byte {
	dst = append(dst, storeKey[1:]...)
	rest := dst[len(dst)-len(storeKey)+1:]
	for {
		i := bytes.IndexByte(rest, 0)
		if i < 0 {
			return dst
		}
		rest[i] = '.'
		rest = rest[i+1:]
	}
}

// Bounds returns the range of store keys for the table's NATS keys that begin with prefix.
func (c *Table) Bounds(prefix string) store.IterOptions {
	lower := store.AppendKey(nil, store.SpaceData, prefix)
	if c.Schema.Singleton() {
		return store.IterOptions{Lower: lower, Upper: append(slices.Clip(lower), 0)}
	}
	return store.WithPrefix(lower)
}

// EachStored calls f with each NATS key in the store that matches the table's pattern, rejected ones included. It begins
// at the store key from, or at the first key if that is nil.
func (c *Table) EachStored(ctx context.Context, g store.Getter, from []byte, f func(key string, it store.Iterator) (more bool, err error)) error {
	o := c.Bounds(c.Schema.Prefix())
	if from != nil {
		o.Lower = from
	}
	return store.Each(ctx, g, o, func(it store.Iterator) (bool, error) {
		if key := store.NATSKey(it.Key()); c.Schema.Matches(key) {
			return f(key, it)
		}
		return true, nil
	})
}

// Names of the counters among a store's meta records.
const (
	// MetaCount, followed by the full name of a table's message, is its number of rows.
	MetaCount = "count."
	// MetaUsable, followed by the full name of a table's message, is a revision up to which the table was usable
	// despite its rejected values.
	MetaUsable = "usable."
	// MetaLost, followed by the same, is the number of rows that were accepted, and that a release has rejected at its
	// start. It goes once a start has found the table usable.
	MetaLost = "lost."
	// MetaRejected is the number of keys whose newest value is rejected.
	MetaRejected = "rejected"
)

// LoadCounter returns a counter, or false if the store does not have it.
func LoadCounter(g store.Getter, name string) (uint64, bool, error) {
	b, err := store.Meta(g, name)
	if err != nil || b == nil {
		return 0, false, err
	}
	n, size := binary.Uvarint(b)
	if size != len(b) {
		return 0, false, fmt.Errorf("%w: counter %q", store.ErrCorrupt, name)
	}
	return n, true, nil
}

// SetCounter returns the op that stores a counter.
func SetCounter(name string, n uint64) store.Op {
	return store.Op{Key: store.MetaKey(name), Value: binary.AppendUvarint(nil, n)}
}
