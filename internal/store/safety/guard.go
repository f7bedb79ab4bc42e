package safety

import (
	"bytes"
	"context"
	"fmt"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file judges the changes by which a store takes confirmed rows, from an artifact or from a peer.

// Guard calls commit, which applies some updates to the store. If they lose something, it first makes the copy. local
// has the rows before the updates, and isKept reports whether a key's table keeps evicted rows.
func (c *Confirming) Guard(
	ctx context.Context, local store.Snapshot, isKept func(key string) bool, updates []*kv.Update, commit func() error,
) error {
	received, err := layout.ReadPassed(local)
	if err != nil {
		return fmt.Errorf("read the store: %w", err)
	}

	t := tally{Confirming: c, local: local, received: received}
	for i, u := range updates {
		if isLastOfKey := i+1 == len(updates) || updates[i+1].Key != u.Key; !isLastOfKey {
			continue
		}
		if err := t.count(u, isKept(u.Key)); err != nil {
			return fmt.Errorf("read the store: %w", err)
		}
	}
	if t.sum.None() {
		return commit()
	}

	c.BeforeChange(ctx)
	if err := ctx.Err(); err != nil { // the copy may have been cut short
		return err
	}
	if err := commit(); err != nil {
		return err
	}
	c.Changed(t.sum, t.further)
	return nil
}

// tally adds up the changes of one commit.
type tally struct {
	*Confirming
	local    store.Getter
	received layout.Received
	sum      Changes
	// further is true if a change undoes a write or a delete that the confirmed store had missed.
	further bool
}

// count adds a change, unless it only supplies a row that the store has missed. A row of a table that drops evicted
// rows may be missing on either side without a delete.
func (t *tally) count(u *kv.Update, isKept bool) error {
	raw, err := layout.Newest(t.local, u.Key)
	var row store.Record
	found, concerned := raw != nil, *u
	if found {
		row, err = store.ParseRecord(raw)
		concerned = kv.Update{Key: u.Key, Op: kv.OpPut, Value: row.Value, ContentType: row.ContentType}
	}
	if ofSession := t.k.OfSession; err != nil || (ofSession != nil && ofSession(&concerned)) {
		return err
	}

	switch {
	case found && u.Op != kv.OpPut && isKept:
		t.sum.Removed++
		t.further = t.further || row.Version.Seq() > t.confirmation.CompleteTo
	case found && u.Op == kv.OpPut && !bytes.Equal(row.Value, u.Value):
		t.sum.Changed++
		t.further = t.further || row.Version.Seq() > u.Version.Seq()
	case !found && u.Op == kv.OpPut && isKept && t.received.Has(u.Version.Seq()):
		t.sum.Added++
		t.further = true
	}
	return nil
}

// NoteNewer takes the revision of a row that is newer than the confirmed one, or 0. If the confirmed store has passed
// that write without receiving it, this store may have the only copy. So the row stays, and the node warns as if it
// had lost it.
func (c *Confirming) NoteNewer(ctx context.Context, revision uint64) {
	isPassed := revision != 0 && revision <= c.confirmation.Revision
	if isPassed && !c.hasNewer && !c.confirmation.Inferred {
		c.hasNewer = true
		c.BeforeChange(ctx)
		c.Changed(Changes{}, true)
	}
}
