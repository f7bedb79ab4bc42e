package follower

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// rowNotes maintains what a store records beside its rows: their TTLs, and the marks of unconfirmed ones. While there
// are none, an update needs no work. It belongs to the worker, except for unconfirmed and graves.
type rowNotes struct {
	hasTTLs     bool
	unconfirmed atomic.Int64
	delta       int64 // of the commit in progress
	graves      graves
}

func (n *rowNotes) load(g store.Getter) (err error) {
	if n.hasTTLs, err = store.HasAny(g, store.SpaceTTL); err != nil {
		return err
	}
	count, err := store.CountUnconfirmed(g)
	n.unconfirmed.Store(int64(count))
	return err
}

// appendOps appends the ops that follow from the batches.
func (n *rowNotes) appendOps(ops []store.Op, g store.Getter, tables repair.Tables, batches []*Batch) ([]store.Op, error) {
	var marks map[string]bool // what each key's mark becomes
	n.delta = 0
	shortenings := newShortenings(g, &n.graves, batches)
	if n.unconfirmed.Load() > 0 || slices.ContainsFunc(batches, (*Batch).Injected) {
		marks = map[string]bool{}
	}
	for _, b := range batches {
		if b.Retried() { // it tells nothing about the log
			continue
		}
		for i := range b.Updates {
			u := &b.Updates[i]
			// A kept row has its TTL also after an age-out marker. A put without one makes the old record void.
			changesTTL := (u.TTL != 0 && u.Op == kv.OpPut) || u.Op.Removes()
			if (n.hasTTLs || u.TTL != 0) && (changesTTL || tables.KindOf(u.Key) == protocol.RowMirrored) {
				ops = n.appendTTL(ops, u)
			}
			if life, err := shortenings.see(u); err != nil {
				return ops, err
			} else if life.ReplacedUntil != 0 {
				layout.MarkShortened(&ops[len(ops)-1], life)
			}
			if n.unconfirmed.Load() > 0 && u.Op != kv.OpAgedOut {
				marks[u.Key] = false
			}
		}
		for _, c := range b.notes() {
			if c.Note == repair.NoteTTL {
				ops = n.appendTTL(ops, &c.Update)
			} else {
				marks[c.Key] = c.Note == repair.NoteUnconfirmed
			}
		}
	}
	for key, want := range marks {
		op := store.Op{Key: store.AppendKey(nil, store.SpaceUnconfirmed, key), Value: []byte{}, Delete: !want}
		switch has, err := store.IsUnconfirmed(g, key); {
		case err != nil:
			return ops, err
		case want && !has:
			ops, n.delta = append(ops, op), n.delta+1
		case has && !want:
			ops, n.delta = append(ops, op), n.delta-1
		}
	}
	return ops, nil
}

func (n *rowNotes) appendTTL(ops []store.Op, u *kv.Update) []store.Op {
	op := store.TTLOp(u)
	if n.hasTTLs = n.hasTTLs || !op.Delete; !n.hasTTLs {
		return ops
	}
	return append(ops, op)
}

func (n *rowNotes) committed() { n.unconfirmed.Add(n.delta) }

// maxDeletes bounds the memory of recentDeletes. Past it, all are forgotten.
const maxDeletes = 1 << 17

// recentDeletes remembers the deletes that the watch delivered, so that a value from a page or an earlier read does not
// undo one. It belongs to the worker, except for since.
type recentDeletes struct {
	since atomic.Uint64 // every delete after this revision is in keys
	keys  map[string]uint64
}

// committed records the deletes of a commit if they are needed, and otherwise forgets all.
func (d *recentDeletes) committed(batches []*Batch, cursor uint64, needed bool) {
	if !needed || len(d.keys) > maxDeletes || cursor < d.since.Load() {
		d.keys = nil
		d.since.Store(cursor)
		return
	}
	for _, b := range batches {
		for i := range b.Updates {
			if u := &b.Updates[i]; u.Op.Removes() && !b.Injected() {
				if d.keys == nil {
					d.keys = map[string]uint64{}
				}
				d.keys[u.Key] = cmp.Or(u.Version.Seq(), cursor)
			}
		}
	}
}
