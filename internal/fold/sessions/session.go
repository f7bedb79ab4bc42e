package sessions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/runtime/kv"
)

// These divide a session's TTL.
const (
	beatsPerTTL   = 4
	retriesPerTTL = 10
)

const (
	// closeWait bounds the waits of Close that its context does not.
	closeWait = time.Second
	// The pause before another attempt at the first heartbeat doubles from firstRetry to maxBeginPause. After a refusal, which
	// the server may log, it grows to maxRefusalPause.
	firstRetry, maxBeginPause, maxRefusalPause = 250 * time.Millisecond, 2 * time.Second, 30 * time.Second
	// beginWait bounds an attempt at the first heartbeat, and a write's wait for it.
	beginWait = 10 * time.Second
)

var (
	// ErrClosed is returned for a write in a session that was closed.
	ErrClosed = errors.New("the session is closed")
	// ErrNotHeld means that a session has not begun, or may be lost.
	ErrNotHeld = errors.New("the session is not held")
)

// Session keeps the heartbeat of one owner. When its ID is lost it takes a new one. It is safe for concurrent use.
type Session struct {
	tables *Tables
	ttl    time.Duration
	beats  heartbeats
	last   receipt // of the latest heartbeat; it belongs to keep
	hold   hold
	role   *SessionRole
	// register writes the rows. It may be nil. again asks for a call.
	register func(context.Context) error
	again    chan struct{}
	// started is true after Start, and false after Open.
	started bool
	// missing is true from finding that the bucket does not exist until it is back, or the fold follows a new one.
	missing atomic.Bool
	// resumed is true from the end of an outage until the next call of register.
	resumed atomic.Bool
	// answered is closed once the first heartbeat is stored or refused, or the session is closed.
	answered                                   chan struct{}
	answer                                     func()
	wake                                       chan struct{} // asks for a heartbeat
	stopBeating, stopRegistering, stopChecking func()

	mu       sync.Mutex
	ids      []string       // the last is current
	rows     map[string]row // those that it may own
	writing  map[string]int // the number of operations in flight, by key
	call     *call          // of register, while it runs
	log      uint64         // Tables.followed when the current ID was taken
	beginErr error          // nil once the first heartbeat is stored
	closed   bool
	// warnedOwnerless is the time of the last warning by warnOwnerless.
	warnedOwnerless time.Time

	// whileOpen ends with Close.
	whileOpen context.Context
	endOpen   context.CancelFunc
	closing   sync.Once
	closeErr  error
}

// NewSession returns a session, on which the caller must call Open or Start. Whenever rows may be missing, register is called
// until it returns nil.
func NewSession(t *Tables, ttl time.Duration, register func(context.Context) error) (*Session, error) {
	if err := sessionIDs.Check(ttl); err != nil {
		return nil, err
	}
	s := &Session{
		tables: t, ttl: ttl, register: register, beats: heartbeats{of: t.Bucket, create: true},
		again: make(chan struct{}, 1), wake: make(chan struct{}, 1), answered: make(chan struct{}),
		ids: []string{sessionIDs.New(ttl)}, rows: map[string]row{}, writing: map[string]int{},
		beginErr: fmt.Errorf("%w: its first heartbeat has not been stored yet", ErrNotHeld),
	}
	s.answer = sync.OnceFunc(func() { close(s.answered) })
	s.whileOpen, s.endOpen = context.WithCancel(context.Background())
	s.hold.ttl = ttl
	s.hold.end(s.beginErr)
	return s, nil
}

// Open waits for the first heartbeat. It retries until ctx ends, unless the error is permanent.
func (s *Session) Open(ctx context.Context) error {
	if err := s.begin(ctx); err != nil {
		return err
	}
	s.run(s.keep)
	return nil
}

// Start returns at once, and retries after any error. It also calls register whenever the session becomes held.
func (s *Session) Start() {
	s.started, s.hold.expired = true, s.again
	s.run(func(ctx context.Context) {
		if s.begin(ctx) == nil {
			s.keep(ctx)
		}
	})
}

func (s *Session) run(beat func(context.Context)) {
	s.role = s.tables.Roles.Session(func() (held bool, rows int) { return s.Context().Err() == nil, s.countRows() })
	s.tables.open.add(s)
	s.stopBeating, s.stopRegistering, s.stopChecking = start(beat), start(s.keepRegistered), s.checkRows()
}

// begin stores the first heartbeat.
func (s *Session) begin(ctx context.Context) error {
	r := s.tables.Tasks.Failures.Reporter(failure.Heartbeats)
	defer r.Close()
	for tries := 0; ; tries++ {
		err := s.firstBeat(ctx)
		if err == nil || Permanent(err) && !s.started {
			return err
		}
		s.tables.report(r, err)
		notHeld := fmt.Errorf("%w: %w", ErrNotHeld, err)
		if errors.Is(err, kv.ErrOutcomeUnknown) || errors.Is(err, kv.ErrConflict) { // a write that returns it was not sent
			notHeld = fmt.Errorf("%w: %v", ErrNotHeld, err)
		}
		s.setBeginErr(notHeld)
		s.hold.end(notHeld)
		longest := maxBeginPause
		if Permanent(err) {
			longest = maxRefusalPause
			s.answer()
		}
		if !elect.Sleep(ctx, backoff.Double(firstRetry, tries, longest)) {
			return fmt.Errorf("%w; the last attempt failed: %v", context.Cause(ctx), err)
		}
	}
}

// firstBeat keeps the ID across attempts, since a write that waits has it in its row.
func (s *Session) firstBeat(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, max(s.ttl, beginWait))
	defer cancel()
	if err := checkBucket(ctx, s.tables.Bucket); err != nil {
		return err
	}
	err := s.takeID(ctx, s.ID())
	if errors.Is(err, errLost) {
		err = s.takeID(ctx, sessionIDs.New(s.ttl))
	}
	if err != nil {
		return err
	}
	if s.tables.sessions.Add(1) == 1 {
		signal(s.tables.opened)
	}
	s.setBeginErr(nil)
	if s.extendHold() && s.started {
		signal(s.again)
	}
	s.answer()
	return nil
}

func (s *Session) setBeginErr(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.beginErr = err
}

// awaitBegun returns nil once the first heartbeat is stored. Until then the bucket may be one in which no row can be owned.
func (s *Session) awaitBegun(ctx context.Context) error {
	select {
	case <-s.answered:
	case <-ctx.Done():
	case <-time.After(beginWait):
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.beginErr != nil && s.closed:
		return ErrClosed
	case s.beginErr != nil && ctx.Err() != nil:
		return fmt.Errorf("%w: %w", ctx.Err(), s.beginErr)
	}
	return s.beginErr
}

// start runs f in a goroutine. stop cancels its context and waits for it.
func start(f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { f(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// checkBucket returns an error if rows of the bucket can't be owned.
func checkBucket(ctx context.Context, b Bucket) error {
	refuse := func(setting, detail, advice string) error {
		return &kv.UnsupportedError{Op: "session", Setting: setting, Detail: fmt.Sprintf("bucket %q %s", b.Name(), detail), Advice: advice}
	}
	info, err := b.Info(ctx)
	if err != nil {
		return err
	}
	if eviction.Of(info.Retention).Bounded() {
		return refuse("Retention", "evicts rows, also those of live sessions", "keep owned rows in a bucket that has no max age and does not discard old messages")
	}
	fence, err := b.FenceRecord(ctx)
	if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
		return err
	}
	if fence.Token != "" {
		return refuse("Fence", "admits only the writer that has its fencing token", "keep owned rows and the rows of a fenced writer in two buckets")
	}
	return nil
}

// takeID stores the first heartbeat of id, which no row has yet, and makes it the current ID.
func (s *Session) takeID(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, s.ttl)
	defer cancel()
	log := s.tables.followed.Load()
	if log != s.log {
		s.beats.open = nil // it may have been lost with the log
	}
	var first receipt
	err := s.beats.do(ctx, func(b kv.Bucket) (err error) {
		first, err = writeBeat(ctx, b, sessionPrefix+id, kv.Version{})
		if errors.Is(err, kv.ErrConflict) { // an earlier attempt was stored
			first, err = beatOnce(ctx, b, sessionPrefix+id, kv.Version{})
		}
		return err
	})
	if err != nil {
		return err
	}
	s.last = first
	s.mu.Lock()
	defer s.mu.Unlock()
	if id != s.currentID() {
		s.ids = append(s.ids, id)
	}
	for key, r := range s.rows { // register decides which are still wanted
		if log != s.log {
			r.wrote = kv.Version{}
		}
		s.rows[key] = row{wrote: r.wrote}
		s.hold.setExpiry(key, time.Time{})
	}
	s.log = log
	return nil
}

// keep sends heartbeats. It never gives up by itself: after an outage the session is as alive as before.
func (s *Session) keep(ctx context.Context) {
	r := s.tables.Tasks.Failures.Reporter(failure.Heartbeats)
	defer r.Close()
	for err := error(nil); s.awaitBeat(ctx, err != nil, s.wake); {
		if s.started && s.tables.followed.Load() != s.tables.changes.Load() {
			// It can't be held until the fold follows the changed log. Heartbeats would keep its names there from other sessions.
			err = errLost
			s.tables.report(r, nil)
			continue
		}
		id := s.ID()
		err = s.beat(ctx, id, func(err error) { s.tables.report(r, err) })
		switch {
		case errors.Is(err, errLost):
			err = s.replaceID(ctx, id)
		case err == nil && s.findBucket(ctx) && s.extendHold() && s.started:
			s.resumed.Store(true)
			signal(s.again)
		}
		if Permanent(err) && s.Context().Err() != nil {
			s.hold.end(fmt.Errorf("%w: %w", ErrNotHeld, err))
		}
		s.tables.report(r, err)
	}
}

// replaceID continues the session after the loss of an ID.
func (s *Session) replaceID(ctx context.Context, lost string) error {
	s.hold.end(fmt.Errorf("%w: its ID %s has ended", ErrNotHeld, lost))
	if err := s.takeID(ctx, sessionIDs.New(s.ttl)); err != nil {
		return err
	}
	s.tables.Log.Warn("fold: a session was lost, and its rows are deleted unless they are written again", "session", lost, "new", s.ID())
	s.role.Lost()
	s.extendHold()
	signal(s.again)
	return nil
}

// extendHold passes the latest heartbeat to the hold, and reports whether the session has become held.
func (s *Session) extendHold() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sameLog() && !s.missing.Load() && s.hold.extend(s.last)
}

// logChanged ends the hold, since any session can write the rows in the new log.
func (s *Session) logChanged() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hold.end(fmt.Errorf("%w: the bucket was re-created or rewound", ErrNotHeld))
}

// noteMissing ends the hold if err means that the bucket is gone, since anybody can create it and the rows again. The ID
// stays, because a server that is starting can give the same answer.
func (s *Session) noteMissing(err error) {
	if !errors.Is(err, kv.ErrBucketNotFound) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.missing.Store(true)
	s.hold.end(fmt.Errorf("%w: %w", ErrNotHeld, err))
}

// findBucket reports whether the bucket that the fold follows exists. It asks the server only while that is missing.
func (s *Session) findBucket(ctx context.Context) bool {
	if !s.missing.Load() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, s.ttl/beatsPerTTL)
	defer cancel()
	info, err := s.tables.Bucket.Info(ctx)
	if watched := s.tables.watched.Load(); err == nil && (watched == nil || watched.Created.Equal(info.Created)) {
		s.missing.Store(false)
	}
	return !s.missing.Load()
}

// sameLog reports whether the versions in rows are those of the bucket as it is now. The caller must hold mu.
func (s *Session) sameLog() bool { return s.log == s.tables.changes.Load() }

// Context returns a context that ends when the session may be lost. It has ended if the session is not held now.
func (s *Session) Context() context.Context { return s.hold.context() }

// ID returns the current ID.
func (s *Session) ID() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.currentID()
}

// currentID is ID for a caller that holds mu.
func (s *Session) currentID() string { return s.ids[len(s.ids)-1] }

// Owner returns the value for the owner field of a row that is about to be written, or ErrClosed.
func (s *Session) Owner() (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return "", ErrClosed
	}
	return s.currentID(), nil
}

// Close deletes the session's rows and ends it. After an error, a cleaner deletes the rest. Later calls return the result of
// the first.
func (s *Session) Close(ctx context.Context) error {
	s.closing.Do(func() {
		defer s.role.Close()
		s.tables.open.remove(s)
		s.hold.close()
		s.endOpen()
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			var both sync.WaitGroup // either may be blocked
			both.Go(s.stopChecking)
			both.Go(s.stopRegistering)
			both.Wait()
		}()
		select {
		case <-stopped:
		case <-time.After(closeWait): // register may be waiting for the caller
		}
		s.mu.Lock()
		s.closed = true
		rows := maps.Clone(s.rows)
		s.mu.Unlock()
		s.answer()
		s.closeErr = s.releaseAll(ctx, rows)
		s.stopBeating()
		if s.beginErr == nil { // the goroutine that sets it has returned
			s.tables.sessions.Add(-1)
			s.closeErr = cmp.Or(s.closeErr, s.storeEnd(ctx))
		}
	})
	return s.closeErr
}

// storeEnd tries even if ctx has ended: once the end is stored, a cleaner deletes the rows without waiting for the TTL.
func (s *Session) storeEnd(ctx context.Context) error {
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), closeWait)
		defer cancel()
	}
	return s.beats.do(ctx, func(b kv.Bucket) error {
		_, err := b.Put(ctx, sessionPrefix+s.ID(), []byte(ended), endOptions(b))
		s.tables.tidier.note(err)
		return err
	})
}
