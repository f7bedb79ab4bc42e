package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/reader"
	"github.com/typedfold/fold/internal/nova/sequencer"
)

// Stream is a node's handle for one stream. It is safe for concurrent use.
type Stream struct {
	n    *Node
	log  *jslog.Log
	turn chan struct{} // lock for looking up the leader or taking over
	// suspect is set when a request to the leader failed. Ready then checks that the stream accepts writes.
	suspect atomic.Bool
	// written is set when the local leader's write ends, and cleared by its maintenance.
	written atomic.Bool

	mu       sync.Mutex
	leader   *sequencer.Leader // nil unless this node leads
	serves   *leaderHost       // from a takeover until the last response
	retired  bool              // the log was deleted; a new Stream may have the same address
	checked  time.Time         // start of the last check for deletion
	checking <-chan struct{}   // closed when that check ends, or after checkWait
	remote   string            // the last known leader, or ""
	timeouts int               // its consecutive timeouts
}

// Log returns the stream's log, for tests that inspect it.
func (s *Stream) Log() *jslog.Log { return s.log }

// Addr returns the stream's address.
func (s *Stream) Addr() nova.Addr { return s.log.Addr() }

// MaxBatchBytes returns the size up to which every batch fits into a message of the log.
func (s *Stream) MaxBatchBytes() int { return frame.MaxBatch(s.log.MaxMessage()) }

// leading returns the leader if it is running on this node.
func (s *Stream) leading() (local, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.leader == nil {
		return local{}, false
	}
	select {
	case <-s.leader.Done():
		return local{}, false
	default:
		return local{s.leader, s.serves}, true
	}
}

// errNoLeader means that a forwarded request had no responders: the node is down or no longer leads. Nothing was delivered.
var errNoLeader = errors.New("the leader's node does not answer")

// errUnanswered is a timeout of a forwarded request that changes nothing, and so can be retried.
var errUnanswered = errors.New("no answer from the leader's node")

// leaderClient is a stream's leader, on this node or another.
type leaderClient interface {
	Append(ctx context.Context, a sequencer.Append) (sequencer.Result, error)
	Fence(ctx context.Context, token string) (nova.Position, error)
	Elect(ctx context.Context, b Ballot) (elect.Seen, error)
	ReadState(ctx context.Context) (sequencer.State, error)
	open(ctx context.Context, token string) (session, error)
}

// session is a local or forwarded append session.
type session interface {
	Submit(ctx context.Context, records []nova.Record, match *uint64, done func(sequencer.Result)) error
	Tail() nova.Position
	Over() <-chan struct{}
	Err() error
	Close()
}

// attempts limits how often a request looks for the leader. Only requests that wrote nothing are retried.
const attempts = 4

// withLeader calls f with the stream's leader. It retries only if nothing was written: the leader was absent or superseded, or
// another node has recreated the stream.
func (s *Stream) withLeader(ctx context.Context, f func(leaderClient) error) error {
	if err := s.n.beginCall(); err != nil {
		return err
	}
	defer s.n.calls.Done()
	err := s.attempt(ctx, f)
	e := nova.As(err, nova.CodeUnavailable)
	if e != nil {
		s.suspect.Store(true)
	}
	mayBeWritten := e != nil && e.Indefinite()
	if err == nil || !s.wasDeleted(ctx, err) || mayBeWritten {
		return err
	}
	s.n.drop(s)
	again, reopenErr := s.n.Stream(ctx, s.log.Addr())
	if reopenErr != nil {
		return reopenErr
	}
	return again.attempt(ctx, f)
}

// attempt finds the leader and calls f. If several nodes take over at once, the losers retry.
func (s *Stream) attempt(ctx context.Context, f func(leaderClient) error) error {
	var dead string
	var lost error
	for range attempts {
		p, node, err := s.find(ctx, dead)
		if (errors.Is(err, jslog.ErrRefused) || errors.Is(err, sequencer.ErrTimeout)) && ctx.Err() == nil {
			lost = err
			continue
		}
		if err != nil {
			return err
		}
		err = f(p)
		if _, forwarded := p.(remote); forwarded && err != nil && ctx.Err() != nil {
			// A caller that leaves early says nothing about the leader, and all callers may do so. The probe waits long enough.
			s.n.probe(s.Addr().String(), s.writable)
		}
		switch {
		case errors.Is(err, errNoLeader):
			dead, lost = node, nil
		case errors.Is(err, errUnanswered):
			lost = err
		case superseded(err):
			lost = err
			s.forgetLeader(node)
			if l, here := p.(local); here {
				select {
				case <-l.Done():
				case <-ctx.Done():
					return err
				}
			}
		default:
			return err
		}
	}
	if lost != nil {
		return lost
	}
	return nova.NotWritten(fmt.Errorf("%w: node %s", errNoLeader, dead))
}

// superseded reports whether a leader was replaced before it wrote the request.
func superseded(err error) bool {
	e := nova.As(err, nova.CodeUnavailable)
	return e != nil && !e.Indefinite() && errors.Is(e.Err, sequencer.ErrSuperseded)
}

// maxTimeouts is the number of consecutive timeouts after which a leader is considered dead. Taking over from a live leader is
// safe, but ends its sessions.
const maxTimeouts = 2

// find returns the stream's leader and its node. If the log names no leader, or names dead, this node takes over.
func (s *Stream) find(ctx context.Context, dead string) (leaderClient, string, error) {
	if l, here := s.leading(); here {
		return l, s.n.id, nil
	}
	s.mu.Lock()
	known := s.remote
	if dead == "" && s.timeouts >= maxTimeouts {
		dead = known
	}
	s.mu.Unlock()
	if known != "" && known != dead {
		return remote{s, known}, known, nil
	}
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return nil, "", nova.NotWritten(ctx.Err())
	}
	if l, here := s.leading(); here {
		return l, s.n.id, nil
	}
	if s.isRetired() {
		return nil, "", fmt.Errorf("%w: it was deleted", jslog.ErrNotFound)
	}
	now, err := s.log.Leader(ctx)
	if err != nil {
		return nil, "", s.unavailable(err)
	}
	if now.Node != "" && now.Node != dead && now.Node != s.n.id {
		s.mu.Lock()
		s.remote, s.timeouts = now.Node, 0
		s.mu.Unlock()
		return remote{s, now.Node}, now.Node, nil
	}
	l, err := s.lead(ctx)
	if err != nil {
		return nil, "", s.unavailable(err)
	}
	return l, s.n.id, nil
}

// unavailable wraps err in nova.NotWritten unless the caller can act on it. It drops a deleted stream from the cache,
// because a recreated one is a different stream.
func (s *Stream) unavailable(err error) error {
	if errors.Is(err, jslog.ErrNotFound) {
		s.n.drop(s)
	}
	if errors.Is(err, jslog.ErrNotFound) || errors.Is(err, nova.ErrInvalid) {
		return err
	}
	if e := nova.As(err, nova.CodeUnavailable); e != nil {
		err = e.Err // avoid a second prefix
	}
	return nova.NotWritten(err)
}

// lead takes the stream over. It subscribes first, so that the node responds as soon as the log names it.
func (s *Stream) lead(ctx context.Context) (local, error) {
	s.mu.Lock()
	ended := s.serves
	s.mu.Unlock()
	if ended != nil {
		ended.unsubscribe() // otherwise both would respond, and the old one would claim that nothing was written
	}
	v, err := s.serve()
	if err != nil {
		return local{}, err
	}
	s.mu.Lock()
	s.leader, s.serves = nil, v
	s.mu.Unlock()
	l, err := sequencer.Start(ctx, leaderLog{sequencer.OfJetStream(s.log), s}, s.n.leaderOptions(v))
	if err != nil {
		v.close()
		go v.leave(err)
		return local{}, err
	}
	v.begin(l)
	s.mu.Lock()
	s.leader, s.remote, s.timeouts = l, "", 0
	s.mu.Unlock()
	s.n.o.Logger.Info("nova: became stream leader", "stream", s.log.Addr().String(), "node", s.n.id)
	if s.n.o.Events.Led != nil {
		s.n.o.Events.Led(s.log.Addr())
	}
	go s.watch(l, v)
	return local{l, v}, nil
}

// watch runs the periodic maintenance of a leader, and cleans up when it stops.
func (s *Stream) watch(l *sequencer.Leader, v *leaderHost) {
	t := time.NewTicker(s.n.o.RetainEvery)
	defer t.Stop()
	var r retained
	var idle time.Duration // since the last maintenance
	for {
		select {
		case <-t.C:
			idle += s.n.o.RetainEvery
			active := s.written.Swap(false) || v.hasSessions() // a session must learn of a deletion
			if active || r.due(s.n.o.Now) || idle >= idlePause(s.n.cached(), s.n.o.RetainEvery) {
				idle = 0
				until(l.Done(), s.n.o.RetainEvery, func(ctx context.Context) { s.maintain(ctx, &r) })
			}
			v.expire()
		case <-l.Done():
			v.close()
			s.mu.Lock()
			if s.leader == l {
				s.leader = nil
			}
			s.mu.Unlock()
			s.n.o.Logger.Info("nova: no longer stream leader", "stream", s.log.Addr().String(), "node", s.n.id, "why", l.Err())
			if s.n.o.Events.LeadEnded != nil {
				s.n.o.Events.LeadEnded(s.log.Addr(), l.Err())
			}
			v.leave(l.Err())
			return
		}
	}
}

// until runs f with a context that is canceled after a timeout or when done is closed.
func until(done <-chan struct{}, after time.Duration, f func(context.Context)) {
	ctx, cancel := context.WithTimeout(context.Background(), after)
	defer cancel()
	go func() {
		select {
		case <-done:
			cancel()
		case <-ctx.Done():
		}
	}()
	f(ctx)
}

// maintain checks that the stream exists and applies its retention.
func (s *Stream) maintain(ctx context.Context, r *retained) {
	s.mu.Lock()
	s.checked = time.Now()
	s.mu.Unlock()

	switch err := s.retain(ctx, r); {
	case errors.Is(err, jslog.ErrNotFound):
		s.n.drop(s)
	case err != nil:
		s.written.Store(true) // so that the next tick tries again
		if ctx.Err() == nil && s.n.nc.IsConnected() {
			s.n.o.Logger.Warn("nova: applying retention failed", "stream", s.log.Addr().String(), "err", err)
		}
	}
}

// retain applies the stream's current retention.
func (s *Stream) retain(ctx context.Context, r *retained) error {
	u, err := s.log.Usage(ctx)
	if err != nil {
		return err
	}

	r.observe(u)
	return r.apply(ctx, s.log, s.n.o.Now)
}

// Append appends one batch; see sequencer.Leader. It is one attempt.
func (s *Stream) Append(ctx context.Context, a sequencer.Append) (r sequencer.Result, err error) {
	err = s.withLeader(ctx, func(p leaderClient) error {
		r, err = p.Append(ctx, a)
		return err
	})
	return r, err
}

// Fence installs a token; see sequencer.Leader.
func (s *Stream) Fence(ctx context.Context, token string) (tail nova.Position, err error) {
	if err := nova.CheckToken(token); err != nil {
		return tail, err
	}
	if err := elect.CheckManual(token); err != nil {
		return tail, fmt.Errorf("%w: the fencing token: %w", nova.ErrInvalid, err)
	}
	err = s.withLeader(ctx, func(p leaderClient) error {
		tail, err = p.Fence(ctx, token)
		return err
	})
	return tail, err
}

// Trim removes the whole frames before a record, and returns the position of the oldest remaining record.
func (s *Stream) Trim(ctx context.Context, record uint64) (nova.Position, error) {
	var first nova.Position
	err := s.n.change(func() error {
		seq, _, err := reader.FrameOf(ctx, s.logFor(Start{N: record}), record)
		if err == nil {
			err = s.log.PurgeBefore(ctx, seq)
		}
		if err == nil {
			first, _, err = reader.Bounds(ctx, s.log)
		}
		return err
	})
	return first, err
}

// Details is a stream's configuration and current state.
type Details struct {
	Description
	sequencer.State
	First  nova.Position
	Leader string
}

// Describe returns the stream's configuration and current state.
func (s *Stream) Describe(ctx context.Context) (d Details, err error) {
	if d.State, err = s.ReadState(ctx); err != nil {
		return d, err
	}
	if d.Description, err = s.log.Describe(ctx); err != nil {
		return d, err
	}
	if d.First, _, err = reader.Bounds(ctx, s.log); err != nil {
		return d, err
	}
	d.Leader, err = s.Leader(ctx)
	return d, err
}

// Leader returns the node that the log names as leader, or "". The result may be stale.
func (s *Stream) Leader(ctx context.Context) (string, error) {
	e, err := s.log.Leader(ctx)
	return e.Node, err
}

// recordResponse records whether the leader's node responded in time.
func (s *Stream) recordResponse(node string, yes bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.remote != node:
	case yes:
		s.timeouts = 0
	default:
		s.timeouts++
	}
}

// forgetLeader clears the cached leader if it is node.
func (s *Stream) forgetLeader(node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.remote == node {
		s.remote, s.timeouts = "", 0
	}
}

// mapNoResponders maps nats.ErrNoResponders to errNoLeader.
func mapNoResponders(err error) error {
	if errors.Is(err, nats.ErrNoResponders) {
		return errNoLeader
	}
	return err
}
