package sessions

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/outage"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

const (
	// Limits of one delivery of a watch.
	deliveryUpdates, deliveryBytes = 1000, 8 << 20
	// maxRetryWait is the longest pause after a failure.
	maxRetryWait = 4 * time.Second
	// endTimeout bounds the write that ends a session, beyond the round trips that it needs.
	endTimeout = 5 * time.Second
	// reconnectTime is how much later than the cleaner an owner can be back after an outage: natskv's connection waits for up
	// to 5 s between two attempts, and the heartbeat is retried after that. It matters only for the shortest TTLs.
	reconnectTime = 6500 * time.Millisecond
)

// cleaner ends silent sessions and deletes their rows. It watches the rows itself, because its node's fold may be scoped,
// blocked by a hook, or have rejected some of them.
type cleaner struct {
	tables    *Tables
	beats     kv.Bucket
	log       trim.Log // may be nil
	deleteRow deleteFunc
	onMirror  bool
	// due wakes the sweep.
	due chan struct{}
	// delay is how long another cleaner must have made no progress before this one acts.
	delay time.Duration
	// overflow belongs to the sweep.
	overflow overflow

	mu           sync.Mutex
	sessions     map[string]*watched // by ID
	owners       map[string]*watched // by the key of a row
	beatsCreated time.Time           // of the heartbeat bucket
	counted      time.Time
	reached      time.Time     // since when NATS has been available
	failed       bool          // the last heartbeat
	roundTrip    time.Duration // of the last heartbeat

	markers markers
	changed time.Time // when the last message of an owned table arrived
	noRoom  bool      // a delete has found the bucket full
	lagged  bool      // a message has come late, or predates the watch
	rewatch func()    // makes the watch of the rows start over
}

// watched is a cleaner's view of a session. It may be stale.
type watched struct {
	ttl      time.Duration
	beat     kv.Version // unknown if it has no key
	observed time.Time  // when beat arrived
	known    bool
	ended    bool
	silence  protocol.Silence
	rows     map[string]kv.Version
}

// plan returns the next step for s. The caller must hold mu.
func (c *cleaner) plan(s *watched) protocol.SessionStep {
	step := protocol.PlanSession(protocol.SessionSeen{Known: s.known, Ended: s.ended, Silence: s.silence, TTL: int64(s.ttl)})
	if len(s.rows) == 0 || step == protocol.SessionEnds && time.Since(c.reached) < reconnectTime {
		return protocol.SessionWaits
	}
	return step
}

// start starts the cleaner's goroutines. running ends early after a permanent error, which is its cause.
func (c *cleaner) start(ctx context.Context) (running context.Context, stop func()) {
	running, fail := context.WithCancelCause(ctx)
	var all sync.WaitGroup
	jobs := []job{c.watchBeats, c.watchRows, c.sweepWhenDue}
	if c.log != nil {
		t := &trimmer{cleaner: c}
		jobs = append(jobs, t.run)
	}
	if c.log != nil && c.onMirror {
		jobs = append(jobs, c.checkMirror)
	}
	for _, do := range jobs {
		all.Go(func() { fail(c.repeat(running, do)) })
	}
	return running, func() {
		fail(nil)
		all.Wait()
	}
}

// job is a part of a cleaner's work. One that runs until it fails calls works once it has started.
type job func(ctx context.Context, works func()) error

// repeat calls do until ctx ends or its error is permanent.
func (c *cleaner) repeat(ctx context.Context, do job) error {
	r := c.tables.Tasks.Failures.Reporter(failure.Heartbeats)
	defer r.Close()
	for wait, watch := tick, c.tables.watched.Load(); ; {
		began := time.Now()
		err := do(ctx, func() { r.Report(nil) })
		if Permanent(err) || ctx.Err() != nil {
			return err
		}
		// If the fold has a new watch since the last failure, this one may date from an outage that is over.
		before := watch
		watch = c.tables.watched.Load()
		outdated := watch != before && outage.Explains(err)
		if err == nil || outdated || time.Since(began) > time.Minute {
			wait = tick
		}
		if err != nil {
			err = fmt.Errorf("clean up after dead sessions: %w", err)
			wait = min(2*wait, maxRetryWait)
		}
		if outdated {
			c.tables.tidier.note(err)
		} else {
			c.tables.report(r, err)
		}
		if !elect.Sleep(ctx, wait) {
			return nil
		}
	}
}

// watch calls apply, with mu held, for the last message of each key and for all later ones.
func (c *cleaner) watch(ctx context.Context, b kv.Bucket, scope kv.Scope, opened func(*kv.LogInfo), apply func(*kv.Update, *kv.LogInfo)) error {
	w, err := b.Open(ctx, kv.OpenRequest{Scope: scope, OnGap: kv.GapIgnored})
	if err != nil {
		return err
	}
	defer closeWatch(ctx, w)
	info := w.Info()
	opened(&info)
	for d := (kv.Delivery{}); ; d = (kv.Delivery{Updates: d.Updates[:0]}) {
		if d, err = w.Next(ctx, d, deliveryUpdates, deliveryBytes); err != nil {
			return err
		}
		c.mu.Lock()
		for i := range d.Updates {
			apply(&d.Updates[i], &info)
		}
		c.mu.Unlock()
	}
}

// session returns the session with the ID, or nil if that is not one of a session. The caller must hold mu.
func (c *cleaner) session(id string) *watched {
	s := c.sessions[id]
	if s != nil {
		return s
	}
	if ttl, ok := sessionIDs.TTL(id); ok {
		s = &watched{ttl: ttl, rows: map[string]kv.Version{}}
		c.sessions[strings.Clone(id)] = s
	}
	return s
}

func (c *cleaner) watchBeats(ctx context.Context, works func()) error {
	scope, err := kv.Prefixes(sessionPrefix)
	if err != nil {
		return err
	}
	opened := func(log *kv.LogInfo) {
		works()
		c.mu.Lock()
		defer c.mu.Unlock()
		if !c.beatsCreated.Equal(log.Created) { // the keys that it knows are gone
			c.beatsCreated = log.Created
			for _, s := range c.sessions {
				s.known = false
			}
		}
	}
	return c.watch(ctx, c.beats, scope, opened, func(u *kv.Update, _ *kv.LogInfo) {
		if s := c.session(strings.TrimPrefix(u.Key, sessionPrefix)); s != nil {
			s.observe(u)
		}
	})
}

// observe records a message of the session's key, or the zero Update if it has none.
func (s *watched) observe(u *kv.Update) {
	if !s.known || u.Version != s.beat {
		s.known, s.beat, s.observed = true, u.Version, time.Now()
		s.silence = protocol.Silence{Counting: true, Beat: u.Version.Seq()}
	}
	s.ended = s.ended || string(u.Value) == ended
}

// watchRows forgets the rows when its watch ends: in a re-created or rewound bucket, others may have their revisions.
func (c *cleaner) watchRows(ctx context.Context, works func()) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c.mu.Lock()
	c.rewatch = cancel
	c.mu.Unlock()
	err := c.watch(ctx, c.tables.Bucket, c.tables.Scope, func(*kv.LogInfo) { works() }, c.observeRow)
	c.mu.Lock()
	defer c.mu.Unlock()
	for key := range c.owners {
		c.forget(key)
	}
	c.markers = markers{}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// observeRow records a message in the scope of the owned tables. The caller must hold mu.
func (c *cleaner) observeRow(u *kv.Update, log *kv.LogInfo) {
	c.forget(u.Key)
	if s := c.session(c.tables.OwnerOf(u)); s != nil {
		key := strings.Clone(u.Key)
		c.owners[key], s.rows[key] = s, u.Version
	}
	if c.log != nil && c.tables.tidier.inOwnedTable(u.Key) {
		c.markers.observe(u, log, len(c.owners))
		c.changed = time.Now()
		c.lagged = c.lagged || u.Version.Seq() <= log.Last || trim.MayHaveMissed(c.changed.Sub(u.Time()), trim.ShortLife)
	}
}

// forget drops a row. The caller must hold mu.
func (c *cleaner) forget(key string) {
	if s := c.owners[key]; s != nil {
		delete(s.rows, key)
		delete(c.owners, key)
	}
}

// sweepWhenDue sweeps until that fails: when a session is due, and otherwise at each tick.
func (c *cleaner) sweepWhenDue(ctx context.Context, works func()) error {
	for {
		if err := c.sweep(ctx); err != nil {
			return err
		}
		works()
		select {
		case <-c.due:
		case <-time.After(tick):
		case <-ctx.Done():
			return nil
		}
	}
}

// sweep ends the sessions that are due, and deletes the rows of those that have ended.
func (c *cleaner) sweep(ctx context.Context) error {
	due := map[string]*watched{}
	c.mu.Lock()
	for id, s := range c.sessions {
		if c.plan(s) != protocol.SessionWaits {
			due[id] = s
		}
	}
	c.mu.Unlock()
	for before := math.MaxInt; c.delay > 0; {
		left := c.rowsOf(due)
		if left == 0 || left >= before || !elect.Sleep(ctx, c.delay) {
			break
		}
		before = left
	}
	return errors.Join(each(ctx, due, c.end), c.deleteRows(ctx, due), c.overflow.mark(ctx, c.log))
}

func (c *cleaner) rowsOf(sessions map[string]*watched) (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range sessions {
		n += len(s.rows)
	}
	return n
}

// end ends the session if that is due and it has had no heartbeat meanwhile. It reads a key that the watch is behind on.
func (c *cleaner) end(ctx context.Context, id string, s *watched) (err error) {
	c.mu.Lock()
	step, at, rows := c.plan(s), s.beat, len(s.rows)
	timeout := endTimeout + 4*c.roundTrip
	c.mu.Unlock()
	if step != protocol.SessionEnds && step != protocol.SessionReads {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	now := kv.Entry{Value: []byte(ended)}
	if step == protocol.SessionEnds {
		if now.Version, err = c.beats.Update(ctx, sessionPrefix+id, now.Value, at, endOptions(c.beats)); err == nil {
			c.tables.Log.Info("fold: deleting the rows of a silent session", "session", id, "rows", rows)
		}
	}
	if step == protocol.SessionReads || errors.Is(err, kv.ErrConflict) {
		now, err = read(ctx, c.beats, sessionPrefix+id)
	}
	if err == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		s.observe(&now.Update)
	}
	return err
}

// deleteRows deletes the rows of those sessions that have ended.
func (c *cleaner) deleteRows(ctx context.Context, sessions map[string]*watched) error {
	rows := map[string]kv.Version{}
	c.mu.Lock()
	for _, s := range sessions {
		if c.plan(s) == protocol.SessionSweeps {
			maps.Copy(rows, s.rows)
		}
	}
	c.mu.Unlock()
	batched := c.tables.deleteInBatches(ctx, rows)
	err := each(ctx, rows, func(ctx context.Context, key string, at kv.Version) error {
		c.mu.Lock()
		gone := !c.has(key, at)
		c.mu.Unlock()
		if gone {
			return nil
		}
		if _, deleted := batched[key]; !deleted {
			if err := c.deleteAt(ctx, key, at); err != nil {
				return err
			}
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.has(key, at) {
			c.forget(key)
		}
		return nil
	})
	if c.log != nil && c.log.IsFull(err) {
		// A cleaner that may not purge keeps its lease.
		if failed := c.overflow.evict(ctx, c.tables.Bucket, c.log, rows); failed != nil && !Permanent(failed) {
			return failed
		}
	}
	return err
}

// deleteAt deletes the row if it is still at that version.
func (c *cleaner) deleteAt(ctx context.Context, key string, at kv.Version) error {
	_, err := c.deleteRow(ctx, key, kv.DeleteOptions{At: at})
	conflict := errors.Is(err, kv.ErrConflict)
	switch {
	case conflict && c.onMirror && c.log != nil: // the origin may have removed the marker before the mirror copied it
		return c.log.Mark(ctx, key)
	case conflict:
		return nil
	case c.log != nil && c.log.IsFull(err):
		c.mu.Lock()
		defer c.mu.Unlock()
		c.noRoom = true
	}
	return err
}

// has reports whether the row is owned and still at that version. The caller must hold mu.
func (c *cleaner) has(key string, at kv.Version) bool {
	s := c.owners[key]
	return s != nil && s.rows[key] == at
}
