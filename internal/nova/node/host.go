package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/sequencer"
	"github.com/typedfold/fold/runtime/protocol"
)

// leaderHost serves a stream that this node leads. It handles forwarded requests, and tracks open sessions so that a fence ends
// them immediately.
type leaderHost struct {
	s   *Stream
	sub *nats.Subscription

	ready  chan struct{} // closed when leader is set, or there is none
	leader *sequencer.Leader
	once   sync.Once

	stopping     atomic.Pointer[time.Time] // until when requests wait for the leader to release the stream
	forwarded    atomic.Bool               // another node has sent a request
	handlers     sync.WaitGroup            // goroutines that owe a response
	unsubscribe  func()                    // lets the requests that NATS has accepted through
	unsubscribed chan struct{}             // closed after the last call of handle
	left         chan struct{}             // closed when every request has its response

	mu       sync.Mutex
	sessions map[string]*hostedSession
	local    map[*localSession]struct{}
	token    string // of the latest committed fence
	fence    uint64 // its number; 0 is none
	over     bool   // the leadership has ended
	held     int    // bytes of forwarded batches that wait for the leader
}

// hostedSession is a session forwarded by another node. A batch out of order ends it.
type hostedSession struct {
	flow     sequencer.Flow
	token    string
	fence    uint64
	next     uint64
	inbox    string // subject on which to report its end
	lastSeen time.Time

	waiting  []*nats.Msg // in order of arrival
	draining bool        // a goroutine is draining waiting
}

func (s *Stream) serve() (*leaderHost, error) {
	v := &leaderHost{s: s, ready: make(chan struct{}), sessions: map[string]*hostedSession{}, local: map[*localSession]struct{}{}}
	sub, err := s.n.nc.Subscribe(s.subject(s.n.id), v.handle)
	if err != nil {
		return nil, fmt.Errorf("serve %s: %w", s.log.Addr(), err)
	}
	v.sub, v.unsubscribed, v.left = sub, make(chan struct{}), make(chan struct{})
	sub.SetClosedHandler(func(string) { close(v.unsubscribed) })
	v.unsubscribe = sync.OnceFunc(func() {
		if !s.n.nc.IsConnected() || sub.Drain() != nil {
			_ = sub.Unsubscribe() // fails only with the connection
		}
	})
	return v, nil
}

func (v *leaderHost) begin(l *sequencer.Leader) {
	v.leader = l
	v.once.Do(func() { close(v.ready) })
}

// close ends all sessions. The leader, if any, has stopped, so every submitted batch has its result.
func (v *leaderHost) close() {
	v.once.Do(func() { close(v.ready) })
	v.mu.Lock()
	v.over = true
	local, sessions := v.local, v.sessions
	v.local, v.sessions = nil, nil
	v.mu.Unlock()
	gone := nova.NotWritten(sequencer.ErrSuperseded)
	for h := range local {
		h.end(gone)
	}
	for _, s := range sessions {
		v.notifyEnd(s, gone)
	}
}

// fenced ends every session opened under an earlier fence. It runs on the leader's goroutine, so such a session's admitted
// batches have their results, and its later ones are rejected.
func (v *leaderHost) fenced(token string, fence uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.token, v.fence = token, fence
	why := nova.Fenced(token)
	for h := range v.local {
		if h.st.Fence < fence {
			h.end(why)
		}
	}
	for _, s := range v.sessions {
		if s.fence < fence {
			v.notifyEnd(s, why)
		}
	}
}

// notifyEnd reports the end of a session to its node. The message arrives after the session's results.
func (v *leaderHost) notifyEnd(s *hostedSession, why error) {
	b, err := json.Marshal(responseOf(sequencer.Result{}, why))
	if err == nil && s.inbox != "" {
		_ = v.s.n.nc.Publish(s.inbox, b) // if this is lost, the next batch fails instead
	}
}

// checkFence returns nil if a session opened under the fence is still valid. The caller must hold mu.
func (v *leaderHost) checkFence(fence uint64) error {
	switch {
	case v.over:
		return nova.NotWritten(sequencer.ErrSuperseded)
	case fence < v.fence:
		return nova.Fenced(v.token)
	}
	return nil
}

// sessionTTL is how long an inactive session is kept, in multiples of ForwardTimeout. A live node sends keep-alives more often.
const sessionTTL = 12

// expire drops the sessions of dead nodes.
func (v *leaderHost) expire() {
	v.mu.Lock()
	defer v.mu.Unlock()
	for id, s := range v.sessions {
		if time.Since(s.lastSeen) > sessionTTL*v.s.n.o.ForwardTimeout {
			delete(v.sessions, id)
		}
	}
}

func (v *leaderHost) hasSessions() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return len(v.local)+len(v.sessions) > 0
}

func (v *leaderHost) handle(m *nats.Msg) {
	v.forwarded.Store(true)
	<-v.ready
	l := v.leader
	if l == nil || v.awaitRelease() {
		respond(m, responseOf(sequencer.Result{}, nova.NotWritten(sequencer.ErrSuperseded)))
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), v.s.n.o.ForwardTimeout)
	switch m.Header.Get(hdrOp) {
	case opAppend:
		defer cancel()
		v.handleAppend(m)
	case opBatch, opClose:
		defer cancel()
		v.enqueue(m)
	case opKeep:
		defer cancel()
		respond(m, responseOf(sequencer.Result{}, v.keep(m)))
	case opFence:
		v.handlers.Go(func() {
			defer cancel()
			tail, err := l.Fence(ctx, string(m.Data))
			respond(m, responseOf(sequencer.Result{Tail: tail}, err))
		})
	case opElect:
		v.handlers.Go(func() {
			defer cancel()
			handleElect(ctx, l, m)
		})
	case opReadState, opOpen:
		v.handlers.Go(func() {
			defer cancel()
			v.handleState(ctx, l, m)
		})
	default:
		defer cancel()
		respond(m, response{Kind: kindInvalid, Text: "unknown operation " + strconv.Quote(m.Header.Get(hdrOp))})
	}
}

// errNoSession is returned for a session that the leader has dropped or never had.
var errNoSession = nova.NotWritten(errors.New("session not found on the leader"))

// keep handles a keep-alive.
func (v *leaderHost) keep(m *nats.Msg) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	s := v.sessions[m.Header.Get(hdrSession)]
	if s == nil {
		return errNoSession
	}
	s.lastSeen = time.Now()
	return v.checkFence(s.fence)
}

// drop removes the session that m belongs to.
func (v *leaderHost) drop(m *nats.Msg) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.sessions, m.Header.Get(hdrSession))
}

func (v *leaderHost) handleState(ctx context.Context, l *sequencer.Leader, m *nats.Msg) {
	var st sequencer.State
	var err error
	if m.Header.Get(hdrOp) == opOpen {
		st, err = v.open(ctx, l, m)
	} else {
		st, err = l.ReadState(ctx)
	}
	a := responseOf(sequencer.Result{Tail: st.Tail}, err)
	if err == nil {
		a.Token, a.Fence = st.Token, st.Fence
	}
	respond(m, a)
}

// open opens a session for another node.
func (v *leaderHost) open(ctx context.Context, l *sequencer.Leader, m *nats.Msg) (sequencer.State, error) {
	token := string(m.Data)
	return v.admitSession(ctx, l, token, func(st sequencer.State) {
		v.sessions[m.Header.Get(hdrSession)] = &hostedSession{
			flow: l.NewFlow(), token: token, fence: st.Fence, inbox: m.Header.Get(hdrInbox), lastSeen: time.Now(),
		}
	})
}

// stateReader is a leader that can confirm its stream's state.
type stateReader interface {
	ReadState(ctx context.Context) (sequencer.State, error)
}

// admitSession checks the token against the confirmed state, and calls take with that state while holding mu. If fences between
// the two steps have installed the same token again, it retries instead of rejecting the writer.
func (v *leaderHost) admitSession(ctx context.Context, l stateReader, token string, take func(sequencer.State)) (sequencer.State, error) {
	for {
		st, err := l.ReadState(ctx)
		if err == nil {
			err = admits(st, token)
		}
		if err != nil {
			return st, err
		}
		v.mu.Lock()
		err = v.checkFence(st.Fence)
		again := err != nil && !v.over && v.token == token
		if err == nil {
			take(st)
		}
		v.mu.Unlock()
		if !again {
			return st, err
		}
	}
}

// admits returns an error if the token may not open a session in a confirmed state.
func admits(st sequencer.State, token string) error {
	seen := protocol.AppendSeen{Leads: true, Installed: st.Token, Fence: st.Fence, Cursor: st.Tail.SeqNum}
	if protocol.AdmitAppend(protocol.Append{Token: token}, seen) != protocol.AppendAdmitted {
		return nova.Fenced(st.Token)
	}
	return nil
}

func (v *leaderHost) append(ctx context.Context, l *sequencer.Leader, m *nats.Msg) {
	a, err := v.parse(m)
	if err == nil {
		err = l.Submit(ctx, a, func(r sequencer.Result) { respond(m, responseOf(r, r.Err)) })
	}
	if err != nil {
		v.drop(m) // no batch may follow one that was not submitted
		respond(m, responseOf(sequencer.Result{}, err))
	}
}

func (v *leaderHost) parse(m *nats.Msg) (a sequencer.Append, err error) {
	f, err := frame.Parse(m.Data)
	if err != nil || len(f.Batches) != 1 {
		return a, fmt.Errorf("%w: %w", nova.ErrInvalid, errors.Join(err, errors.New("one batch was expected")))
	}
	b := &f.Batches[0]
	a.Records, a.Token, a.HasMatch, a.Match = b.Records, b.Token, b.HasMatch, b.Match
	if m.Header.Get(hdrOp) == opAppend {
		return a, nil
	}
	index, err := strconv.ParseUint(m.Header.Get(hdrIndex), 10, 64)
	if err != nil {
		return a, fmt.Errorf("%w: index of a batch: %w", nova.ErrInvalid, err)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	s := v.sessions[m.Header.Get(hdrSession)]
	if s == nil || s.next != index {
		delete(v.sessions, m.Header.Get(hdrSession))
		return a, nova.NotWritten(errors.New("a batch of the session is missing"))
	}
	s.next++
	s.lastSeen = time.Now()
	a.Flow, a.Token, a.InSession, a.SessionFence = s.flow, s.token, true, s.fence
	return a, nil
}

func respond(m *nats.Msg, a response) {
	b, err := json.Marshal(a)
	if err == nil && m.Reply != "" {
		_ = m.Respond(b) // the requester times out
	}
}
