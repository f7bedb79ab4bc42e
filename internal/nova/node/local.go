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
	h := &localSession{v: l.v, l: l.Leader, token: token, sessionEnd: sessionEnd{over: make(chan struct{})}}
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
