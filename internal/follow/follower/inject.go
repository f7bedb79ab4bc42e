package follower

import (
	"context"
	"fmt"
	"slices"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// injector passes the changes of a repair, an audit, a sweep or a retry to the loop.
type injector struct {
	f     *Follower
	audit uint64     // the ID of an audit
	sweep *openWatch // the watch of a sweep or a retry
	retry bool
	// ofFirstLoad is true if auditState.loadDoubt was set when the audit began.
	ofFirstLoad bool
}

// injection holds a batch's changes, and the channel on which their sender waits for the commit.
type injection struct {
	changes  []repair.Change
	sweep    bool
	notes    []*repair.Change // those that leave their row as it is, once prepared
	prepared bool
	retry    bool
	done     chan error

	ofFirstLoad bool
	page        *pageChanges // nil unless the changes come from a peer
}

func (i *injection) end(err error) {
	if i != nil {
		i.done <- err
	}
}

// Fold commits the changes and waits for the result.
func (in injector) Fold(ctx context.Context, changes []repair.Change) error {
	f := in.f
	isMark := func(c repair.Change) bool { return c.Note == repair.NoteUnconfirmed }
	if in.audit != 0 && slices.ContainsFunc(changes, isMark) {
		f.fill.marking.Add(1)
		defer f.fill.marking.Add(1)
	}

	batch := f.pool.get()
	batch.injected = &injection{
		changes: changes, retry: in.retry, sweep: in.sweep != nil && !in.retry, ofFirstLoad: in.ofFirstLoad,
		done: make(chan error, 1),
	}
	done := batch.injected.done
	s := machine.Batch{Updates: len(changes), Alone: true}
	for i := range changes {
		s.Bytes += changes[i].Size()
	}
	if !f.post(changesInjected{in: machine.Injected{Batch: s}, batch: batch, from: in}) {
		return f.ctx.Err()
	}
	// Ignore ctx: the loop uses the changes until it answers or ends.
	select {
	case err := <-done:
		return err
	case <-f.ctx.Done():
		return fmt.Errorf("apply %d changes: %w", len(changes), f.ctx.Err())
	}
}

// prepareInjected turns injected changes into updates. It runs on the worker, when all earlier batches are committed, so
// it can drop a change whose row has been updated since the change was computed.
func (f *Follower) prepareInjected() error {
	for _, b := range f.flush.batches {
		in := b.injected
		if in == nil || in.prepared {
			continue
		}
		b.Updates, in.notes = b.Updates[:0], nil
		for i := range in.changes {
			ok, err := f.stillApplies(&in.changes[i])
			if err != nil {
				return fmt.Errorf("read the row before a repair's change: %w", err)
			}
			ok = (in.page == nil || in.page.admits(&f.deletes, &in.changes[i])) && ok
			if ok && in.changes[i].Note != repair.NoNote {
				in.notes = append(in.notes, &in.changes[i])
			} else if ok {
				b.Updates = append(b.Updates, in.changes[i].Update)
			}
		}
		if in.page != nil {
			in.notes = in.page.appendMarks(in.notes, b.Updates)
		}
		f.cfg.Handler.Parse(b, 0)
		in.prepared = true
	}
	return nil
}

// stillApplies reports whether the row still has the version that the change expects.
func (f *Follower) stillApplies(c *repair.Change) (bool, error) {
	if c.Expect.IsUnknown() && !c.ExpectUnknown && c.AbsentSince == 0 {
		return true, nil
	}
	r, ok, err := store.RowHeader(f.cfg.Store, c.Key)
	if c.AbsentSince != 0 {
		return !ok && protocol.AbsentRowMayBeSet(c.AbsentSince, f.deletes.since.Load(), f.deletes.keys[c.Key]), err
	}
	return ok && r.Version == c.Expect, err
}
