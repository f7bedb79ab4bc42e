package projection

import (
	"cmp"
	"context"
	"slices"

	"github.com/tidwall/btree"

	"github.com/typedfold/fold/internal/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// Rows is a store's rows with the writes of one flush on top. Committed rows stay cached, up to a limit, so nothing else
// may write to the store's rows without a Reset. It is for one goroutine.
//
// Reads give the same results wherever the flushes begin and end, so nodes that batch differently compute the same rows.
type Rows struct {
	store  store.Store
	loader rowcodec.Loader
	cached map[string]*row
	last   *row // a Put usually follows a Get of its key
	// complete is true while every row of the store is cached, so that a new key needs no lookup.
	complete    bool
	size, limit int

	writes  []write            // of the flush
	written *btree.Set[string] // their store keys; nil until Keys needs it
	record  *kv.Update         // being applied
	undo    []undo             // of that record
	saved   []byte             // holds the values of undo
	err     error
}

// row is a cached row. A short key and value are stored inline, which saves two cache misses.
type row struct {
	key string
	state
	inline [64]byte
}

// rowBytes is the memory of a row and its map entry.
const rowBytes = 176

type state struct {
	value          []byte
	contentType    string
	write          int32 // one past the position of its last write in Rows.writes, or 0
	loaded, exists bool
}

type write struct {
	row    *row // nil if it was written again
	record *kv.Update
}

type undo struct {
	row *row
	state
}

// NewRows returns the rows of s with a cache of limit bytes.
func NewRows(s store.Store, limit int) *Rows {
	r := &Rows{store: s, limit: limit}
	r.Reset()
	return r
}

// Reset discards the writes and the cache.
func (r *Rows) Reset() { *r = Rows{store: r.store, limit: r.limit, cached: map[string]*row{}} }

// Begin starts the writes of a record, which must stay valid until AppendUpdates.
func (r *Rows) Begin(record *kv.Update) {
	r.record, r.undo, r.saved = record, r.undo[:0], r.saved[:0]
	r.complete = r.complete || record.Version.Seq() == 1
}

// Err returns the first error of the store since Reset. The flush must fail then, even if apply has ignored it.
func (r *Rows) Err() error { return r.err }

func (r *Rows) row(key []byte) *row {
	if r.last != nil && r.last.key == string(key) {
		return r.last
	}
	if r.last = r.cached[string(key)]; r.last == nil {
		x := &row{state: state{loaded: r.complete}}
		own := append(x.inline[:0], key...)
		x.key, x.value = rowcodec.AsString(own), own[len(own):]
		r.cached[x.key], r.last = x, x
		r.size += x.bytes()
	}
	return r.last
}

func (x *row) bytes() int {
	if n := len(x.key) + cap(x.value); n > len(x.inline) {
		return rowBytes + n
	}
	return rowBytes
}

// set copies s into x.
func (r *Rows) set(x *row, s state) {
	r.size -= x.bytes()
	s.value = append(x.value[:0], s.value...)
	x.state = s
	r.size += x.bytes()
}

// Get returns the value at a NATS key, which is valid until the next write.
func (r *Rows) Get(key []byte) (value []byte, contentType string, ok bool, err error) {
	x := r.row(key)
	if !x.loaded {
		defer r.loader.Release()
		stored, err := r.loader.Load(r.store, x.key)
		if err != nil {
			r.err = cmp.Or(r.err, err)
			return nil, "", false, err
		}
		r.set(x, state{value: stored.Value, contentType: stored.ContentType, loaded: true, exists: stored.Exists})
	}
	return x.value, x.contentType, x.exists, nil
}

// Write sets the row at a NATS key to a copy of value, or removes it if exists is false.
func (r *Rows) Write(key, value []byte, contentType string, exists bool) {
	x, at := r.row(key), len(r.saved)
	before := x.state
	r.saved = append(r.saved, x.value...)
	before.value = r.saved[at:]
	r.undo = append(r.undo, undo{x, before})
	if x.write > 0 {
		r.writes[x.write-1].row = nil
	}
	r.writes = append(r.writes, write{x, r.record})
	r.set(x, state{value: value, contentType: contentType, write: int32(len(r.writes)), loaded: true, exists: exists})
	r.order(x)
}

// order keeps r.written up to date with x.
func (r *Rows) order(x *row) {
	if r.written == nil {
		return
	}
	if key := string(store.AppendKey(nil, store.SpaceData, x.key)); x.exists {
		r.written.Insert(key)
	} else {
		r.written.Delete(key)
	}
}

// Rollback undoes the writes since Begin.
func (r *Rows) Rollback() {
	for _, u := range slices.Backward(r.undo) {
		r.writes = r.writes[:len(r.writes)-1]
		if r.set(u.row, u.state); u.write > 0 {
			r.writes[u.write-1].row = u.row
		}
		r.order(u.row)
	}
	r.undo = r.undo[:0]
}

// Keys returns the NATS keys of the rows within bounds, in the store's order.
func (r *Rows) Keys(bounds store.IterOptions) (keys []string, err error) {
	if r.written == nil {
		r.written = new(btree.Set[string])
		for _, w := range r.writes {
			if w.row != nil {
				r.order(w.row)
			}
		}
	}
	r.written.Ascend(string(bounds.Lower), func(key string) bool {
		inside := key < string(bounds.Upper)
		if inside {
			keys = append(keys, key)
		}
		return inside
	})
	err = store.Each(context.Background(), r.store, bounds, func(it store.Iterator) (bool, error) {
		if x := r.cached[store.NATSKey(it.Key())]; x == nil || x.write == 0 {
			keys = append(keys, string(it.Key()))
		}
		return true, nil
	})
	slices.Sort(keys)
	keys = slices.Compact(keys)
	for i, key := range keys {
		keys[i] = store.NATSKey([]byte(key))
	}
	r.err = cmp.Or(r.err, err)
	return keys, err
}

// slabBytes is the most that a retained value of an update pins beyond itself.
const slabBytes = 32 << 10

// AppendUpdates ends the flush, and appends the last write of each row in the order of their records. The updates must be
// committed before the next Begin, or else Reset must be called.
func (r *Rows) AppendUpdates(updates []kv.Update) []kv.Update {
	var slab []byte
	for i, w := range r.writes {
		x := w.row
		if x == nil {
			continue
		}
		u := kv.Update{Key: x.key, Op: kv.OpDelete, Reason: kv.ReasonUser, Version: w.record.Version, UnixNano: w.record.UnixNano}
		if n := len(x.value); x.exists {
			if len(slab) < n {
				slab = make([]byte, max(n, min(n*(len(r.writes)-i), slabBytes)))
			}
			u.Op, u.ContentType, u.Value, slab = kv.OpPut, x.contentType, append(slab[:0:n], x.value...), slab[n:]
		}
		updates, x.write = append(updates, u), 0
	}
	clear(r.writes)
	r.writes, r.written, r.last, r.record = r.writes[:0], nil, nil, nil
	if r.size > r.limit {
		r.evict()
	}
	return updates
}

// evict drops arbitrary rows until an eighth of the cache is free.
func (r *Rows) evict() {
	r.complete = false
	for key, x := range r.cached {
		delete(r.cached, key)
		if r.size -= x.bytes(); r.size <= r.limit-r.limit/8 {
			return
		}
	}
}
