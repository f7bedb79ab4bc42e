package follower

import (
	"os"
	"strings"
	"sync"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// This file tracks why a pending audit is more than a precaution. Take a bucket with a size limit:
//
//	revision 7        a = 1       ◄ the cursor of a stopped node
//	revision 8        delete a    evicted by the flood
//	revision 9..999   a flood     an operator purges it
//	revision 1000     b = 1
//
// The node finds a nearly empty bucket, just as it would if key b had been written 993 times. If it took that for a
// loss, one busy key would make it refuse writes after each restart. So it goes on, and reports its pending audit.
//
// No listing can clear that audit, since the bucket has evicted values. The rows of a peer that saw the gap can.

// purgeSeen holds layout.Facts.PurgeSeen. It is safe for concurrent use.
type purgeSeen struct {
	mu   sync.Mutex
	upTo uint64
}

func (p *purgeSeen) get() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.upTo
}

// raise adds the revisions up to one, and reports whether there were none before.
func (p *purgeSeen) raise(revision uint64) (first bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	first = p.upTo == 0
	p.upTo = max(p.upTo, revision)
	return first
}

// clear removes the revisions, unless some are after this one.
func (p *purgeSeen) clear(revision uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.upTo <= revision {
		p.upTo = 0
	}
}

// audited removes the revisions once no audit is pending at a cursor. A later gap has yet to be committed, and stays.
func (p *purgeSeen) audited(cursor uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.upTo <= cursor || p.upTo == layout.AnyRevision {
		p.upTo = 0
	}
}

// noteResume reports a watch that has resumed on the assumption that the log was not purged.
func (f *Follower) noteResume(req kv.OpenRequest, ev *watchOpened) {
	opened := ev.watch.reading
	if req.After.IsNone() || !f.followsBounded(opened) {
		return
	}

	if eviction.JudgeResume(req, opened.info) == eviction.UnlessPurged {
		ev.in.AuditReasons |= kv.AuditMarkers
		f.assumeNoPurge(opened.info.First-1, &ev.misses)
	}
}

// assumeNoPurge records the verdict eviction.UnlessPurged on a gap that ends at a revision.
func (f *Follower) assumeNoPurge(revision uint64, m *misses) {
	if f.raisePurgeSeen(revision, m) {
		f.cfg.Logger.Warn("fold: if the bucket filled up and was purged while this node was behind, "+
			"the node may have missed a write or a delete", "revision", revision,
			"hint", "usually a busy key was only overwritten; with a lower maximum value size, a node can tell")
	}
}

// raisePurgeSeen is purgeSeen.raise. The first revision makes the audit urgent.
func (f *Follower) raisePurgeSeen(revision uint64, m *misses) (first bool) {
	first = f.log.purgeSeen.raise(revision)
	m.urgent = m.urgent || first
	return first
}

// clearWithoutOldRows ends the report of a gap once the fold has no row from before its end, as in a table whose rows
// are all rewritten. No delete in the gap can matter then. A row that was created in it may still be missing, but the
// fold may have no peer, and would then report the gap for good. It also ends the report when an operator confirms
// its rows.
func (d *purgeDetector) clearWithoutOldRows() error {
	f := d.f
	upTo := f.log.purgeSeen.get()
	if upTo == 0 || upTo == layout.AnyRevision {
		return nil
	}
	if f.gapIsConfirmed(upTo) {
		f.cfg.Logger.Info("fold: an operator has confirmed the rows of this node", "revision", upTo)
		f.log.purgeSeen.clear(upTo)
		f.post(recordsChanged{})
		return nil
	}

	snap, err := f.cfg.Store.Snapshot()
	if err != nil {
		return err
	}
	defer func() { _ = snap.Close() }()

	isOld := func(key string, r store.Record) bool {
		return r.Version.Seq() <= upTo && f.cfg.Tables.KindOf(key) == protocol.RowKept
	}
	if d.oldRow != "" {
		if r, ok, err := store.RowHeader(snap, d.oldRow); err != nil || (ok && isOld(d.oldRow, r)) {
			return err
		}
	}

	d.oldRow = ""
	err = store.EachRow(f.ctx, snap, f.cfg.Scope, func(key string, r store.Record) (bool, error) {
		if d.oldRow == "" && isOld(key, r) {
			d.oldRow = strings.Clone(key)
		}
		return d.oldRow == "", nil
	})
	if err == nil && d.oldRow == "" {
		f.log.purgeSeen.clear(upTo)
		f.post(recordsChanged{})
	}
	return err
}

// gapIsConfirmed reports whether fold confirm asks to end the report of the gap that ends at a revision. A node
// with peers leaves that to Attempt.Confirm, which also ends the rest of its doubt. The command returns when the report
// ends, so the first of the two would otherwise decide how much is confirmed.
func (f *Follower) gapIsConfirmed(upTo uint64) bool {
	if f.storePath == "" || f.cfg.HasPeers {
		return false
	}
	text, _ := os.ReadFile(store.SidePath(f.storePath, layout.ConfirmedGapFile))
	return string(text) == layout.ConfirmedGap(f.log.getIdentity().CreatedUnixNano, upTo)
}

// takePurgeSeen replaces what the fold may have missed up to an artifact's cursor with what its exporter may have.
func (f *Follower) takePurgeSeen(cursor, exporters uint64) {
	f.log.purgeSeen.clear(cursor)
	f.log.purgeSeen.raise(exporters)
}
