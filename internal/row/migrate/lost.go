package migrate

import (
	"context"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/store"
)

// A row is lost if the running release does not serve it, although the store or a ready peer has accepted that very
// revision. A lost row points to the release. Any other rejected value points to its writer.

const leastLostRows, leastLostPercent = 10, 30

// TooManyLost reports whether a release must not become ready. accepted counts the lost rows and those that it serves.
func TooManyLost(lost, accepted uint64) bool {
	return lost >= leastLostRows && 100*lost >= leastLostPercent*accepted
}

// WeighLost reports whether a number of lost rows are too many for a table. If so, it returns accepted as for
// [TooManyLost]. It reads only as many rows as it takes to decide.
func WeighLost(ctx context.Context, g store.Getter, t Table, lost uint64) (accepted uint64, tooMany bool, _ error) {
	accepted = lost
	if !TooManyLost(lost, accepted) {
		return 0, false, nil
	}
	err := t.Codec.EachStored(ctx, g, nil, func(key string, it store.Iterator) (bool, error) {
		if !t.Owns(key) {
			return true, nil
		}
		served, err := isServed(g, key, it)
		if served {
			accepted++
		}
		return TooManyLost(lost, accepted), err
	})
	return accepted, err == nil && TooManyLost(lost, accepted), err
}

// isServed reports whether reads find a row for the record at which it stands.
func isServed(g store.Getter, key string, it store.Iterator) (bool, error) {
	raw, err := it.Value()
	if err != nil {
		return false, err
	}
	if record, err := store.ParseRecord(raw); err != nil || !record.Rejected {
		return err == nil, err
	}
	lastGood, err := layout.Accepted(g, key)
	return lastGood != nil, err
}

// ConflictWithPeer is schema.Conflict for a table whose values g has. A store that can't be read has no JSON names.
func ConflictWithPeer(ctx context.Context, g store.Getter, c *rowcodec.Table, peer string) (schema.LineChange, bool) {
	return schema.Conflict(peer, c.Schema.Record()+c.Schema.FieldRecord(), func(name string) bool {
		isUsed, _ := storesText(ctx, g, c, []byte(`"`+name+`"`))
		return isUsed
	})
}

// LoadLost returns the record rowcodec.MetaLost of a table's message, or 0.
func LoadLost(g store.Getter, message string) (uint64, error) {
	lost, _, err := rowcodec.LoadCounter(g, rowcodec.MetaLost+message)
	return lost, err
}

// LostOp returns the op that stores that record.
func LostOp(message string, lost uint64) store.Op {
	if lost == 0 {
		return store.Op{Key: store.MetaKey(rowcodec.MetaLost + message), Delete: true}
	}
	return rowcodec.SetCounter(rowcodec.MetaLost+message, lost)
}

// appendLostOp appends the op that counts the rows which a chunk loses or gets back. The count is committed with the
// verdicts, since a release that is killed and started again would otherwise find nothing that it loses.
func (s *Scan) appendLostOp(ops []store.Op, keys []storedKey) ([]store.Op, error) {
	if s.plan.table.Codec.Schema.From != "" { // a projection computes its rows
		return ops, nil
	}
	var lost, recovered uint64
	for i := range keys {
		k := &keys[i]
		wasServed, isServed := k.lastGood != nil && !k.withheld, k.served() != nil
		awaitsNewer := k.refusal != nil && s.judge.Outdated(k.refusal)
		switch {
		case wasServed && !isServed && !awaitsNewer:
			lost++
		case !wasServed && isServed:
			recovered++
		}
	}
	if lost == 0 && recovered == 0 {
		return ops, nil
	}

	stored, err := LoadLost(s.m.Store, s.plan.message())
	if err != nil {
		return ops, err
	}
	// What this release gets back makes up only for the losses of earlier ones.
	total := max(stored-min(stored, recovered), s.lost) + lost
	s.lost += lost
	if total == stored {
		return ops, nil
	}
	return append(ops, LostOp(s.plan.message(), total)), nil
}
