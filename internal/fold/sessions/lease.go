package sessions

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

const (
	// leases is the number of cleaners. When one dies, the other has already counted its session's silence.
	leases = 2
	// tick is the interval of a cleaner's heartbeat, and leaseTTL the silence after which its lease is taken.
	tick     = 400 * time.Millisecond
	leaseTTL = 2 * time.Second
	// roundShare is the time that each node of the fleet adds between one node's rounds of reads: ten rounds a second in all.
	roundShare = 100 * time.Millisecond
	// assumedNodes is the fleet's size until it has been read.
	assumedNodes = 50
	// smallFleet is the size up to which a round reads both leases. In a larger fleet it reads them in turn.
	smallFleet = 8
	// The fleet's size is read again after surveyRounds, or after surveyEvery if that is sooner.
	surveyRounds, surveyEvery = 16, 3 * time.Minute
	// roundWait bounds a round. It doubles for each that takes too long, up to maxRoundWait.
	roundWait, maxRoundWait = 3 * leaseTTL, time.Minute
)

// Clean competes for a cleaner's lease, and deletes the rows of ended sessions while it has one. stop gives the lease up.
// It must be called before Open.
func Clean(t *Tables) (stop func()) {
	t.opened = make(chan struct{}, 1)
	s := &standby{tables: t, name: rand.Text(), beats: heartbeats{of: t.Bucket}, nodes: assumedNodes, reporter: t.Tasks.Failures.Reporter(failure.Heartbeats)}
	s.deleteRow = t.Delete
	if log := trim.LogOf(t.Bucket); log != nil && t.tidier.inOwnedTable != nil {
		s.log, t.Delete = log, waitingForRoom(log, t.Delete)
	}
	t.tidier.addTo(t.Tasks, t.Bucket)
	revived := &revivedRows{tables: t, log: trim.LogOf(t.Bucket), deleteRow: s.deleteRow}
	revived.addTo(t.Tasks)
	return start(s.run)
}

type standby struct {
	tables    *Tables
	name      string
	beats     heartbeats
	nodes     int
	reporter  *failure.Reporter
	log       trim.Log   // nil if markers can't be removed
	deleteRow deleteFunc // fails at once in a full bucket

	info     kv.LogInfo // of the rows' bucket
	surveyed time.Time  // when info arrived; zero asks for a new one
	rounds   int
	timeouts int // of rounds, since the last quick one
	seen     [leases]leaseSeen
	// NATS was available from reached until lastRound.
	reached, lastRound time.Time
}

// leaseSeen is a standby's view of a lease.
type leaseSeen struct {
	version kv.Version
	since   time.Time // when a reply first had that version
	late    bool      // its next heartbeat is overdue
}

func (s *standby) anyLate() bool {
	return slices.ContainsFunc(s.seen[:], func(lease leaseSeen) bool { return lease.late })
}

func (s *standby) run(ctx context.Context) {
	defer s.reporter.Close()
	for logged, first := false, true; ctx.Err() == nil; first = false {
		err := s.round(ctx)
		s.report(err)
		wait := pace.Jitter(pace.Interval(tick, roundShare, s.nodes))
		if first { // spreads the rounds of nodes that start together
			wait = jitter.Below(wait)
		}
		if s.anyLate() {
			wait = tick
		}
		if Permanent(err) {
			if !logged {
				s.tables.Log.Info("fold: this node does not delete the rows of dead sessions",
					"err", err, "hint", failure.Hint(err))
			}
			wait, logged = pace.Jitter(task.DeniedPause), true
		}
		select {
		case <-ctx.Done():
		case <-s.tables.opened:
			s.surveyed = time.Time{}
		case <-time.After(wait):
		}
	}
}

// report records the result of a round or of a lease's heartbeat. It is no failure that a node may not be a cleaner, or that no
// session has created the heartbeat bucket yet.
func (s *standby) report(err error) {
	if Permanent(err) || errors.Is(err, kv.ErrBucketNotFound) {
		s.tables.tidier.note(err)
		err = nil
	}
	s.tables.report(s.reporter, err)
}

// round reads the leases, and serves in one that is vacant or silent.
func (s *standby) round(ctx context.Context) error {
	began := time.Now()
	ask, cancel := context.WithTimeout(ctx, backoff.Double(roundWait, s.timeouts, maxRoundWait))
	defer cancel()
	lease, err := s.claim(ask)
	if ask.Err() != nil {
		s.timeouts++
	} else if err == nil && time.Since(began) < tick {
		s.timeouts = 0
	}
	if time.Since(s.lastRound) > leaseTTL {
		s.reached = time.Now()
	}
	s.lastRound = time.Now()
	if err == nil && lease >= 0 {
		err = s.beats.do(ctx, func(b kv.Bucket) error { return s.serve(ctx, b, lease) })
	}
	if err != nil {
		s.seen, s.lastRound = [leases]leaseSeen{}, time.Time{}
	}
	return err
}

// claim takes a lease and returns it, or -1.
func (s *standby) claim(ctx context.Context) (lease int, err error) {
	s.rounds++
	all := s.nodes <= smallFleet || s.anyLate() || s.lastRound.IsZero()
	if s.rounds%surveyRounds == 0 || time.Since(s.surveyed) > surveyEvery {
		if err := s.survey(ctx); err != nil {
			return -1, err
		}
	}
	lease = -1
	err = s.beats.do(ctx, func(b kv.Bucket) error {
		for i := range leases {
			if !all && i != s.rounds%leases {
				continue
			}
			vacant, err := s.look(ctx, b, i)
			if err != nil {
				return err
			}
			if vacant && s.tables.barred(ctx, condition.Clean) == nil {
				lease = i
				_, err = b.Update(ctx, s.key(i), []byte(s.name), s.seen[i].version, kv.PutOptions{})
				return err
			}
		}
		return nil
	})
	return lease, err
}

// survey reads the size of the fleet and the server's clock.
func (s *standby) survey(ctx context.Context) error {
	info, err := s.tables.Bucket.Info(ctx)
	if err != nil {
		return err
	}
	s.info, s.surveyed, s.nodes = info, time.Now(), info.Consumers
	s.tables.Tasks.Fleet.Saw(info.Consumers)
	if s.tables.sessions.Load() == 0 {
		return nil
	}
	// Each node with a session has a key there. Counting only those keeps the takeover quick among many readers.
	return s.beats.do(ctx, func(b kv.Bucket) error {
		beats, err := b.Info(ctx)
		if err == nil {
			s.nodes = min(s.nodes, int(beats.Subjects))
		}
		return err
	})
}

// key returns the key of a lease. Each mirror has its own, since only its nodes see the markers and rows that it has kept.
func (s *standby) key(lease int) string {
	if s.info.Mirror {
		return fmt.Sprintf("%s%s-%x.%d", leasePrefix, s.tables.ID, s.info.Created.UnixNano(), lease)
	}
	return fmt.Sprintf("%s%s.%d", leasePrefix, s.tables.ID, lease)
}

// look reads a lease, and reports whether it may be taken. Silence counts from a reply to a later request, so the delays of this
// node's link are no part of it. The server's clock only selects the leases to read again soon.
func (s *standby) look(ctx context.Context, b kv.Bucket, lease int) (vacant bool, err error) {
	asked := time.Now()
	e, err := read(ctx, b, s.key(lease))
	if err != nil {
		return false, err
	}
	seen := &s.seen[lease]
	if seen.since.IsZero() || e.Version != seen.version {
		age := s.info.ServerTime.Add(asked.Sub(s.surveyed)).Sub(e.Time())
		// A new heartbeat ends the quick reads, even if the servers' clocks differ.
		quick := asked.Sub(seen.since) < leaseTTL || seen.late
		*seen = leaseSeen{version: e.Version, since: time.Now(), late: !quick && (age > 2*tick || s.info.ServerTime.IsZero())}
	}
	silence := asked.Sub(seen.since)
	seen.late = seen.late || silence > 2*tick
	holder := string(e.Value)
	return holder == "" || holder == ended || holder == s.name || silence >= leaseTTL, nil
}

// serve cleans until the lease is lost, ctx ends, or an error shows that another node should do it.
func (s *standby) serve(ctx context.Context, b kv.Bucket, lease int) error {
	c := &cleaner{
		tables: s.tables, beats: b, log: s.log, deleteRow: s.deleteRow, onMirror: s.info.Mirror, due: make(chan struct{}, 1),
		sessions: map[string]*watched{}, owners: map[string]*watched{}, counted: time.Now(), reached: s.reached,
		delay: time.Duration(lease) * time.Second, // the second cleaner acts later, and normally finds nothing left to do
	}
	fit, giveUp := context.WithCancel(ctx)
	defer giveUp()
	serving, stop := c.start(fit)
	defer stop()
	s.tables.tidier.cleans.Store(true)
	defer s.tables.tidier.cleans.Store(false)
	h := leaseHolder{beats: b, key: s.key(lease), name: s.name}
	err := h.hold(serving, func(took time.Duration, err error) {
		s.report(err)
		c.count(err == nil, took)
		if s.tables.barred(ctx, condition.Clean) != nil {
			giveUp()
		}
	})
	if err != nil {
		return err
	}
	leave, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaseTTL)
	defer cancel()
	_ = renew(leave, b, h.key, s.name, ended) // without it the lease is taken after leaseTTL
	return context.Cause(serving)
}

// count adds the time since the last call to each session's silence. reached is true if the cleaner has just stored a
// heartbeat of its own, which shows that the owners could have.
func (c *cleaner) count(reached bool, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	elapsed := time.Since(c.counted)
	c.counted = time.Now()
	if c.failed || elapsed > leaseTTL {
		c.reached = c.counted
	}
	if elapsed > leaseTTL {
		c.tables.tidier.interrupted.Store(true)
	}
	c.failed, c.roundTrip = !reached, took
	for id, s := range c.sessions {
		if !reached {
			s.silence = protocol.Silence{}
			continue
		}
		passed := min(elapsed, c.counted.Sub(s.observed))
		s.silence = protocol.CountSilence(s.silence, s.beat.Seq(), int64(passed), int64(s.ttl))
		if c.plan(s) != protocol.SessionWaits {
			signal(c.due)
		}
		if len(s.rows) == 0 && s.silence.For > int64(s.ttl) {
			delete(c.sessions, id)
		}
	}
}
