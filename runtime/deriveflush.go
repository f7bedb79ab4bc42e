package fold

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/row/derive"
	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// derivedField is the Field of a derived value's rejection, whose code is Hook. It is stored. Earlier versions would
// report a new code as damage.
const derivedField = "(derived)"

func (r *Rejection) ofDerivedValue() bool { return r.Code == Hook && r.Field == derivedField }

// derivedRow is a row with its derived values. It is immutable.
type derivedRow struct {
	message proto.Message
	failure *Rejection // if a function has failed; only a projection keeps such a row
	values  []any      // by derivation
	first   [1]any     // holds a single value, which saves Get a cache miss
}

// derive calls the table's functions with a row, until one fails.
func (t *table) derive(key string, revision uint64, m proto.Message) *derivedRow {
	row := &derivedRow{message: m}
	row.values = row.first[:0]
	for _, d := range t.derivations {
		value, err := d.compute.Call(m)
		if err != nil {
			return &derivedRow{message: m, failure: t.derivedRejection(key, revision, secret.Scrub(err, m))}
		}
		row.values = append(row.values, value)
	}
	return row
}

func (t *table) derivedRejection(key string, revision uint64, err error) *Rejection {
	return &Rejection{Code: Hook, Table: t.Name, Key: key, Field: derivedField, Revision: revision, Err: err}
}

// deriveEvents computes the values of the table's puts, and rejects those that fail. A repeated flush keeps the results.
func (k *tableSink) deriveEvents(ctx context.Context, t *table, batches []*follower.Batch) error {
	if len(t.derivations) == 0 {
		return nil
	}
	var updates []*kv.Update
	var events []*rowEvent
	for u, e := range t.events(batches) {
		if e.op == OpPut && e.derived == nil {
			updates, events = append(updates, u), append(events, e)
		}
	}
	k.timers.Worker.SetTable(t.Name)
	err := derive.Each(ctx, len(events), func(i int) {
		events[i].derived = t.derive(updates[i].Key, updates[i].Version.Seq(), events[i].value)
		k.timers.Worker.Restart() // a large batch is not a stuck one
	})
	k.noteFailuresAtStart(t, events)
	if err != nil || t.valueless != nil {
		return err
	}
	for _, b := range batches {
		t.rejectEvents(b, func(_ int, e *rowEvent) *Rejection { return e.failure() })
	}
	return nil
}

// noteFailuresAtStart updates t.failedAtStart. Later failures don't count: a bad row that is written to an empty table would
// otherwise take all running nodes out of service at once.
func (k *tableSink) noteFailuresAtStart(t *table, events []*rowEvent) {
	if k.hydrated.Load() {
		if t.rejectedKeys.Load() == 0 {
			t.failedAtStart.Store(false)
		}
	} else if slices.ContainsFunc(events, func(e *rowEvent) bool { return e.failure() != nil }) {
		t.failedAtStart.Store(true)
	}
}

// failure returns why the event's row has no derived values, or nil.
func (e *rowEvent) failure() *Rejection {
	if e.derived == nil {
		return nil
	}
	return e.derived.failure
}

// appendWithheldOps appends the ops for the keys whose newest value the commit rejects. A withheld record stays, unless an earlier
// update of the commit has replaced or removed the row. For all other keys it is removed with the rejection.
func (t *table) appendWithheldOps(ops []store.Op, batches []*follower.Batch, rejected []string) ([]store.Op, error) {
	if t.rejectedKeys.Load() == 0 || len(rejected) == 0 {
		return ops, nil
	}
	changed, newest := map[string]bool{}, map[string]uint64{}
	for _, b := range batches {
		for u, e := range t.updates(b) {
			if t.changesRow(e.op) {
				changed[u.Key] = true
			} else if u.Rejected {
				newest[u.Key] = u.Version.Seq()
			}
		}
	}
	for _, key := range rejected {
		switch record, err := layout.Withheld(t.store, key); {
		case err != nil:
			return ops, err
		case record != nil && !changed[key]:
			ops = append(ops, layout.WithholdOp(key, newest[key], record))
		case record != nil:
			ops = append(ops, layout.DropWithheldOp(key))
		}
	}
	return ops, nil
}

// reportRejection counts, logs and reports a rejection that is in no batch's list.
func (k *tableSink) reportRejection(t *table, rej *Rejection) {
	k.stats.mu.Lock()
	stats := &k.stats.tables[t.position]
	stats.rejections++
	k.stats.mu.Unlock()
	if stats.warnRejected.allow() {
		k.log.Warn("fold: the function of a derived value failed", "table", t.Name, "key", rej.Key, "revision", rej.Revision, "err", rej.Detail())
	}
	if f := k.events.Rejected; f != nil {
		f(rej)
	}
}
