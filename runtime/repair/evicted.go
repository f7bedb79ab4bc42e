package repair

import (
	"context"
	"math"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// This file protects evicted rows after the limit that evicted them has been removed:
//
//	revision 1   a = 1   evicted by a max age, and kept by the fold
//	revision 2   b = 1   written after the max age was removed
//
// A node that starts now takes the bucket for complete, so its artifact has only b, and no pending audit. If the fold
// trusted that artifact, it would delete row a. The sign is that the exporter has never seen an eviction.

// evictedBeforeExporter reports whether the row at a revision may have been evicted before an artifact's exporter first
// read the log. While the log still evicts, such an exporter has a pending audit, which says the same.
func evictedBeforeExporter(row uint64, fold, artifact kv.Cursor, log kv.Retention) bool {
	evictionEnded := eviction.Of(log).Remembering(fold).Ended()
	return evictionEnded && !artifact.SeenEvicting && row < log.First
}

// findOldestRow sets x.oldestRow to the lowest revision in an artifact that may lack evicted rows. A limit evicts the
// oldest values first, so the exporter was in time for all later ones.
func (x *restoreRun) findOldestRow(ctx context.Context, m Manifest, remote store.Getter) error {
	x.oldestRow = math.MaxUint64
	if !evictedBeforeExporter(0, x.began, m.Cursor, x.info.Retention) {
		return nil
	}

	return store.EachRow(ctx, remote, x.p.scope, func(_ string, r store.Record) (bool, error) {
		if revision := r.Version.Seq(); revision != 0 {
			x.oldestRow = min(x.oldestRow, revision)
		}
		return true, nil
	})
}

// keepsDespite reports whether the fold must keep its row at key, although the artifact m lacks it.
func (x *restoreRun) keepsDespite(m Manifest, key string, row uint64) bool {
	if row >= x.oldestRow || !evictedBeforeExporter(row, x.began, m.Cursor, x.info.Retention) {
		return false
	}

	tables := x.q.Tables
	ofSession := tables.OfSession != nil && tables.OfSession(key)
	return tables.KindOf(key) == protocol.RowKept && !ofSession
}

const whyLacksEvicted = "lacks rows that this node still serves; its exporter may have started after the bucket had " +
	"stopped evicting"
