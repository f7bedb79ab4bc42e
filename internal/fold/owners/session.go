package owners

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/sys/elect"
	"github.com/typedfold/fold/runtime/kv"
)

// These divide a session's TTL.
const (
	beatsPerTTL   = 4
	retriesPerTTL = 10
)

// closeWait bounds the waits of Close that its context does not.
const closeWait = time.Second

// ErrClosed is returned for a write in a session that was closed.
var ErrClosed = errors.New("the session is closed")

// Session keeps the heartbeat of one owner. When its ID is lost it takes a new one. It is safe for concurrent use.
type Session struct {
	tables *Tables
	ttl    time.Duration
	beats  heartbeats
	last   receipt // of the latest heartbeat; it belongs to keep
	// lost asks for a restore.
	lost                     chan struct{}
	stopBeating, stopRestore func()

	mu     sync.Mutex
	ids    []string              // the last is current
	rows   map[string]kv.Version // those that it may own, with the last acknowledged version
	log    uint64                // Tables.followed when the current ID was taken
	closed bool

	closing  sync.Once
	closeErr error
}

// Open starts a session. It retries until ctx ends, unless the error is permanent. After each loss restore is called until it
// returns nil.
func Open(ctx context.Context, t *Tables, ttl time.Duration, restore func(context.Context) error) (*Session, error) {
	if err := sessionIDs.Check(ttl); err != nil {
		return nil, err
	}
	s := &Session{tables: t, ttl: ttl, beats: heartbeats{of: t.Bucket, create: true}, lost: make(chan struct{}, 1), rows: map[string]kv.Version{}}
	r := t.Health.reporter()
	defer r.close()
	for {
		err := checkBucket(ctx, t.Bucket)
		if err == nil {
			err = s.register(ctx)
		}
		switch {
		case err == nil:
			s.stopBeating = start(s.keep)
			s.stopRestore = start(func(ctx context.Context) { s.restoreAfterLoss(ctx, restore) })
			if t.sessions.Add(1) == 1 {
				signal(t.opened)
			}
			return s, nil
		case permanent(err):
			return nil, err
		}
		t.report(r, err)
		if !elect.Sleep(ctx, ttl/retriesPerTTL) {
			return nil, fmt.Errorf("%w; the last attempt failed: %v", context.Cause(ctx), err)
		}
	}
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
	if r := info.Retention; r.MaxAge > 0 || r.EvictsByLimit {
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

// register takes a new ID.
func (s *Session) register(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.ttl)
	defer cancel()
	id, log := sessionIDs.New(s.ttl), s.tables.followed.Load()
	if log != s.log {
		s.beats.open = nil // it may have been lost with the log
	}
	var first receipt
	err := s.beats.do(ctx, func(b kv.Bucket) (err error) {
		first, err = writeBeat(ctx, b, sessionPrefix+id, kv.Version{})
		return err
	})
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.ids, s.last = append(s.ids, id), first
		if log != s.log {
			s.log = log
			for key := range s.rows {
				s.rows[key] = kv.Version{}
			}
		}
	}
	return err
}

// keep sends heartbeats. It never gives up by itself: after an outage the session is as alive as before.
func (s *Session) keep(ctx context.Context) {
	wake := make(chan struct{}, 1)
	s.tables.wakers.Store(wake, nil)
	defer s.tables.wakers.Delete(wake)
	r := s.tables.Health.reporter()
	defer r.close()
	for err := error(nil); s.awaitBeat(ctx, err != nil, wake); {
		id := s.ID()
		err = s.beat(ctx, id, func(err error) { s.tables.report(r, err) })
		if errors.Is(err, errLost) {
			if err = s.register(ctx); err == nil {
				s.tables.Log.Warn("fold: a session was lost, and its rows are deleted unless they are written again", "session", id, "new", s.ID())
				signal(s.lost)
			}
		}
		s.tables.report(r, err)
	}
}

func (s *Session) restoreAfterLoss(ctx context.Context, restore func(context.Context) error) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.lost:
		}
		for wait := s.ttl / retriesPerTTL; ; wait = min(2*wait, s.ttl) {
			if err := restore(ctx); err == nil || !elect.Sleep(ctx, wait) {
				break
			}
		}
	}
}

// ID returns the current ID.
func (s *Session) ID() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ids[len(s.ids)-1]
}

// Owner returns the value for the owner field of a row that is about to be written, or ErrClosed.
func (s *Session) Owner() (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return "", ErrClosed
	}
	return s.ids[len(s.ids)-1], nil
}

// Sent records an operation on an owned table that was stored at version at, or may have been if that is unknown.
func (s *Session) Sent(op *kv.BatchOp, at kv.Version) {
	if op.Kind == kv.BatchDelete {
		if !at.IsUnknown() {
			s.forget(op.Key, at)
		}
		return
	}
	s.mu.Lock()
	if at.Seq() >= s.rows[op.Key].Seq() {
		s.rows[op.Key] = at
	}
	s.mu.Unlock()
	if s.tables.OwnerOf(&kv.Update{Key: op.Key, Value: op.Value, ContentType: op.Put.ContentType, Op: kv.OpPut}) != s.ID() {
		signal(s.lost) // it may have overwritten what the last restore wrote
	}
}

// forget drops the row unless the session has written it after version at.
func (s *Session) forget(key string, at kv.Version) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rows[key].Seq() <= at.Seq() {
		delete(s.rows, key)
	}
}

// Release deletes the row if the session owns it. It returns a version at which the session does not.
func (s *Session) Release(ctx context.Context, key string, purge bool) (kv.Version, error) {
	s.mu.Lock()
	wrote, sameLog := s.rows[key], s.log == s.tables.changes.Load()
	s.mu.Unlock()
	var at kv.Version
	if sameLog { // otherwise another owner's row may have that revision
		at = wrote
	}
	for {
		if !at.IsUnknown() {
			deleted, err := s.tables.Delete(ctx, key, kv.DeleteOptions{At: at, Purge: purge})
			if err == nil {
				s.forget(key, deleted)
			}
			if !errors.Is(err, kv.ErrConflict) {
				return deleted, err
			}
		}
		e, err := read(ctx, s.tables.Bucket, key)
		switch {
		case err != nil:
			return kv.Version{}, err
		case e.Version.IsUnknown() || !s.owns(&e.Update):
			s.forget(key, wrote)
			return e.Version, nil
		case e.Version.Seq() <= at.Seq() && !elect.Sleep(ctx, 50*time.Millisecond): // the read is behind the conflict
			return kv.Version{}, ctx.Err()
		}
		at = e.Version
	}
}

func (s *Session) owns(u *kv.Update) bool {
	owner := s.tables.OwnerOf(u)
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Contains(s.ids, owner)
}

// Close deletes the session's rows and ends it. After an error, a cleaner deletes the rest. Later calls return the result of
// the first.
func (s *Session) Close(ctx context.Context) error {
	s.closing.Do(func() {
		s.tables.sessions.Add(-1)
		restored := make(chan struct{})
		go func() {
			defer close(restored)
			s.stopRestore()
		}()
		select {
		case <-restored:
		case <-time.After(closeWait): // restore may be waiting for the caller
		}
		s.mu.Lock()
		s.closed = true
		rows := maps.Clone(s.rows)
		s.mu.Unlock()
		s.closeErr = each(ctx, rows, func(ctx context.Context, key string, _ kv.Version) error {
			_, err := s.Release(ctx, key, false)
			return err
		})
		s.stopBeating()
		if ctx.Err() != nil { // once the end is stored, a cleaner deletes the rest without waiting for the TTL
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), closeWait)
			defer cancel()
		}
		s.closeErr = cmp.Or(s.closeErr, s.beats.do(ctx, func(b kv.Bucket) error {
			_, err := b.Put(ctx, sessionPrefix+s.ID(), []byte(ended), endOptions(b))
			s.tables.tidier.note(err)
			return err
		}))
	})
	return s.closeErr
}
