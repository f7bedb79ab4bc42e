package owners

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"time"

	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/internal/sys/elect"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

const (
	// seats is the number of cleaners. When one dies, the other has already counted its session's silence.
	seats = 2
	// tick is the interval of a cleaner's heartbeat, and seatTTL the silence after which its seat is taken.
	tick    = 400 * time.Millisecond
	seatTTL = 2 * time.Second
	// roundShare is the time that each node of the fleet adds between one node's rounds of reads: ten rounds a second in all.
	roundShare = 100 * time.Millisecond
	// assumedNodes is the fleet's size until it has been read.
	assumedNodes = 50
	// refusedWait is the pause of a node that can't be a cleaner.
	refusedWait = 10 * time.Minute
)

// Clean competes for a cleaner's seat, and deletes the rows of ended sessions while it has one. stop gives the seat up.
// It must be called before Open.
func Clean(t *Tables) (stop func()) {
	t.opened = make(chan struct{}, 1)
	s := &standby{tables: t, name: rand.Text(), beats: heartbeats{of: t.Bucket}, nodes: assumedNodes, reporter: t.Health.reporter()}
	t.tidier.wake, t.tidier.beats = make(chan struct{}, 1), heartbeats{of: t.Bucket}
	t.tidier.nodes.Store(assumedNodes)
	stopStandby := start(s.run)
	stopTidier := start(func(ctx context.Context) { t.tidier.run(ctx, t.Health.reporter()) })
	return func() {
		stopTidier()
		stopStandby()
	}
}

type standby struct {
	tables   *Tables
	name     string
	beats    heartbeats
	nodes    int
	reporter *reporter
}

func (s *standby) run(ctx context.Context) {
	defer s.reporter.close()
	for logged, first := false, true; ctx.Err() == nil; first = false {
		err := s.round(ctx)
		s.report(err)
		wait := pace.Jitter(pace.Interval(tick, roundShare, s.nodes))
		if first { // spreads the rounds of nodes that start together
			wait = mathrand.N(wait)
		}
		if permanent(err) {
			if !logged {
				s.tables.Log.Info("fold: this node does not delete the rows of dead sessions", "err", err, "hint", hintOf(err))
			}
			wait, logged = pace.Jitter(refusedWait), true
		}
		select {
		case <-ctx.Done():
		case <-s.tables.opened:
		case <-time.After(wait):
		}
	}
}

// report records the result of a round or of a seat's heartbeat. It is no failure that a node may not be a cleaner, or that no
// session has created the heartbeat bucket yet.
func (s *standby) report(err error) {
	if permanent(err) || errors.Is(err, kv.ErrBucketNotFound) {
		s.tables.tidier.note(err)
		err = nil
	}
	s.tables.report(s.reporter, err)
}

// round serves in a seat if one is vacant or falls silent, and otherwise returns after a heartbeat in each.
func (s *standby) round(ctx context.Context) error {
	ask, cancel := context.WithTimeout(ctx, 3*seatTTL)
	defer cancel()
	info, err := s.tables.Bucket.Info(ask)
	if err != nil {
		return err
	}
	s.nodes = info.Consumers
	s.tables.tidier.nodes.Store(int64(info.Consumers))
	reached := time.Now()
	return s.beats.do(ask, func(b kv.Bucket) error {
		if s.tables.sessions.Load() > 0 {
			// Each node with a session has a key there. Counting only those keeps the takeover quick among many readers.
			beats, err := b.Info(ask)
			if err != nil {
				return err
			}
			s.nodes = min(s.nodes, int(beats.Subjects))
		}
		seat, at, err := s.vacancy(ask, b)
		if seat < 0 {
			return err
		}
		if _, err := b.Update(ask, s.key(seat), []byte(s.name), at, kv.PutOptions{}); err != nil {
			return err
		}
		return s.serve(ctx, b, seat, reached)
	})
}

func (s *standby) key(seat int) string { return fmt.Sprintf("%s%s.%d", seatPrefix, s.tables.ID, seat) }

// vacancy returns a seat to take and the version of its key, or -1.
func (s *standby) vacancy(ctx context.Context, b kv.Bucket) (seat int, at kv.Version, err error) {
	first := map[int]kv.Version{} // of the seats that have had no heartbeat since began
	for began, round := time.Now(), 0; round == 0 || len(first) > 0 && elect.Sleep(ctx, tick); round++ {
		silent := time.Since(began) >= seatTTL
		for seat := range seats {
			was, waiting := first[seat]
			if round > 0 && !waiting {
				continue
			}
			e, err := read(ctx, b, s.key(seat))
			switch holder := string(e.Value); {
			case err != nil:
				return -1, at, err
			case holder == "" || holder == ended || holder == s.name || silent && e.Version == was:
				return seat, e.Version, nil
			case round == 0:
				first[seat] = e.Version
			case e.Version != was:
				delete(first, seat)
			}
		}
	}
	return -1, at, ctx.Err()
}

// serve cleans until the seat is lost, ctx ends, or an error shows that another node should do it. NATS has been
// available since reached.
func (s *standby) serve(ctx context.Context, b kv.Bucket, seat int, reached time.Time) error {
	write := func(ctx context.Context, value string) error {
		ctx, cancel := context.WithTimeout(ctx, seatTTL)
		defer cancel()
		return renew(ctx, b, s.key(seat), s.name, value)
	}
	c := &cleaner{
		tables: s.tables, beats: b, sessions: map[string]*watched{}, owners: map[string]*watched{}, counted: time.Now(), reached: reached,
		delay: time.Duration(seat) * time.Second, // the second cleaner acts later, and normally finds nothing left to do
	}
	serving, stop := c.start(ctx)
	defer stop()
	s.tables.tidier.seated.Store(true)
	defer s.tables.tidier.seated.Store(false)
	for elect.Sleep(serving, tick) {
		err := write(serving, s.name)
		if errors.Is(err, errLost) || errors.Is(err, kv.ErrBucketNotFound) || permanent(err) {
			return err
		}
		s.report(err)
		c.count(err == nil)
	}
	_ = write(context.WithoutCancel(ctx), ended) // without it the seat is taken after seatTTL
	return context.Cause(serving)
}

// count adds the time since the last call to each session's silence. reached is true if the cleaner has just stored a
// heartbeat of its own, which shows that the owners could have.
func (c *cleaner) count(reached bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	elapsed := time.Since(c.counted)
	c.counted = time.Now()
	if c.failed || elapsed > seatTTL {
		c.reached = c.counted
	}
	if elapsed > seatTTL {
		c.tables.tidier.interrupted.Store(true)
	}
	c.failed = !reached
	for id, s := range c.sessions {
		if !reached {
			s.silence = protocol.Silence{}
			continue
		}
		s.silence = protocol.CountSilence(s.silence, s.beat.Seq(), int64(elapsed), int64(s.ttl))
		if len(s.rows) == 0 && s.silence.For > int64(s.ttl) {
			delete(c.sessions, id)
		}
	}
}
