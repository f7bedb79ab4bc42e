package runtime

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// view is a Table without type parameters.
type view struct {
	t    *table
	snap store.Getter // nil for the live store
	logs *rowLogs     // of snap, if a caller gets its revisions; nil for those of the fold
}

//go:noinline
func (v *view) at(snap store.Getter) *view { return &view{t: v.t, snap: snap} }

//go:noinline
func (v *view) atSnapshot(s *Snapshot) *view { return &view{v.t, s.s, &s.logs} }

func (v *view) getter() (store.Getter, error) {
	if v.snap != nil {
		return v.snap, nil
	}
	return v.t.live()
}

// checkContext returns an error if ctx has ended, or is that of a transaction on the table's bucket.
func (v *view) checkContext(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return v.checkOutsideTransaction(ctx)
}

// checkOutsideTransaction refuses a read that a transaction could not make a condition of its commit.
func (v *view) checkOutsideTransaction(ctx context.Context) error {
	if f := v.t.feed.fold.Load(); f != nil {
		if err := gate.CheckOutsideTransaction(ctx, f.source); err != nil {
			return fmt.Errorf("read table %s: %w", v.t.Name, err)
		}
	}
	return nil
}

//go:noinline
func (v *view) peekMisuse() string {
	if v.snap != nil {
		return "fold: Peek of table " + v.t.Name + " in a snapshot or in Decide, where it is not resident: use Get"
	}
	if v.t.residents == nil {
		return "fold: Peek of table " + v.t.Name + ", which is not resident: register it with fold.Resident(), or use Get"
	}
	return "fold: Peek of table " + v.t.Name + " before its node was started"
}

// reader holds the current row of a read, and its working memory. Each table has a pool of them.
type reader struct {
	*view
	key   anyKey
	value any // a V, or nil
	seq   uint64
	time  time.Time
	// expires is set by loadExpiry.
	expires time.Time
	stale   *Rejection
	from    rowLogs // taken before the read

	keysOnly bool          // values are not decoded
	dst      proto.Message // if not nil, values are decoded into it
	storeKey []byte
	stored   store.Value
}

func (v *view) reader() *reader {
	r, ok := v.t.readers.Get().(*reader)
	if !ok {
		r = &reader{key: v.t.newKey(), storeKey: make([]byte, 0, 128)}
	}
	r.view, r.from, r.expires = v, v.rowLogs(), time.Time{}
	return r
}

//go:noinline
func (r *reader) release() {
	pool := &r.t.readers
	r.view, r.value, r.stale, r.dst, r.keysOnly = nil, nil, nil, nil, false
	pool.Put(r)
}

// result returns r if it has a row, and otherwise releases it.
func (r *reader) result(ctx context.Context, found bool, err error) (*reader, error) {
	if found && err == nil {
		r.t.noteSecrets(ctx, r.value)
		return r, nil
	}
	r.release()
	return nil, err
}

// getRow reads the row at r.key, and returns as result does.
func (r *reader) getRow(ctx context.Context) (*reader, error) {
	if err := r.checkContext(ctx); err != nil {
		return r.result(ctx, false, err)
	}
	g, err := r.getter()
	if err != nil {
		return r.result(ctx, false, err)
	}
	r.t.respellKey(r.key) // it becomes the row's Key, and may fill its fields
	found, err := r.load(g)
	return r.result(ctx, found, err)
}

// getValue returns the value at r.key, or nil, and releases r.
//
//go:noinline
func (r *reader) getValue(ctx context.Context) (value any, err error) {
	if r, err = r.getRow(ctx); r != nil {
		value = r.value
		r.release()
	}
	return value, err
}

// getInto decodes the value at r.key into dst unless that is nil, and releases r.
//
//go:noinline
func (r *reader) getInto(ctx context.Context, dst proto.Message) (found bool, err error) {
	r.dst, r.keysOnly = dst, dst == nil
	if r, err = r.getRow(ctx); r != nil {
		r.release()
	}
	return r != nil, err
}

// dataKey overwrites buf with the store key of k.
func (c *codec) dataKey(buf []byte, k anyKey) ([]byte, error) {
	key, err := c.appendKey(append(buf[:0], byte(store.SpaceData)), k)
	if err != nil {
		return buf, err
	}
	store.Ordered(key[1:])
	return key, nil
}

// load reads the row at r.key. If its newest value was rejected, it reads the last accepted one and the rejection.
func (r *reader) load(g store.Getter) (found bool, err error) {
	if r.storeKey, err = r.t.dataKey(r.storeKey, r.key); err != nil {
		return false, err
	}
	rejected := false
	record := func(b []byte) error {
		rec, err := store.ParseRecord(b)
		if rejected = rec.Rejected; err != nil || rejected {
			return err
		}
		return r.setRow(&rec)
	}
	found, err = r.read(g, store.SpaceData, record)
	if !rejected {
		return found, err
	}
	if live, ok := g.(store.Store); ok { // the three reads must see the same state
		snap, err := live.Snapshot()
		if err != nil {
			return false, err
		}
		defer func() { _ = snap.Close() }()
		return r.load(snap)
	}
	if found, err = r.read(g, store.SpaceAccepted, record); !found {
		return false, err
	}
	return r.read(g, store.SpaceRejected, func(b []byte) (err error) {
		r.stale, err = parseRejection(b)
		return err
	})
}

// read calls f with the value of r.storeKey in a space, if there is one.
func (r *reader) read(g store.Getter, space store.Space, f func([]byte) error) (found bool, err error) {
	r.storeKey[0] = byte(space)
	if found, err = g.Get(r.storeKey, &r.stored); err != nil || !found {
		return false, err
	}
	defer r.stored.Release()
	if err := f(r.stored.Bytes); err != nil {
		r.t.noteDamage(err)
		return false, fmt.Errorf("table %s: %w", r.t.Name, err)
	}
	return true, nil
}

// setRow makes an accepted record of r.key the current row.
func (r *reader) setRow(rec *store.Record) error {
	r.seq, r.time, r.stale = rec.Version.Seq(), (&kv.Update{UnixNano: rec.UnixNano}).Time(), nil
	if r.keysOnly {
		return nil
	}
	m, err := r.t.decode(rec.Value, rec.ContentType, r.key, r.dst)
	if err != nil {
		return fmt.Errorf("revision %v: %w", rec.Version, err)
	}
	r.value = m
	return nil
}
