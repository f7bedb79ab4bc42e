package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/erase"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// erasingSink is a tableSink that also names the keys whose earlier values must leave the store's files.
type erasingSink struct {
	*tableSink
	queue *erase.Queue
	first erase.FirstList
	// scoped is true if the watch skips other keys, so that a gap shows nothing.
	scoped bool
	// kinds and indexes are by the position of the table.
	kinds   []erase.Table
	indexes []erase.Span
}

// redacted reports whether a field of the table has debug_redact.
func (t *table) redacted() bool { return secret.Has(t.Message.Descriptor()) }

// describeErasures makes each commit fill the store's queue of erasures, if it has one.
func (f *Fold) describeErasures(ctx context.Context, cfg *follower.Config) (err error) {
	if f.sink.secrets, err = rowcodec.LoadSecretKeys(ctx, f.store); err != nil {
		return err
	}
	k := &erasingSink{tableSink: f.sink, queue: capability.Of(f.store).Erasures, scoped: !f.o.Scope.IsAll()}
	if k.queue == nil { // nothing keeps the record true
		return k.recordErasing(ctx, nil)
	}
	for _, t := range k.tables {
		k.kinds = append(k.kinds, erase.Table{Redacted: t.redacted(), NoJournal: t.Schema.NoJournal})
		k.indexes = append(k.indexes, erase.Prefix(store.AppendKey(nil, store.SpaceIndex, t.Schema.Prefix())))
	}
	k.first.Open = isUnused(ctx, f.store)
	cfg.Handler = k
	return k.recordErasing(ctx, k.secrets)
}

// recordErasing brings layout.ErasingMark up to date. The keys that it gains are erased, since an earlier program may
// have left their purged values.
func (k *erasingSink) recordErasing(ctx context.Context, secrets rowcodec.SecretKeys) error {
	before, err := layout.Erasing(k.store)
	if err != nil || slices.Equal(before, secrets) {
		return err
	}
	for i, filter := range secrets {
		if !k.first.Open && !slices.Contains(before, filter) {
			k.stageAllSecrets(i)
		}
	}
	err = k.store.Apply(ctx, &store.Batch{Ops: []store.Op{layout.ErasingOp(secrets)}}, k.store.Cursor())
	if isUnwritable(err) && len(before) == 0 { // the node can serve, and its next start tries again
		return nil
	}
	return err
}

// stageSecret adds rows of the filter at a position of k.secrets to the queue, with all index entries of that table.
func (k *erasingSink) stageSecret(filter int, rows erase.Span) {
	k.queue.Stage(erase.Urgent, rows)
	k.queue.Stage(erase.Urgent, erase.Prefix(store.AppendKey(nil, store.SpaceIndex, k.secrets.Prefix(filter))))
}

// stageAllSecrets is stageSecret for all rows of the filter.
func (k *erasingSink) stageAllSecrets(filter int) {
	k.stageSecret(filter, erase.Prefix(store.AppendKey(nil, store.SpaceData, k.secrets.Prefix(filter))))
}

// isUnwritable reports whether err comes from a store that takes no writes, but can still be read.
func isUnwritable(err error) bool {
	return errors.Is(err, store.ErrDiskFull) || errors.Is(err, store.ErrReadOnly)
}

// isUnused reports whether a store is known to have no cursor and no rows.
func isUnused(ctx context.Context, s store.Store) bool {
	if !s.Cursor().IsNone() {
		return false
	}
	hasRows := false
	err := store.Each(ctx, s, store.WithPrefix([]byte{byte(store.SpaceData)}), func(store.Iterator) (bool, error) {
		hasRows = true
		return false, nil
	})
	return err == nil && !hasRows
}

func (k *erasingSink) BeginCommit(batches []*follower.Batch, ops []store.Op) ([]store.Op, error) {
	ops, err := k.tableSink.BeginCommit(batches, ops) // first, since its lock keeps other commits out
	for _, b := range batches {
		firstTo := k.first.Next(b.ListedTo)
		for _, t := range k.tables {
			k.stage(t, b, firstTo)
		}
		if len(k.secrets) > 0 {
			k.stageUnmatched(b, firstTo)
		}
		k.stageRanges(b, firstTo)
	}
	if len(k.secrets) > 0 {
		k.stageLastGood(ops)
	}
	return ops, err
}

// stageUnmatched is stage for the secrets of the tables that only an earlier program had.
func (k *erasingSink) stageUnmatched(b *follower.Batch, firstTo uint64) {
	mayHaveMissed := b.Injected() || erase.MayHaveMissed(b.Arrival) || k.scoped
	for _, at := range parsedOf(b).unmatched {
		u := &b.Updates[at]
		first := firstTo != 0 && u.Version.Seq() <= firstTo
		_, erases := erase.Decide(erase.Table{Redacted: true}, u.Op, u.Reason, mayHaveMissed && !first)
		if i := k.secrets.Index(u.Key); i >= 0 && erases {
			k.stageSecret(i, erase.Row(u.Key))
		}
	}
}

// stageRanges adds the rows under each range marker, with the index entries of their tables.
func (k *erasingSink) stageRanges(b *follower.Batch, firstTo uint64) {
	for i := range b.Updates {
		r, ok := erase.RangeOf(&b.Updates[i])
		if !ok || (firstTo != 0 && b.Updates[i].Version.Seq() <= firstTo) {
			continue
		}

		rows := erase.Prefix(store.AppendKey(nil, store.SpaceData, r.Prefix()))
		k.queue.Stage(erase.Routine, rows) // the program may lack their table
		for _, t := range k.tables {
			if r.Overlaps(t.Schema.Prefix()) {
				c, _ := erase.Decide(k.kinds[t.position], kv.OpPurge, kv.ReasonUser, false)
				k.queue.Stage(c, rows)
				k.queue.Stage(c, k.indexes[t.position])
			}
		}
		for filter := range k.secrets {
			if r.Overlaps(k.secrets.Prefix(filter)) {
				k.stageSecret(filter, rows)
			}
		}
	}
}

// isOnlyMarker reports whether u is a range marker or its expiry, and not also the removal of a row. t is the table
// whose pattern matches its key, or nil.
func isOnlyMarker(u *kv.Update, t *table) bool {
	if u.Op == OpPut {
		return false
	}
	_, isMarker := erase.RangeOfKey(u.Key)
	return isMarker && (t == nil || !t.ValidKey(u.Key))
}

// addRangeMarkers passes the range markers of a commit to the journal, if there is one.
func (r *recorder) addRangeMarkers(batches []*follower.Batch) {
	if r == nil || !r.Recording() {
		return
	}
	for _, b := range batches {
		r.AddRangeMarkers(b.Updates)
	}
	if r.upcoming.Cursor.SeenEvicting {
		r.AssumeRangesPurged(r.fold.sink.secrets)
	}
}

// eraseSecretsAtRepairs has the store erase the earlier values of all secrets when a repair begins, if the log evicts.
// It may have evicted a purge marker whose key the store has no row for, so that the repair changes nothing there.
func (f *Fold) eraseSecretsAtRepairs(cfg *follower.Config) {
	k, isErasing := cfg.Handler.(*erasingSink)
	if !isErasing || len(k.secrets) == 0 {
		return
	}
	journal, wasReloading := cfg.Journal, k.first.Open // the first load is no repair
	cfg.Journal = func(u follower.Upcoming) {
		if journal != nil {
			journal(u)
		}
		if u.Reloads && !wasReloading && u.Cursor.SeenEvicting {
			for i := range k.secrets {
				k.stageAllSecrets(i)
			}
		}
		wasReloading = u.Reloads
	}
}

// stageLastGood adds the secrets whose last good value the ops remove or replace. That value was still in use at the
// pass after a missed purge.
func (k *erasingSink) stageLastGood(ops []store.Op) {
	for _, op := range ops {
		if !layout.IsOfLastGood(op) {
			continue
		}
		key := store.NATSKey(op.Key)
		if i := k.secrets.Index(key); i >= 0 && layout.EndsLastGood(k.store, op) {
			k.stageSecret(i, erase.Row(key))
		}
	}
}

// stage adds a table's keys to the queue. firstTo is the result of erase.FirstList.Next.
func (k *erasingSink) stage(t *table, b *follower.Batch, firstTo uint64) {
	if b.Retried() { // its values were staged when they arrived
		return
	}
	mayHaveMissed := b.Injected() || erase.MayHaveMissed(b.Arrival) || k.scoped && k.kinds[t.position].Redacted
	for u := range t.updates(b) {
		first := firstTo != 0 && u.Version.Seq() <= firstTo
		c, erases := erase.Decide(k.kinds[t.position], u.Op, u.Reason, mayHaveMissed && !first)
		if !erases {
			continue
		}
		k.queue.Stage(c, erase.Row(u.Key))
		k.queue.Stage(c, k.indexes[t.position]) // earlier values may be anywhere in them, also in a removed index
	}
}

// keepErasing erases purged values until Close, even if the fold stops.
func (f *Fold) keepErasing() {
	worker := erase.Worker{Store: f.store, Queue: capability.Of(f.store).Erasures, Leftovers: f.removeLeftovers}
	worker.AddTo(core.Tasks(f))
}

// eraseDuringWatch is keepErasing for WatchApplied. s may be nil.
func eraseDuringWatch(s store.Store, log *slog.Logger) (stop func()) {
	g := &task.Group{Failures: failure.Board{Log: log, Hint: func(_ string, err error) string { return eraseHint(err) }}}
	erase.Worker{Store: s, Queue: capability.Of(s).Erasures}.AddTo(g)
	return g.Stop
}

func eraseHint(err error) string {
	switch {
	case errors.Is(err, store.ErrBusy):
		return "close each Snapshot and end each listing soon, or restart the process; the node keeps trying"
	case errors.Is(err, store.ErrDiskFull):
		return "free disk space; the node keeps trying"
	}
	return cmp.Or(Hint(err), "check the node's disk; the node keeps trying")
}

// removeLeftovers removes the exports and downloads of dead processes. For a secret it also removes the damaged store, in which
// nothing can be erased, once its rows have been loaded again.
func (f *Fold) removeLeftovers(c erase.Class) (err error) {
	path := f.store.Info().Path
	if !isDir(path) {
		return nil
	}
	for _, dir := range []string{path, filepath.Join(path, layout.ArtifactsFolder)} {
		if isDir(dir) {
			err = errors.Join(err, artifact.CleanStages(dir))
		}
	}
	err = errors.Join(err, os.RemoveAll(filepath.Join(path, layout.ArtifactsFolder, layout.DownloadFolder)))
	aside := filepath.Join(path, layout.AsideFolder)
	if c != erase.Urgent || !isDir(aside) {
		return err
	}
	if loading, failed := layout.Loading(f.store); loading || failed != nil {
		return cmp.Or(err, failed, erase.ErrLater)
	}
	if err := os.RemoveAll(aside); err != nil {
		return fmt.Errorf("remove the damaged store: %w", err)
	}
	f.sink.log.Info("fold: removed the damaged store, which may have held a purged secret", "dir", aside)
	return err
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}
