package node

import (
	"context"
	"sync"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/sequencer"
)

// local is a leader on this node.
type local struct {
	*sequencer.Leader
	v *leaderHost
}

func (l local) open(ctx context.Context, token string) (session, error) {
	h := &localSession{v: l.v, l: l.Leader, token: token, over: make(chan struct{})}
	_, err := l.v.admitSession(ctx, l.Leader, token, func(st sequencer.State) {
		h.flow, h.st = l.NewFlow(), st
		l.v.local[h] = struct{}{}
	})
	if err != nil {
		return nil, err
	}
	return h, nil
}

// sessionEnd records the end of a session and its cause.
type sessionEnd struct {
	once sync.Once
	over chan struct{}
	why  error // written before over is closed
}

func (e *sessionEnd) end(why error) {
	e.once.Do(func() {
		e.why = why
		close(e.over)
	})
}

func (e *sessionEnd) Over() <-chan struct{} { return e.over }

func (e *sessionEnd) Err() error {
	select {
	case <-e.over:
		return e.why
	default:
		return nil
	}
}

// localSession is a session whose leader is on this node.
type localSession struct {
	v     *leaderHost
	l     *sequencer.Leader
	flow  sequencer.Flow
	token string
	st    sequencer.State
	// failed is set once a batch could not be submitted.
	failed bool
	sessionEnd
}

func (h *localSession) Tail() nova.Position { return h.st.Tail }

func (h *localSession) Submit(ctx context.Context, records []nova.Record, match *uint64, done func(sequencer.Result)) error {
	if h.failed {
		return nova.NotWritten(errNotSubmitted)
	}
	a := sequencer.Append{Flow: h.flow, Records: records}
	a.Token, a.InSession, a.SessionFence = h.token, true, h.st.Fence
	if match != nil {
		a.HasMatch, a.Match = true, *match
	}
	err := h.l.Submit(ctx, a, done)
	h.failed = err != nil
	return err
}

func (h *localSession) Close() {
	h.v.mu.Lock()
	defer h.v.mu.Unlock()
	delete(h.v.local, h)
}

// Session is an open append session. Its batches are admitted in the order of Submit, under the token that opened it. It
// ends with its leader. It is not safe for concurrent use.
type Session struct{ s session }

// OpenSession opens a session under a fencing token, or none if it is "". A wrong token fails with nova.CodeFenced.
func (s *Stream) OpenSession(ctx context.Context, token string) (*Session, error) {
	if err := nova.CheckToken(token); err != nil {
		return nil, err
	}
	var opened session
	err := s.withLeader(ctx, func(p leaderClient) (err error) {
		opened, err = p.open(ctx, token)
		return err
	})
	if err != nil {
		return nil, err
	}
	return &Session{opened}, nil
}

// Tail returns the committed tail at the time the session was opened.
func (s *Session) Tail() nova.Position { return s.s.Tail() }

// Submit passes a batch to the leader. done is called once, on another goroutine, and must not block. Acknowledgments arrive
// in submission order. An error means that the batch was not submitted. Later batches then fail with nova.CodeUnavailable,
// because they must not be stored without it.
func (s *Session) Submit(ctx context.Context, records []nova.Record, match *uint64, done func(sequencer.Result)) error {
	return s.s.Submit(ctx, records, match, done)
}

// Over returns a channel that is closed when the session can admit no more batches: it is fenced out, or its leader has
// stopped or is unreachable. Batches admitted earlier still get their results.
func (s *Session) Over() <-chan struct{} { return s.s.Over() }

// Err returns nil while the session is open, and then an error with nova.CodeFenced or nova.CodeUnavailable.
func (s *Session) Err() error { return s.s.Err() }

// Close ends the session. It does not cancel submitted batches.
func (s *Session) Close() { s.s.Close() }
