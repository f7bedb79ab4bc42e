package projection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Source is a stream as a kv.Watcher.
type Source struct {
	Log
	// Until, if not 0, is the last revision to deliver.
	Until uint64
	// PolledTail, if not nil, holds the stream's tail as of the last time that records were queued in an open watch.
	PolledTail *atomic.Uint64
}

// Info returns the stream's state without its retention. Trimming a record removes no row, so the follower must not take
// it for an eviction and start an audit.
func (s Source) Info(ctx context.Context) (kv.LogInfo, error) {
	info, err := s.Log.Info(ctx)
	info.Retention = kv.Retention{}
	return info, err
}

// Reach implements capability.Reacher.
func (s Source) Reach(ctx context.Context, heard func()) error {
	return capability.Reach(ctx, s.Log, heard)
}

// Head implements kv.Syncer.
func (s Source) Head(ctx context.Context) (_ kv.LogInfo, wrote bool, err error) {
	info, err := s.Info(ctx)
	return info, false, err
}

// openTimeout bounds the wait for a read's first record, which the stream had a moment before.
const openTimeout = 15 * time.Second

// Open starts reading after the cursor. There is no re-list: without a cursor it needs the stream's first record.
func (s Source) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	after, known := req.After.Revision(), req.Known
	if after > 0 && req.Stood.Revision == after { // received, but perhaps not committed and sampled yet
		known.Samples = []kv.Sample{kv.Sample(req.Stood)}
	}
	info, err := resumable(ctx, s, after, known)
	if err != nil {
		return nil, err
	}
	info.Last = cmp.Or(s.Until, info.Last)
	info.Subjects, info.Identity = info.Last, protocol.LogSame // the backlog, and no audits
	ctx, cancel := context.WithCancel(ctx)
	w := &watch{info: info, tail: cmp.Or(s.PolledTail, new(atomic.Uint64)), cancel: cancel, ready: make(chan struct{}, 1), room: make(chan struct{}, 1), done: make(chan struct{})}
	opened := make(chan struct{})
	go func() {
		defer close(w.done)
		var polling sync.WaitGroup
		defer polling.Wait()
		defer cancel()
		if s.PolledTail != nil {
			polling.Go(func() { w.pollTail(ctx, s.Log) })
		}
		w.err = cmp.Or(s.follow(ctx, sampleAt(known, after), opened, func(u kv.Update) {
			if s.Until == 0 || u.Version.Seq() <= s.Until {
				w.push(ctx, &u)
			}
		}), kv.ErrWatchLost)
	}()
	timeout := time.AfterFunc(openTimeout, cancel)
	defer timeout.Stop()
	select {
	case <-opened:
		return w, nil
	case <-w.done:
	}
	select {
	case <-opened: // its records come before its error
		return w, nil
	default:
		return nil, fmt.Errorf("read record %d again: %w", after-1, w.err)
	}
}

// sampleAt returns the sample of a revision. Its time is 0 if there is none.
func sampleAt(known kv.LogIdentity, revision uint64) kv.Sample {
	if n := len(known.Samples); n > 0 && known.Samples[n-1].Revision == revision {
		return known.Samples[n-1]
	}
	return kv.Sample{Revision: revision}
}

// follow reads the records after last. It begins with that record itself, so that one read both finds it unchanged and
// delivers the next, and then closes opened.
func (s Source) follow(ctx context.Context, last kv.Sample, opened chan struct{}, f func(kv.Update)) error {
	if last.UnixNano != 0 {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var lost error
		began := false
		err := s.Read(ctx, last.Revision-1, true, func(u kv.Update) {
			switch {
			case lost != nil:
			case began:
				f(u)
			case u.UnixNano == last.UnixNano:
				began = true
				close(opened)
			default:
				lost = &Lost{fmt.Errorf("record %d is another than the one that was applied", last.Revision-1)}
				cancel()
			}
		})
		if began || lost != nil || !errors.Is(err, kv.ErrCursorExpired) {
			return cmp.Or(lost, err)
		}
	}
	close(opened) // there is no record to compare; resumable has compared the time of a trimmed one
	return s.Read(ctx, last.Revision, true, f)
}

// resumable returns the stream's state, and an error unless rows at this cursor can go on with it.
func resumable(ctx context.Context, log Log, cursor uint64, known kv.LogIdentity) (kv.LogInfo, error) {
	info, err := identify(ctx, log, cursor, known)
	if err == nil && info.Identity.Changed() { // a quorum has answered since, so the second result is current
		info, err = identify(ctx, log, cursor, known)
	}
	switch {
	case err != nil:
	case info.Identity == protocol.LogReplaced:
		err = fmt.Errorf("%w: the stream was deleted and created again", kv.ErrLogReplaced)
	case info.Identity == protocol.LogRewound:
		err = fmt.Errorf("%w: the stream has lost records before number %d", kv.ErrLogRewound, cursor)
	case !protocol.ResumeWindowOK(cursor, info.First):
		err = fmt.Errorf("%w: record %d is needed, and the stream is trimmed to %d", kv.ErrCursorExpired, cursor, info.First-1)
	}
	return info, err
}

// identify compares the stream with a stored identity, by its creation time and the time of the newest applied record.
func identify(ctx context.Context, log Log, cursor uint64, known kv.LogIdentity) (kv.LogInfo, error) {
	info, err := log.Info(ctx)
	if err != nil {
		return info, err
	}
	seen := protocol.LogSeen{NotedCreated: known.CreatedUnixNano, Created: info.Created.UnixNano(), Cursor: cursor, Last: info.Last}
	for _, s := range slices.Backward(known.Samples) {
		if s.Revision+1 < info.First || s.Revision > min(cursor, info.Last) {
			continue
		}
		var found int64
		switch found, err = timeOf(ctx, log, s.Revision); {
		case found == s.UnixNano && s.Revision == cursor:
			seen.AtCursor = protocol.SampleMatches
		case found != s.UnixNano && found != 0:
			seen.AtCursor = protocol.SampleDiffers
		}
		break
	}
	info.Identity = protocol.StreamIsSame(seen)
	return info, err
}

// timeOf returns the time of the record with a revision, or 0 if the stream has none. It keeps that of the last trimmed one.
func timeOf(ctx context.Context, log Log, revision uint64) (unixNano int64, err error) {
	err = log.Read(ctx, revision-1, false, func(u kv.Update) { unixNano = u.UnixNano })
	if trimmed, ok := errors.AsType[*Trimmed](err); ok && trimmed.Last.Revision == revision {
		return trimmed.Last.UnixNano, nil
	}
	if errors.Is(err, kv.ErrCursorExpired) {
		return 0, nil
	}
	return unixNano, err
}

// The read pauses while this much waits for Next.
const (
	queueRecords = 2048
	queueBytes   = 1 << 20
)

// tailPoll is how often a watch with queued records reads the tail.
const tailPoll = 2 * time.Second

// watch passes the records of one read to the follower's receiver.
type watch struct {
	info        kv.LogInfo
	cancel      context.CancelFunc
	ready, room chan struct{}
	done        chan struct{} // closed when the read has ended with err
	err         error
	tail        *atomic.Uint64

	mu    sync.Mutex
	queue []kv.Update
	bytes int

	taken []kv.Update // owned by Next, which has delivered those before next
	next  int
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (w *watch) push(ctx context.Context, u *kv.Update) {
	w.mu.Lock()
	w.queue, w.bytes = append(w.queue, *u), w.bytes+u.Size()
	full := len(w.queue) >= queueRecords || w.bytes >= queueBytes
	w.mu.Unlock()
	if full || u.Version.Seq() >= w.info.Last { // before that, more is certain to follow
		signal(w.ready)
	}
	if full {
		select {
		case <-w.room:
		case <-ctx.Done():
		}
	}
}

// pollTail lets Status report the lag of a slow apply, which pauses the read. It asks nothing while apply keeps up.
func (w *watch) pollTail(ctx context.Context, log Log) {
	defer w.tail.Store(0) // the next watch may be of another stream
	for tick := time.Tick(tailPoll); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		w.mu.Lock()
		queued := len(w.queue) > 0
		w.mu.Unlock()
		if !queued {
			continue
		}
		if tail, err := log.Tail(ctx); err == nil {
			w.tail.Store(tail)
		}
	}
}

// take waits for queued records and moves them to w.taken.
func (w *watch) take(ctx context.Context) (err error) {
	clear(w.taken)
	for w.taken, w.next = w.taken[:0], 0; len(w.taken) == 0 && err == nil; {
		select {
		case <-w.ready:
		case <-w.done:
			err = w.err
		case <-ctx.Done():
			return ctx.Err()
		}
		w.mu.Lock()
		if len(w.queue) >= queueRecords || w.bytes >= queueBytes {
			signal(w.room)
		}
		w.taken, w.queue, w.bytes = w.queue, w.taken, 0
		w.mu.Unlock()
	}
	if len(w.taken) > 0 {
		return nil
	}
	return err
}

func (w *watch) Info() kv.LogInfo { return w.info }

func (w *watch) Next(ctx context.Context, into kv.Delivery, max, maxBytes int) (kv.Delivery, error) {
	if w.next == len(w.taken) {
		if err := w.take(ctx); err != nil {
			return into, err
		}
	}
	rest := w.taken[w.next:]
	n, size := 1, rest[0].Size()
	for ; n < min(len(rest), max) && size+rest[n].Size() <= maxBytes; n++ {
		size += rest[n].Size()
	}
	w.next += n
	into.Updates = append(into.Updates, rest[:n]...)
	into.Stood = kv.Watermark{Revision: rest[n-1].Version.Seq(), UnixNano: rest[n-1].UnixNano}
	into.Pending = w.pendingAfter(into.Stood.Revision)
	return into, nil
}

func (w *watch) pendingAfter(revision uint64) uint64 {
	return max(w.info.Last, w.tail.Load(), revision) - revision
}

func (w *watch) Close(ctx context.Context) error {
	w.cancel()
	select {
	case <-w.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
