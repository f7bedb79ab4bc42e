package derive

import (
	"bytes"
	"context"
	"fmt"

	"github.com/typedfold/fold/internal/fold/rowcodec"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// The limits of the keys that are computed and committed together.
const (
	chunkKeys  = 1024
	chunkBytes = 4 << 20
)

// Result is the outcome for one stored value. One field is set.
type Result struct {
	// Row is passed to Recheck.Serve.
	Row any
	// Rejection is in its stored form.
	Rejection []byte
}

// Recheck computes the derived values of one table's stored rows, and stores the verdicts that have changed. A key changes
// in one commit, so a run that was interrupted can be repeated. The table's indexes must be built afterwards.
type Recheck struct {
	Store store.Store
	Codec *rowcodec.Table
	// Owns reports whether a key that matches the pattern belongs to the table.
	Owns func(key string) bool
	// ByFunction reports whether a stored rejection is that of a derived value.
	ByFunction func(rejection []byte) bool
	// Try computes the values of a put. served is true if reads return it so far. Try and ByFunction are called concurrently.
	Try func(u *kv.Update, served bool) (Result, error)
	// Serve is called with each row that reads return.
	Serve func(row any)
	// Rejected is called after the commit that rejects a value which was accepted.
	Rejected func(rejection []byte)

	// Recovered counts the values that Run has found rejected or withheld, and that are served now.
	Recovered int
	// Withheld counts the rows that an earlier run has served, and that are not served now.
	Withheld int
}

// storedKey is one key during a Recheck.
type storedKey struct {
	newest    *kv.Update
	rejection []byte // nil if newest is accepted
	lastGood  *kv.Update
	withheld  bool // lastGood is not served

	verdict Verdict
	row     any
	failure []byte // the rejection of newest by this run
	err     error
}

// Run checks all keys of the table.
func (r *Recheck) Run(ctx context.Context) error {
	var from []byte
	for {
		keys, next, err := r.read(ctx, from)
		if err != nil {
			return err
		}
		if err := Each(ctx, len(keys), func(i int) { r.decide(keys[i]) }); err != nil {
			return err
		}
		if err := r.commit(ctx, keys); err != nil {
			return err
		}
		r.report(keys)
		if next == nil {
			return nil
		}
		from = next
	}
}

// read returns the chunk that begins at a store key, and the beginning of the next one or nil.
func (r *Recheck) read(ctx context.Context, from []byte) (keys []*storedKey, next []byte, err error) {
	size := 0
	err = r.Codec.EachStored(ctx, r.Store, from, func(key string, it store.Iterator) (bool, error) {
		if len(keys) == chunkKeys || size >= chunkBytes {
			next = bytes.Clone(it.Key())
			return false, nil
		}
		if !r.Owns(key) {
			return true, nil
		}
		rec, err := rowcodec.RecordAt(it)
		if err != nil {
			return false, err
		}
		rec.Value = bytes.Clone(rec.Value)
		k := &storedKey{newest: rowcodec.PutOf(key, &rec)}
		if rec.Rejected {
			err = k.readRejected(r.Store)
		}
		keys = append(keys, k)
		size += k.newest.Size()
		if k.lastGood != nil {
			size += k.lastGood.Size()
		}
		return true, err
	})
	return keys, next, err
}

func (k *storedKey) readRejected(g store.Getter) (err error) {
	key := k.newest.Key
	if k.rejection, err = layout.Rejection(g, key); err != nil {
		return err
	}
	if k.rejection == nil {
		return fmt.Errorf("%w: key %q is rejected without a reason", store.ErrCorrupt, key)
	}
	encoded, isWithheld, err := layout.LastGood(g, key)
	if err != nil || encoded == nil {
		return err
	}
	rec, err := store.ParseRecord(encoded)
	k.lastGood, k.withheld = rowcodec.PutOf(key, &rec), isWithheld
	return err
}

func (r *Recheck) decide(k *storedKey) {
	known := Key{
		Rejected:    k.rejection != nil,
		ByFunction:  k.rejection != nil && r.ByFunction(k.rejection),
		HasLastGood: k.lastGood != nil,
		DropsRow:    r.Codec.Schema.OnReject == foldv1.OnReject_ON_REJECT_DROP_ROW,
	}
	var result Result
	newest := func() bool {
		result, k.err = r.Try(k.newest, !known.Rejected)
		k.failure = result.Rejection
		return result.Row != nil
	}
	lastGood := func() bool {
		tried := k.failure != nil && k.lastGood.Version == k.newest.Version && bytes.Equal(k.lastGood.Value, k.newest.Value)
		if !tried && k.err == nil {
			result, k.err = r.Try(k.lastGood, !k.withheld)
		}
		return result.Row != nil
	}
	k.verdict = Decide(known, newest, lastGood)
	k.row = result.Row
}

// commit stores the verdicts of a chunk. It writes nothing if they are as before.
func (r *Recheck) commit(ctx context.Context, keys []*storedKey) error {
	var batch store.Batch
	var reasons []store.Op
	var added int64 // rejected keys
	for _, k := range keys {
		if k.err != nil {
			return fmt.Errorf("key %q: %w", k.newest.Key, k.err)
		}
		added += k.addChange(&batch)
		if k.failure != nil && !bytes.Equal(k.failure, k.rejection) {
			reasons = append(reasons, layout.RejectionOp(k.newest.Key, k.failure))
		}
	}
	if len(batch.Ops) == 0 {
		if len(reasons) > 0 { // on a full disk the node starts with the earlier texts
			_ = r.Store.Apply(ctx, &store.Batch{Ops: reasons}, r.Store.Cursor())
		}
		return nil
	}
	rejected, _, err := rowcodec.LoadCounter(r.Store, rowcodec.MetaRejected)
	if err != nil {
		return err
	}
	batch.Ops = append(batch.Ops, reasons...)
	batch.Ops = append(batch.Ops, rowcodec.SetCounter(rowcodec.MetaRejected, rejected+uint64(added)))
	if err := r.outdate(ctx, &batch); err != nil {
		return err
	}
	return r.Store.Apply(ctx, &batch, r.Store.Cursor())
}

// addChange adds the change of the key's row to b, if there is one. It returns the change of the number of rejected keys.
func (k *storedKey) addChange(b *store.Batch) int64 {
	key, revision := k.newest.Key, k.newest.Version.Seq()
	switch {
	case k.verdict == ServeNewest && k.rejection != nil:
		b.Updates = append(b.Updates, *k.newest)
		b.Ops = layout.AppendClear(b.Ops, key)
		return -1
	case k.verdict == WithholdNewest:
		rejected := *k.newest
		rejected.Rejected = true
		b.Updates = append(b.Updates, rejected)
		b.Ops = append(b.Ops, layout.WithholdOp(key, revision, store.AppendRecord(nil, k.newest)))
		return 1
	case k.verdict == ServeLastGood && k.withheld:
		b.Ops = layout.AppendServe(b.Ops, k.lastGood)
	case k.verdict == WithholdLastGood && !k.withheld:
		b.Ops = layout.AppendWithhold(b.Ops, k.lastGood, revision)
	}
	return 0
}

// outdate removes the table's row count and index marks, so that both are computed again.
func (r *Recheck) outdate(ctx context.Context, b *store.Batch) error {
	message := string(r.Codec.Schema.Message)
	b.Ops = append(b.Ops, store.Op{Key: store.MetaKey(rowcodec.MetaCount + message), Delete: true})
	return store.EachValue(ctx, r.Store, store.MetaKey(store.MetaIndex+message), func(key, _ []byte) error {
		if of, _, ok := store.ParseIndexMark(key); ok && of == message {
			b.Ops = append(b.Ops, store.Op{Key: bytes.Clone(key), Delete: true})
		}
		return nil
	})
}

func (r *Recheck) report(keys []*storedKey) {
	for _, k := range keys {
		if k.row != nil {
			r.Serve(k.row)
		}
		switch {
		case k.verdict == WithholdNewest:
			r.Withheld++
			r.Rejected(k.failure)
		case k.verdict == WithholdLastGood:
			r.Withheld++
		case k.verdict == ServeNewest && k.rejection != nil, k.verdict == ServeLastGood && k.withheld:
			r.Recovered++
		}
	}
}
