package journal

import (
	"context"
	"fmt"
	"slices"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// compareRows adds a removal for each row that the bucket has lost and the node still has. It returns an error if the query
// selects no key at all.
func (p *Plan) compareRows(ctx context.Context, listed map[string]bool) error {
	h, hasRows := p.h, false
	err := store.Each(ctx, h.store, store.WithPrefix(store.AppendKey(nil, store.SpaceData, h.query.Prefix)), func(it store.Iterator) (bool, error) {
		key := store.NATSKey(it.Key())
		if !h.selects(key) {
			return true, nil
		}
		hasRows = true
		if listed[key] {
			return true, nil
		}
		if err := p.addRemoval(key); err != nil {
			return false, fmt.Errorf("key %q: %w", key, err)
		}
		return true, nil
	})
	if err == nil && !hasRows && len(h.keys) == 0 {
		return &notCovered{fmt.Sprintf("the node has no row that begins with %q, and no change of one after that point", h.query.Prefix),
			"check the prefix, and the time or revision; `fold log DIR` shows the keys and the times of the changes"}
	}
	return err
}

// addRemoval adds the removal of a stored row that the bucket lacks, unless the bucket's retention explains that.
func (p *Plan) addRemoval(key string) (err error) {
	h, retention := p.h, p.Log.Retention
	at := protocol.Moment{Revision: p.Log.Last + 1, UnixNano: max(h.Head.UnixNano, p.now.UnixNano()) + 1}
	c := &Change{Key: key, Op: kv.OpDelete, At: at, Repaired: true, Drops: tableOf(h.Tables, key).Drops}
	policy := eviction.Of(retention).Remembering(kv.Cursor{SeenEvicting: h.seenEvicting})
	isPlain := h.expiredAreGone && policy.OnlyByTTL()
	switch {
	case retention.Unknown:
		return nil
	case policy.NeverEvicts(), isPlain && !c.Drops: // the next audit removes the row
	case c.Drops: // the next sweep or audit does
		c.Op, c.Repaired = kv.OpAgedOut, false
	case p.selection.Purged && policy.Evicts() && !policy.BySize(): // the nodes keep the row
	default:
		return nil
	}
	if c.Old, err = lastGood(h.store, key); err != nil {
		return err
	}
	if c.Old.TTL, err = store.TTLOf(h.store, key, c.Old.Written.Revision); err != nil {
		return err
	}
	mayBeEvicted := !c.Old.Exists && policy.Evicts()
	if p.tooOld(&c.Old) || mayBeEvicted {
		return nil
	}
	c.OldRejected = !c.Old.Exists
	if h.query.Owns == nil && tableOf(h.excluded, key) != nil { // only the program can decide between two patterns
		c.Old, c.OldErased = Value{}, true
	}
	k := h.of(key)
	k.changes, k.newest = append(k.changes, c), Value{}
	return nil
}

// tooOld reports whether a value has outlived its TTL or the bucket's maximum age.
func (p *Plan) tooOld(v *Value) bool {
	at := agesOut(v, p.Log)
	return !at.IsZero() && !at.After(p.now)
}

// fromLastPurge returns a key's changes from the last one that removed its row without a marker, or none.
func (p *Plan) fromLastPurge(changes []*Change) []*Change {
	for i, c := range slices.Backward(changes) {
		if c.Unmarked() || p.agedOutEarly(c) {
			return changes[i:]
		}
	}
	return nil
}

// agedOutEarly reports whether c removed a row that has still not expired. On a bucket that evicts, a purge looks like that.
// So does an eviction by size, which counts only if the caller has asked for purged rows.
func (p *Plan) agedOutEarly(c *Change) bool {
	bySize := eviction.Of(p.Log.Retention).BySize()
	countsAsPurge := p.selection.Purged || !bySize
	return c.Op == kv.OpAgedOut && c.Old.Exists && !p.tooOld(&c.Old) && countsAsPurge
}

// spansUntil reports whether a purge may have come before Until, although the node found it later.
func (p *Plan) spansUntil(c *Change) bool {
	until := p.selection.Until
	return until != protocol.Point{} && until.Before(c.At) && !until.Before(c.Old.Written)
}
