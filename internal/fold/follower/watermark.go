package follower

import (
	"context"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// This file keeps a watch's watermark for the next process. Take a bucket with a max age of a day:
//
//	revision 7   a = 1    ◄ the cursor; two days then pass without a write, and the node restarts
//	revision 8   b = 1    overwritten during the restart
//	revision 9   b = 2
//
// The cursor has only the time of revision 7, by which revision 8 could have aged out. The watermark shows that it was
// written after the last process had ended.

const (
	// watermarksPerMaxAge is how often an idle fold saves its watermark within one max age, or in 15 minutes.
	watermarksPerMaxAge = 8
	// lastWatermarkWait bounds the request with which a fold renews its watermark as it closes.
	lastWatermarkWait = 250 * time.Millisecond
)

// followsBounded reports whether the log is bounded, and a table keeps the rows that it evicts.
func (f *Follower) followsBounded(r *reading) bool {
	return f.cfg.Store != nil && !f.cfg.Tables.Mirror && r.policy().Bounded()
}

// saveWatermark saves the watermark of a delivery without updates, if the last one is old.
func (f *Follower) saveWatermark(ow *openWatch) {
	maxAge := min(f.log.risk.MaxAge(), protocol.ReopenGrace) // see eviction.Gap.MayBeCompacted
	age := time.Duration(ow.watermark.UnixNano - ow.savedAt)
	isDue := age >= maxAge/watermarksPerMaxAge
	if isDue && f.followsBounded(ow.reading) {
		ow.savedAt = ow.watermark.UnixNano
		layout.SaveWatermark(f.cfg.Store, ow.reading.info.Created.UnixNano(), ow.watermark)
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
