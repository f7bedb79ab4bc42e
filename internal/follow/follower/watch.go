package follower

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/follow/census"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/catchup"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
)

// closeTimeout bounds the deletion of a watch's consumer.
const closeTimeout = 2 * time.Second

// maxHoldsLost is how many watches in a row may end with held updates. After that a backlog is committed in parts, since on a link
// that keeps breaking it would never arrive in one piece.
const maxHoldsLost = 3

// openWatch is one open watch and its receiver.
type openWatch struct {
	// Shared with the loop and the sweeper.
	reading  *reading // of the log when it opened
	after    kv.Cursor
	requests chan machine.Receive // at most one is outstanding
	ctx      context.Context      // ends when it is closed
	cancel   context.CancelFunc
	skipped  atomic.Uint64 // gaps.skipped, for the sweep
	turn     *catchup.Turn // held until the fold has caught up; may be nil
	whole    *settle.Watch // nil for a stream, which overwrites nothing

	// Owned by the receiver.
	w         kv.Watch
	err       error  // why the watch ended; reported at the next request
	reported  uint64 // the highest revision reported to the machine
	settled   uint64 // the settled revision that was reported last
	watermark kv.Watermark
	savedAt   int64 // the time of the watermark that was saved last
	order     orderFilter
	gaps      gapDetector
	arrivals  arrivals
	warned    bool      // about updates out of order
	hurriedAt time.Time // when it last made an audit urgent; see auditsGapSoon
	misses    misses    // of the batch being received
	behind    bool      // it was interrupted, and has not delivered the backlog yet

	hadSeenTTL bool // before it opened

	baseline *census.Baseline // nil unless the watch is delivering a first load
}

// open starts a receiver, which opens a watch and posts the result.
func (f *Follower) open(e machine.OpenWatch) {
	req := kv.OpenRequest{Scope: f.cfg.Scope, After: e.After, Known: f.log.getIdentity(), Stood: f.watermark, OnGap: OnGap(f.cfg.Repair.Mode, f.cfg.Tables), Abandoned: f.abandoned}
	// Lost stays 0 if the log could evict: evicted values are gone even if its settings have changed since.
	if !f.lostAt.IsZero() && !f.log.risk.Possible() {
		req.Lost = max(time.Since(f.lostAt), 1)
	}
	if e.Relist {
		req.After = kv.Cursor{}
	}
	loading := req.After.IsNone() && !f.draft.Hydrated
	listed, adopted, queue, settled := f.repairs.listed, f.repairs.adopted, f.turns, f.draft.Settled
	// The store does not record that its pending audit was urgent.
	var inherited kv.AuditReason
	if e.After.SeenEvicting && f.audits.ended.IsZero() {
		inherited = f.draft.PendingAudit.Why
	}
	// A message is sampled at its commit, but a watch also reopens after those that still wait for one.
	isCommitted := req.After.Revision() == f.draft.Cursor.Revision()
	req.Known.SampledLast = false
	f.wg.Go(func() {
		if f.cfg.Store != nil && !req.Scope.IsAll() && isCommitted {
			req.Known.SampledLast, _ = layout.SampledLast(f.cfg.Store, req.Known) // a commit reports a failing store
		}
		hadSeenTTL := f.HasSeenTTL()
		w, turn, err := f.openInTurn(queue, req, adopted)
		if err != nil {
			f.post(openFailed{err})
			return
		}
		info := w.Info()
		layout.SaveConsumer(f.cfg.Store, info.Consumer)
		f.Receipts.Resume(info.Created.UnixNano(), req.After.Revision())
		ow := &openWatch{
			w: w, reading: &reading{info, time.Now(), req.After.Revision()}, after: e.After, reported: req.After.Revision(),
			settled: settled, requests: make(chan machine.Receive, 1), turn: turn, hadSeenTTL: hadSeenTTL,
			watermark: kv.Watermark{Revision: req.After.Revision(), UnixNano: eviction.WrittenAt(req)},
		}
		if f.cfg.Deriver == nil {
			ow.whole = settle.NewWatch(w, f.cfg.Watcher, req.After, loading, f.cfg.Logger)
			ow.whole.Fit(capability.Of(f.cfg.Store).Budget)
			ow.whole.HoldGaps(&f.consistency.wanted)
			ow.w = ow.whole
			if f.holdsLost.Load() >= maxHoldsLost {
				ow.whole.PassBacklog()
			}
		}
		ow.ctx, ow.cancel = context.WithCancel(f.ctx)
		ow.order.after = req.After.Revision()
		if e.After.IsNone() {
			ow.baseline = f.newBaseline(info)
		}
		ow.gaps, ow.arrivals = newGapDetector(req, info, f.log.markerRules), newArrivals(req, info)
		in := OpenedInput(info, req.After, listed)
		in.Evicted, in.AuditReasons = f.sawEviction(req.Known, info), Doubts(f.cfg.Tables, info, in.AuditReasons)
		keepsNothing := f.expiredAt(info) == layout.ExpiredGone
		mayBeStale := (f.mirrors() && info.Markers.MessageTTL) || f.log.purgeSeen.get() != 0
		urgent := (inherited&kv.AuditMarkers != 0 && mayBeStale) || (inherited != 0 && keepsNothing)
		// A re-list takes gaps for normal, so it misses what is evicted between the repair's listing and its delivery.
		lost := req.OnGap == kv.GapReported && e.Relist && listed != 0 && e.After.SeenEvicting && !keepsNothing
		ev := watchOpened{in: in, watch: ow, misses: misses{urgent: urgent, lost: lost}}
		if e.Relist && listed != 0 && info.Last > listed {
			ev.misses.late = trim.Gap{First: listed + 1, Age: f.late.away()}
		}
		f.noteResume(req, &ev)
		if !f.post(ev) {
			ow.close()
			return
		}
		f.receive(ow.ctx, ow)
	})
}

// OnGap returns what a watch should do about evicted messages that it has not delivered.
func OnGap(mode repair.Mode, tables repair.Tables) kv.OnGap {
	switch {
	case mode == repair.Off || mode == repair.Restore:
	case tables.Mirror: // a sweep removes the rows that they replaced
		return kv.GapIgnored
	case mode == repair.Continue:
		return kv.GapReported
	}
	return kv.GapExpires
}

func endOf(err error) machine.End {
	switch {
	case errors.Is(err, kv.ErrCursorExpired):
		return machine.EndExpired
	case errors.Is(err, kv.ErrLogReplaced), errors.Is(err, kv.ErrLogRewound):
		return machine.EndLogChanged
	}
	return machine.EndTransient
}

// receive answers the machine's requests until the watch ends or is closed.
func (f *Follower) receive(ctx context.Context, ow *openWatch) {
	defer f.endWatch(ow)
	for {
		select {
		case r := <-ow.requests:
			ev := f.next(ctx, ow, r)
			if _, ended := ev.(watchEnded); !f.post(ev) || ended {
				return
			}
		case <-ctx.Done():
			// An outstanding request is still answered.
			select {
			case <-ow.requests:
				f.post(watchEnded{in: machine.WatchEnded{Err: ctx.Err()}, watermark: ow.watermark})
			default:
			}
			return
		}
	}
}

// next answers one request with a batch, or with the end of the watch. If an error follows a delivery, next returns the batch
// and reports the error at the next request.
func (f *Follower) next(ctx context.Context, ow *openWatch, r machine.Receive) event {
	if ow.err != nil {
		return ow.ended()
	}
	if f.pending.Load() == 0 { // the batch may wait for a long time
		f.pool.dropLarge()
	}
	batch := f.pool.get()
	var s machine.Batch
	ready := ow.settledMore() // as when the watch has opened at the head
	if ready {
		f.parse(batch, 0)
	}
	for !ready {
		d, err := ow.w.Next(ctx, kv.Delivery{Updates: batch.Updates}, r.Max-s.Updates, r.MaxBytes-s.Bytes)
		ow.err = err
		if err != nil {
			break
		}
		f.addDelivery(ow, batch, &s, &d)
		news := s.Updates > 0 || s.Frontier > ow.reported || s.AuditReasons&kv.AuditIdentity != 0 || ow.settledMore()
		gathering := r.Gather && d.Pending > 0 && s.Updates < r.Max && s.Bytes < r.MaxBytes
		ready = news && !gathering
	}
	if ow.err != nil && s.Updates == 0 && s.Frontier == 0 && s.AuditReasons == 0 {
		if ow.whole != nil && ow.whole.Received() > ow.reported {
			f.holdsLost.Add(1)
		}
		return ow.ended()
	}
	if ow.settledMore() {
		f.holdsLost.Store(0)
	}
	ow.reported = max(ow.reported, s.High.Seq(), s.Frontier)
	if ow.whole != nil {
		ow.settled = max(ow.settled, ow.whole.Settled())
	}
	batch.settled = ow.settled
	ev := batchReceived{in: machine.Received{Batch: s}, batch: batch, misses: ow.misses}
	ow.misses = misses{}
	return ev
}

// settledMore reports whether the settled revision has risen since it was reported.
func (ow *openWatch) settledMore() bool { return ow.whole != nil && ow.whole.Settled() > ow.settled }

func (ow *openWatch) ended() event {
	return watchEnded{in: machine.WatchEnded{End: endOf(ow.err), Err: ow.err}, watermark: ow.watermark}
}

// addDelivery checks and parses the updates that d has appended to those of batch, and adds them to the summary s.
func (f *Follower) addDelivery(ow *openWatch, batch *Batch, s *machine.Batch, d *kv.Delivery) {
	from, bytes := s.Updates, s.Bytes
	batch.Updates = d.Updates
	f.endBuriedRows(batch.Updates[from:])
	s.AuditReasons |= f.dropOld(ow, batch, from)
	skipped := ow.gaps.skipped
	s.AuditReasons |= f.observeGaps(ow, batch.Updates[from:], d)
	if d.Stood != (kv.Watermark{}) {
		ow.watermark = d.Stood
	}
	if n := len(d.Updates); n == from || d.Frontier > d.Updates[n-1].Version.Seq() {
		f.saveWatermark(ow)
	}
	ow.arrivals.observe(batch, from, d, ow.gaps.skipped != skipped)
	f.summarize(ow, batch, s, from)
	f.noteLoaded(ow, batch.Updates[from:], d.Frontier)
	f.Receipts.Add(batch.Updates[from:])
	f.cfg.Parting.Received(batch.Updates[from:])
	ow.turn.Received(len(batch.Updates)-from, s.Bytes-bytes)
	batch.filter(from, func(u *kv.Update) bool { return !kv.Reserved(u.Key) })
	s.Updates, s.Frontier, s.Evicted = len(batch.Updates), max(s.Frontier, d.Frontier), s.Evicted || d.Skipped
	s.Evicted = s.Evicted || d.SuspectUpTo != 0 // a mirror may still list the deleted row
	if d.Stood.Revision <= s.Frontier {
		s.FrontierMillis = max(s.FrontierMillis, uint64(max(d.Stood.UnixNano, 0))/1e6)
	}
	f.parse(batch, from)
	f.pending.Store(d.Pending)
}

// summarize adds the revisions, sizes and evictions of batch.Updates[from:] to s. A reserved key only advances the cursor.
func (f *Follower) summarize(ow *openWatch, batch *Batch, s *machine.Batch, from int) {
	for i := from; i < len(batch.Updates); i++ {
		u := &batch.Updates[i]
		rev := u.Version.Seq()
		if rev > s.High.Seq() {
			s.High, s.HighMillis = u.Version, uint64(max(u.UnixNano, 0))/1e6
		}
		if kv.Reserved(u.Key) {
			s.Frontier = max(s.Frontier, rev)
			if rev > 0 && u.UnixNano > 0 {
				batch.reserved = kv.Sample{Revision: rev, UnixNano: u.UnixNano}
			}
			continue
		}
		s.Bytes += u.Size()
		s.Evicted = s.Evicted || u.Op == kv.OpAgedOut || (u.TTL > 0 && f.noteFirstTTL(ow))
	}
}

// observeGaps returns the reasons for an audit that a delivery gives, and notes whether that is urgent.
func (f *Follower) observeGaps(ow *openWatch, updates []kv.Update, d *kv.Delivery) kv.AuditReason {
	before := ow.gaps
	why := Doubts(f.cfg.Tables, f.log.latest.Load().info, ow.gaps.observe(updates, d))
	ow.behind = ow.behind || d.Behind
	f.observeLateGap(ow, &before, updates)
	ow.skipped.Store(ow.gaps.skipped)
	// While the fold was away, a row may have been replaced or deleted by a message whose own TTL has ended since.
	away := ow.behind || ow.reported < ow.reading.info.Last
	ow.behind = away && d.Pending > 0
	if d.SuspectUpTo != 0 && f.followsBounded(ow.reading) {
		why |= kv.AuditMarkers
		f.assumeNoPurge(d.SuspectUpTo, &ow.misses)
	}
	if why == 0 && !d.Skipped {
		return 0
	}
	writtenAt, now := ow.gapTimes(&before)
	mayHaveExpired := ow.reading.policy().ByTTL() && !f.log.risk.Gap(0, writtenAt).Young(now)
	skip := settle.Skip{
		Why: why, Evicted: d.Skipped, ByTTL: away && f.log.markerRules().MessageTTL, Mirrors: f.mirrors(),
		Continues: mayHaveExpired && OnGap(f.cfg.Repair.Mode, f.cfg.Tables) == kv.GapReported,
		Routine:   f.auditsGapSoon(ow) && time.Since(ow.hurriedAt) >= hurryEvery,
	}
	if f.keepsNothing() && (!d.Skipped || f.stillKeepsNothing(ow.ctx)) {
		// What the watch has skipped was overwritten, or has expired. An audit finds the rows that have ended with it.
		skip.Mirrors, skip.Continues, skip.Evicted = skip.Mirrors || mayHaveExpired, false, false
		if d.Skipped {
			skip.Why |= kv.AuditMarkers
		}
	}
	doubt := skip.Doubt()
	if skip.ByTTL && !doubt.Lost && doubt.Why&kv.AuditMarkers != 0 {
		f.noteUncheckedGap(ow, writtenAt, now)
	}
	mayBeCompacted := eviction.Gap{WrittenAt: writtenAt}.MayBeCompacted(now)
	if doubt.Why&kv.AuditMarkers != 0 && mayBeCompacted && f.followsBounded(ow.reading) {
		f.raisePurgeSeen(ow.gaps.next-1, &ow.misses) // no listing can rule it out
	}
	if doubt.Urgent && skip.Routine && !skip.MayHideExpiry() {
		ow.hurriedAt = time.Now()
		if f.log.latest.Load().info.Reserved == 0 {
			f.audits.notBefore.Store(ow.hurriedAt.Add(afterAbsence).UnixNano())
		}
	}
	ow.misses.urgent, ow.misses.lost = ow.misses.urgent || doubt.Urgent, ow.misses.lost || doubt.Lost
	return doubt.Why
}

// stillKeepsNothing is keepsNothing for a new reading. A watch may have met a limit that the latest one does not show.
func (f *Follower) stillKeepsNothing(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	_, err := f.readLog(ctx)
	return err == nil && f.keepsNothing()
}

// afterAbsence delays the audit that an absence calls for, so that a short job does not audit at each run.
const afterAbsence = 10 * time.Second

// hurryEvery keeps a watch that is always behind from auditing all the time.
const hurryEvery = time.Minute

// auditsGapSoon reports whether an audit can clear the doubt of a gap, and should not wait for its interval. In what
// the fold has missed while it was away, a compaction may have removed a delete marker. And the library's own messages
// leave gaps even in a bucket whose rows never change, so a node should not show that doubt for long.
func (f *Follower) auditsGapSoon(ow *openWatch) bool {
	wasAway := ow.reported < ow.reading.info.Last
	return (wasAway || f.log.latest.Load().info.Reserved > 0) && (!f.log.risk.Possible() || f.keepsNothing())
}

// noteFirstTTL is called for a message with a TTL. If the log counted as having none when the watch opened, it reports
// whether that reading may have overlooked an expiry.
func (f *Follower) noteFirstTTL(ow *openWatch) bool {
	if ow.reading.policy().ByTTL() {
		return false
	}
	f.log.risk.NoteTTL()
	opened := ow.reading.info
	hadEveryMessage := opened.Markers.MessageTTL && opened.Retention.Complete
	return !hadEveryMessage
}

func (f *Follower) parse(b *Batch, from int) {
	f.cfg.Watchdog.Parser.Start(CallParse)
	defer f.cfg.Watchdog.Parser.Stop()
	f.cfg.Handler.Parse(b, from)
}

// dropOld applies the watch's orderFilter, and returns a reason for an audit if that may have lost an update.
func (f *Follower) dropOld(ow *openWatch, b *Batch, from int) kv.AuditReason {
	late := ow.order.apply(b, from)
	if late == 0 {
		return 0
	}
	ow.baseline = nil
	f.baselines.drop()
	if !ow.warned {
		ow.warned = true
		f.cfg.Logger.Warn("fold: dropped an update that arrived out of order; an audit is pending", "revision", late, "newest", ow.order.newest)
	}
	return kv.AuditIdentity
}

func (f *Follower) closeWatch() {
	if f.watch == nil {
		return
	}
	f.watch.cancel()
	f.watch = nil
}

// endWatch closes a watch. After Shutdown it does so in the background, if Config.ClosesLate allows that.
func (f *Follower) endWatch(ow *openWatch) {
	select {
	case <-f.quit:
		closed := make(chan struct{})
		if f.cfg.ClosesLate && f.lastWatch.CompareAndSwap(nil, &closed) {
			go func() {
				defer close(closed)
				ow.close()
			}()
			return
		}
	default:
	}
	ow.close()
}

// AwaitLastWatch waits until the watch that Config.ClosesLate has left is closed, for at most limit. Call it after Run.
func (f *Follower) AwaitLastWatch(limit time.Duration) {
	if closed := f.lastWatch.Load(); closed != nil {
		endsWithin(*closed, min(limit, closeTimeout+time.Second))
	}
}

func (ow *openWatch) close() {
	ow.cancel()
	ow.turn.End()
	CloseWatch(context.Background(), ow.w)
}

// CloseWatch closes w within closeTimeout, even if ctx has ended.
func CloseWatch(ctx context.Context, w kv.Watch) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	_ = w.Close(ctx) // the server deletes an idle consumer by itself
}
