package follower

import (
	"context"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// This file keeps a watch's watermark for the next process. Take a bucket with a max age of a day:
//
//	revision 7   a = 1    ◄ the cursor; two days then pass without a write, and the node restarts
//	revision 8   b = 1    overwritten during the restart
//	revision 9   b = 2
//
// The cursor has only the time of revision 7, by which revision 8 could have aged out. The watermark shows that it was
// written after the last process had ended.
//
// A fold with a scope needs a watermark on any log. Its next watch searches for a rewind among the messages that were
// written after that time, so a recent one keeps the server from reading those of other scopes.

const (
	// watermarksPerMaxAge is how often an idle fold saves its watermark within one max age, or in 15 minutes.
	watermarksPerMaxAge = 8
	// lastWatermarkWait bounds the request with which a fold renews its watermark as it closes.
	lastWatermarkWait = 250 * time.Millisecond

	// A fold with a scope saves its watermark as it closes. In case it is killed, it also does once it has passed
	// scopedSaveRevisions, or any revision after scopedSaveAge.
	scopedSaveRevisions = 1000
	scopedSaveAge       = 5 * time.Minute
)

// scopedWatermark is the latest watermark of a fold with a scope. It is safe for concurrent use.
type scopedWatermark struct {
	mu            sync.Mutex
	created       int64 // the log's creation time
	latest, saved kv.Watermark
}

// note records a watermark of the log that was created at a time, and reports whether it should be saved now.
func (m *scopedWatermark) note(created int64, w kv.Watermark) (isDue bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if created != m.created || w.Revision < m.saved.Revision { // the fold has switched to another log
		m.saved = kv.Watermark{}
	}
	m.created = created
	m.latest = w

	passed := w.Revision - m.saved.Revision
	age := time.Duration(w.UnixNano - m.saved.UnixNano)
	return passed >= scopedSaveRevisions || (passed > 0 && age >= scopedSaveAge)
}

// save writes the latest watermark beside the store, unless it is there already.
func (m *scopedWatermark) save(s store.Store) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.latest != m.saved {
		m.saved = m.latest
		layout.SaveWatermark(s, m.created, m.latest)
	}
}

// followsBounded reports whether the log is bounded, and a table keeps the rows that it evicts.
func (f *Follower) followsBounded(r *reading) bool {
	return f.cfg.Store != nil && !f.cfg.Tables.Mirror && r.policy().Bounded()
}

// saveWatermark saves the watermark of a delivery that does not end with an update, if the last one is old.
func (f *Follower) saveWatermark(ow *openWatch) {
	created := ow.reading.info.Created.UnixNano()
	isScoped := f.cfg.Store != nil && !f.cfg.Scope.IsAll()
	if isScoped && ow.watermark.UnixNano != 0 && f.scoped.note(created, ow.watermark) {
		f.scoped.save(f.cfg.Store)
	}

	maxAge := min(f.log.risk.MaxAge(), protocol.ReopenGrace) // see eviction.Gap.MayBeCompacted
	age := time.Duration(ow.watermark.UnixNano - ow.savedAt)
	isDue := age >= maxAge/watermarksPerMaxAge
	if isDue && f.followsBounded(ow.reading) {
		ow.savedAt = ow.watermark.UnixNano
		layout.SaveWatermark(f.cfg.Store, created, ow.watermark)
	}
}

// saveLastWatermark saves a fresh watermark as the fold closes, if a TTL can end before an idle watch renews its own.
func (f *Follower) saveLastWatermark() {
	latest := f.log.latest.Load()
	shortLived := f.log.risk.Floor().Life < time.Minute && latest.policy().ByTTL()
	if !shortLived || !f.followsBounded(latest) || latest.info.Mirror || f.draft.WatchErr != nil {
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), lastWatermarkWait)
	defer cancel()
	info, err := f.cfg.Watcher.Info(ctx)
	if err == nil && info.Last == f.draft.Cursor.Revision() && !info.ServerTime.IsZero() {
		mark := kv.Watermark{Revision: info.Last, UnixNano: info.ServerTime.UnixNano()}
		layout.SaveWatermark(f.cfg.Store, info.Created.UnixNano(), mark)
	}
}

// gapTimes returns a server time before which nothing was written that the watch has just skipped, and the server's
// present time. Each is 0 if unknown. before is ow.gaps as it was before that delivery.
func (ow *openWatch) gapTimes(before *gapDetector) (writtenAt, now int64) {
	writtenAt = before.lastNano
	if ow.watermark.Revision < before.next { // it can be ahead of updates that were held back
		writtenAt = max(writtenAt, ow.watermark.UnixNano)
	}

	if opened := ow.reading; !opened.info.ServerTime.IsZero() {
		now = opened.info.ServerTime.Add(time.Since(opened.at)).UnixNano()
	}
	return writtenAt, now
}
