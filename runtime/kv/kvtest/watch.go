package kvtest

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Info returns the log's identity and bounds.
func (l *Log) Info(ctx context.Context) (kv.LogInfo, error) {
	e, err := l.enter(ctx, PointInfo, "read log info")
	if err != nil {
		return kv.LogInfo{}, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expire()
	if e.stale && l.lastInfo.Bucket != "" {
		return l.lastInfo, nil
	}
	l.lastInfo = l.info()
	return l.lastInfo, nil
}

// Open checks the log's identity and retention window, and starts a watch.
func (l *Log) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	e, err := l.enter(ctx, PointOpen, "open watch")
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expire()
	info := l.info()
	if !e.unchecked {
		if info.Identity, err = l.checkResume(req, info); err != nil {
			return nil, err
		}
	}
	w := &watch{log: l, scope: req.Scope, onGap: req.OnGap, info: info}
	if req.After.IsNone() {
		w.list = l.currentRevisions(req.Scope)
		w.next = l.last() + 1
	} else {
		w.next = max(req.After.Revision()+1, l.first)
		w.covered = w.next - 1
		if req.OnGap != kv.GapIgnored {
			w.reported = w.covered
		}
	}
	l.watches = append(l.watches, w)
	w.fetch(l.opts.Prefetch)
	return w, nil
}

// checkResume does the checks that every adapter must do on Open, because JetStream does not.
func (l *Log) checkResume(req kv.OpenRequest, info kv.LogInfo) (protocol.LogAnswer, error) {
	cursor := req.After.Revision()
	if _, ok := req.After.Version.Uint64(); !ok && !req.After.IsNone() {
		return 0, &kv.UnsupportedError{Op: "open watch", Setting: "cursor", Detail: fmt.Sprintf("%v is not a stream revision", req.After)}
	}
	seen := protocol.LogSeen{NotedCreated: req.Known.CreatedUnixNano, Created: l.created, Cursor: cursor, Last: info.Last}
	for _, s := range req.Known.Samples {
		if s.Revision == cursor {
			seen.AtCursor = l.find(s)
		} else {
			seen.Samples = append(seen.Samples, l.find(s))
		}
	}
	answer := protocol.LogIsSame(seen)
	switch answer {
	case protocol.LogReplaced, protocol.LogRewound:
		changed := &kv.LogChangedError{Bucket: l.opts.Bucket, Replaced: answer == protocol.LogReplaced, Cursor: req.After, Last: info.Last, Created: info.Created}
		if n := req.Known.CreatedUnixNano; n != 0 {
			changed.NotedCreated = time.Unix(0, n)
		}
		return answer, changed
	}
	if req.After.IsNone() || req.OnGap == kv.GapIgnored && info.Retention.EvictsCurrentValues {
		return answer, nil
	}
	if _, ok := protocol.ResumeStart(cursor); !ok || !protocol.ReopenIsWhole(protocol.Reopen{
		Cursor: cursor, First: info.First, Evicts: info.Retention.EvictsCurrentValues, Lost: req.Lost.Nanoseconds(),
	}) {
		return answer, &kv.ExpiredError{Bucket: l.opts.Bucket, Cursor: req.After, First: info.First}
	}
	return answer, l.agedOutAfter(req.After)
}

// agedOutAfter returns an *kv.ExpiredError if something after the cursor may have aged out behind a fence record.
func (l *Log) agedOutAfter(c kv.Cursor) error {
	if l.limits.MaxAge == 0 || !l.limits.AllowTTL {
		return nil
	}
	p := protocol.Pinned{Cursor: c.Revision(), First: l.first, Last: l.last(), MaxAge: l.limits.MaxAge.Nanoseconds(), Now: l.info().ServerTime.UnixNano()}
	if p.Cursor < p.Last {
		p.WrittenAt = l.msgs[p.Cursor].update.UnixNano
	}
	gap := protocol.PinnedGap(p, func(rev uint64) protocol.Lifetime {
		switch {
		case rev == 0 || rev > l.last() || l.msgs[rev-1].fate != alive:
			return protocol.LifetimeOver
		case l.msgs[rev-1].forever:
			return protocol.LifetimeForever
		}
		return protocol.LifetimeLimited
	})
	if gap == 0 {
		return nil
	}
	return &kv.ExpiredError{Bucket: l.opts.Bucket, Cursor: c, First: gap + 1}
}

func (l *Log) find(s kv.Sample) protocol.SampleFound {
	if s.Revision == 0 || s.Revision > l.last() {
		return protocol.SampleAbsent
	}
	// The last message's time is available even if the message was removed.
	if l.msgs[s.Revision-1].fate != alive && (s.Revision != l.last() || l.msgs[s.Revision-1].update.UnixNano != s.UnixNano) {
		return protocol.SampleAbsent
	}
	if l.msgs[s.Revision-1].update.UnixNano != s.UnixNano {
		return protocol.SampleDiffers
	}
	return protocol.SampleMatches
}

// currentRevisions returns the sorted last revisions of the keys in scope, including tombstones.
func (l *Log) currentRevisions(scope kv.Scope) []uint64 {
	var out []uint64
	for key, revs := range l.byKey {
		if scope.Contains(key) {
			out = append(out, revs[len(revs)-1])
		}
	}
	slices.Sort(out)
	return out
}

// prefetch fills each watch's buffer, as its open pull requests would.
func (l *Log) prefetch() {
	if l.opts.Prefetch == 0 {
		return
	}
	for _, w := range slices.Clone(l.watches) {
		w.fetch(l.opts.Prefetch - len(w.buf))
	}
}

// watch implements kv.Watch. Its fields are guarded by the log's lock.
type watch struct {
	log   *Log
	scope kv.Scope
	onGap kv.OnGap
	info  kv.LogInfo

	list     []uint64 // what is left of the re-list, in revision order
	next     uint64   // the next revision of the live tail
	covered  uint64   // every update up to here is in buf or was returned
	buf      []*message
	reported uint64    // the last Frontier returned
	began    bool      // Next has returned a delivery
	prev     kv.Update // the last update returned
	lost     error     // ends the watch immediately
	skipped  bool      // under GapReported, until a delivery has passed the gap
	overrun  error     // ends the watch once buf is drained
}

func (w *watch) Info() kv.LogInfo { return w.info }

// fetch buffers up to n messages in scope. It first checks for evicted messages, which cause an expiry instead of being
// skipped.
func (w *watch) fetch(n int) {
	if w.lost != nil || w.overrun != nil || n <= 0 {
		return
	}
	l := w.log
	gap := l.agedOutAfter(kv.CursorAt(w.next - 1))
	if w.next <= l.last() && protocol.LiveGapIsExpiry(l.limits.evictsCurrentValues(), w.next-1, l.first) {
		gap = &kv.ExpiredError{Bucket: l.opts.Bucket, Cursor: kv.CursorAt(w.covered), First: l.first}
	}
	if gap != nil && w.onGap == kv.GapExpires {
		w.overrun = gap
		return
	}
	w.skipped = w.skipped || gap != nil && w.onGap == kv.GapReported
	for ; n > 0 && len(w.list) > 0; w.list = w.list[1:] {
		w.covered = w.list[0]
		if m := l.msgs[w.covered-1]; m.fate == alive {
			w.buf = append(w.buf, m)
			n--
		}
	}
	if len(w.list) > 0 {
		return
	}
	for ; n > 0 && w.next <= l.last(); w.next++ {
		if m := l.msgs[w.next-1]; m.fate == alive && w.scope.Contains(m.update.Key) {
			w.buf = append(w.buf, m)
			n--
		}
	}
	w.covered = w.next - 1
}

// Next implements kv.Watch. It blocks only if there is neither an update nor a new frontier.
func (w *watch) Next(ctx context.Context, into kv.Delivery, limit, maxBytes int) (kv.Delivery, error) {
	e, err := w.log.enter(ctx, PointNext, "watch")
	if err != nil {
		return into, w.end(err)
	}
	limit = max(limit, 1)
	if e.limit > 0 {
		limit = min(limit, e.limit)
	}
	for {
		d, wait, err := w.take(into, limit, maxBytes)
		if err != nil {
			return into, w.end(err)
		}
		if wait == nil {
			return w.applyFaults(ctx, len(into.Updates), d)
		}
		if err := wait.until(ctx); err != nil {
			return into, w.end(fmt.Errorf("watch: %w", err))
		}
	}
}

// pause holds the events that an idle Next waits for.
type pause struct {
	changed <-chan struct{}
	expiry  time.Duration // 0 is none
}

func (p *pause) until(ctx context.Context) error {
	var due <-chan time.Time
	if p.expiry > 0 {
		t := time.NewTimer(p.expiry)
		defer t.Stop()
		due = t.C
	}
	select {
	case <-p.changed:
	case <-due:
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

func (w *watch) take(d kv.Delivery, limit, maxBytes int) (kv.Delivery, *pause, error) {
	l := w.log
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expire()
	w.fetch(limit - len(w.buf))
	if w.lost != nil {
		return d, nil, w.lost
	}
	n, size := 0, 0
	for ; n < min(limit, len(w.buf)); n++ {
		u := &w.buf[n].update
		if size += u.Size(); n > 0 && size > maxBytes {
			break
		}
		d.Updates = append(d.Updates, *u)
	}
	frontier := w.covered
	if n < len(w.buf) {
		frontier = w.buf[n-1].rev
	}
	w.buf = slices.Delete(w.buf, 0, n)
	if news := frontier != w.reported || !w.began && w.overrun == nil; n == 0 && (frontier == 0 || !news) {
		if w.overrun != nil {
			return d, nil, w.overrun
		}
		return d, w.pause(), nil
	}
	w.began, w.reported = true, frontier
	d.Frontier, d.Skipped = frontier, w.skipped
	w.skipped = w.skipped && len(w.buf)+len(w.list) > 0
	d.Pending = uint64(len(w.buf)+len(w.list)) + l.last() + 1 - min(w.next, l.last()+1)
	return d, nil, nil
}

func (w *watch) pause() *pause {
	p := &pause{changed: w.log.changed}
	if at := w.log.soonest; at != math.MaxInt64 && w.log.opts.Now == nil {
		p.expiry = max(time.Until(time.Unix(0, at)), 1)
	}
	return p
}

// applyFaults applies delivery faults to d.Updates[had:], the updates of this call.
func (w *watch) applyFaults(ctx context.Context, had int, d kv.Delivery) (kv.Delivery, error) {
	if len(d.Updates) == had {
		return d, nil
	}
	e, err := w.log.enter(ctx, PointDelivery, "watch")
	if err != nil {
		return d, w.end(err)
	}
	fresh := d.Updates[had:]
	prev := w.prev
	w.prev = fresh[len(fresh)-1]
	switch e.shape {
	case ShapeDuplicate:
		if prev.Key == "" {
			prev = fresh[0]
		}
		d.Updates = slices.Insert(d.Updates, had, prev)
	case ShapeUnknownVersion:
		last := &fresh[len(fresh)-1]
		d.Frontier = last.Version.Seq() - 1
		last.Version = kv.Version{}
	case ShapeGap:
		d.Updates = slices.Delete(d.Updates, had, had+1)
	}
	return d, nil
}

// Close ends the watch; a blocked Next returns with an error.
func (w *watch) Close(context.Context) error {
	w.end(fmt.Errorf("bucket %q: watch closed: %w", w.log.opts.Bucket, kv.ErrWatchLost))
	return nil
}

// end ends the watch with err unless it has already ended, and returns the first error.
func (w *watch) end(err error) error {
	w.log.mu.Lock()
	defer w.log.mu.Unlock()
	return w.endLocked(err)
}

func (w *watch) endLocked(err error) error {
	if w.lost == nil {
		w.lost = err
		w.buf, w.list = nil, nil
		w.log.watches = slices.DeleteFunc(w.log.watches, func(o *watch) bool { return o == w })
		w.log.wake()
	}
	return w.lost
}
