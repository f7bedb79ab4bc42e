package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/sequencer"
)

// Headers and operations of requests between nodes. Nodes of different versions exchange these values. User input goes in
// the body, because headers lose line breaks and surrounding spaces: a frame with one batch for an append, and the token for
// a fence or an open.
const (
	hdrOp      = "Nova-Op"
	hdrSession = "Nova-Session"
	hdrIndex   = "Nova-Index"
	hdrInbox   = "Nova-Inbox"

	opAppend    = "append"
	opFence     = "fence"
	opReadState = "stands"
	opOpen      = "open"
	opBatch     = "batch"
	opKeep      = "keep"
	opClose     = "close"
)

func (s *Stream) subject(node string) string {
	a := s.log.Addr()
	return "_NOVA." + node + "." + a.Namespace + "." + a.Stream
}

// response is the JSON response to a forwarded request. Kind identifies the error, and is empty on success.
type response struct {
	Start, End, Tail nova.Position
	Token            string `json:",omitempty"`
	Fence            uint64 `json:",omitempty"`
	Match            uint64 `json:",omitempty"`
	Beat             uint64 `json:",omitempty"`
	Resigned         bool   `json:",omitempty"`
	Kind             string `json:",omitempty"`
	Text             string `json:",omitempty"`
}

const (
	kindFenced     = "fenced"
	kindMissed     = "missed"
	kindInvalid    = "invalid"
	kindNothing    = "unavailable"
	kindSuperseded = "superseded"
	kindIndefinite = "indefinite"
)

func responseOf(r sequencer.Result, err error) response {
	a := response{Start: r.Start, End: r.End, Tail: r.Tail}
	switch e, coded := errors.AsType[*nova.Error](err); {
	case err == nil:
	case errors.Is(err, nova.ErrInvalid):
		a.Kind, a.Text = kindInvalid, err.Error()
	case !coded:
		a.Kind, a.Text = kindIndefinite, err.Error()
	case e.Code == nova.CodeFenced:
		a.Kind, a.Token = kindFenced, e.Installed
	case e.Code == nova.CodeMissed:
		a.Kind, a.Match, a.Tail = kindMissed, e.SeqNum, e.Tail
	case superseded(e), !e.Indefinite() && errors.Is(e.Err, sequencer.ErrStopped):
		a.Kind = kindSuperseded
	case e.Outcome == nova.NothingWritten:
		a.Kind, a.Text = kindNothing, e.Err.Error()
	default:
		a.Kind, a.Text = kindIndefinite, e.Err.Error()
	}
	return a
}

func (a *response) result() (sequencer.Result, error) {
	r := sequencer.Result{Start: a.Start, End: a.End, Tail: a.Tail}
	switch a.Kind {
	case "":
	case kindFenced:
		r.Err = nova.Fenced(a.Token)
	case kindMissed:
		r.Err = nova.Missed(a.Match, a.Tail)
	case kindInvalid:
		r.Err = fmt.Errorf("%w: %s", nova.ErrInvalid, a.Text)
	case kindSuperseded:
		r.Err = nova.NotWritten(sequencer.ErrSuperseded)
	case kindNothing:
		r.Err = nova.NotWritten(errors.New(a.Text))
	default:
		r.Err = nova.MaybeWritten(errors.New(a.Text))
	}
	return r, r.Err
}

// remote is a leader on another node.
type remote struct {
	s    *Stream
	node string
}

func (r remote) request(caller context.Context, m *nats.Msg) (*response, error) {
	ctx, cancel := context.WithTimeout(caller, r.s.n.o.ForwardTimeout)
	defer cancel()
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	defer r.onConnectionLoss(abort)()
	reply, err := natsperm.Request(ctx, r.s.n.nc, m)
	if denied, ok := errors.AsType[*natsperm.Error](err); ok {
		all := *denied
		if !all.Subscribe {
			all.Allow = "_NOVA.>" // a node has another name after each start
		}
		return nil, nova.Unavailable(&jslog.SetupError{Err: &all, Remedy: all.Hint()}, all.Subscribe)
	}
	if errors.Is(err, nats.ErrReconnectBufExceeded) { // not sent
		return nil, nova.NotWritten(err)
	}
	if err != nil {
		if err = mapNoResponders(err); errors.Is(err, errNoLeader) {
			return nil, err
		}
		if caller.Err() == nil {
			if cause := context.Cause(ctx); errors.Is(cause, errConnectionLost) {
				err = cause
			} else {
				r.s.recordResponse(r.node, false) // only a full timeout counts against the node
			}
			if op := m.Header.Get(hdrOp); op == opReadState || op == opOpen {
				return nil, nova.NotWritten(fmt.Errorf("%w %s: %w", errUnanswered, r.node, err))
			}
		}
		return nil, nova.MaybeWritten(err)
	}
	r.s.recordResponse(r.node, true)
	var a response
	if err := json.Unmarshal(reply.Data, &a); err != nil {
		return nil, nova.MaybeWritten(fmt.Errorf("decode response of node %s: %w", r.node, err))
	}
	return &a, nil
}

func (r remote) message(op string, body []byte) *nats.Msg {
	return &nats.Msg{Subject: r.s.subject(r.node), Header: nats.Header{hdrOp: {op}}, Data: body}
}

// batch builds the request for a batch. It checks the size here, because the connection would not send an oversized message
// for the leader to reject.
func (r remote) batch(op string, b *frame.Batch) (*nats.Msg, error) {
	if err := sequencer.CheckBatch(b, r.s.log.MaxMessage()); err != nil {
		return nil, err
	}
	return r.message(op, frame.Append(make([]byte, 0, frame.Head+frame.BatchSize(b)), &frame.Frame{Batches: []frame.Batch{*b}})), nil
}

func (r remote) Append(ctx context.Context, a sequencer.Append) (sequencer.Result, error) {
	m, err := r.batch(opAppend, &frame.Batch{Token: a.Token, HasMatch: a.HasMatch, Match: a.Match, Records: a.Records})
	if err != nil {
		return sequencer.Result{}, err
	}
	got, err := r.request(ctx, m)
	if err != nil {
		return sequencer.Result{}, err
	}
	return got.result()
}

func (r remote) Fence(ctx context.Context, token string) (nova.Position, error) {
	got, err := r.request(ctx, r.message(opFence, []byte(token)))
	if err != nil {
		return nova.Position{}, err
	}
	result, err := got.result()
	return result.Tail, err
}

func (r remote) ReadState(ctx context.Context) (sequencer.State, error) {
	got, err := r.request(ctx, r.message(opReadState, nil))
	if err != nil {
		if e := nova.As(err, nova.CodeUnavailable); e != nil {
			err = nova.NotWritten(e.Err) // reading the state changes nothing
		}
		return sequencer.State{}, err
	}
	result, err := got.result()
	return sequencer.State{Tail: result.Tail, Token: got.Token, Fence: got.Fence}, err
}

func (r remote) open(ctx context.Context, token string) (session, error) {
	f := &remoteSession{
		r: r, id: nuid.Next(), token: token, prefix: r.s.n.nc.NewInbox() + ".", waiting: map[uint64]func(sequencer.Result){}, lastSeen: time.Now(),
		over: make(chan struct{}),
	}
	var err error
	if f.sub, err = r.s.n.nc.Subscribe(f.prefix+"*", f.onResponse); err != nil {
		return nil, nova.NotWritten(err)
	}
	m := r.message(opOpen, []byte(token))
	m.Header[hdrSession], m.Header[hdrInbox] = []string{f.id}, []string{f.prefix + inboxEnded}
	got, err := r.request(ctx, m)
	var result sequencer.Result
	if err == nil {
		result, err = got.result()
	}
	if err != nil {
		_ = f.sub.Unsubscribe() // fails only with the connection
		return nil, err
	}
	f.tail = result.Tail
	f.mu.Lock()
	f.timer = time.AfterFunc(r.s.n.o.ForwardTimeout, f.checkAlive)
	f.mu.Unlock()
	return f, nil
}

// remoteSession is a session whose leader is on another node.
type remoteSession struct {
	r      remote
	id     string
	token  string
	tail   nova.Position
	prefix string
	sub    *nats.Subscription
	sessionEnd

	mu           sync.Mutex
	next         uint64
	waiting      map[uint64]func(sequencer.Result)
	err          error
	lastProgress time.Time // last batch result, or first batch after being idle
	lastSeen     time.Time // last message from the leader's node
	pinged       time.Time // when the pending keep-alive was sent; zero if there is none
	timer        *time.Timer
	unwatch      func() // set while batches wait; see onConnectionLoss
}

// Suffixes of a session's inbox. The results of batches use the batch's index instead.
const (
	inboxEnded = "over" // the session has ended
	inboxAlive = "kept" // response to a keep-alive
)

// errNotSubmitted rejects the batches after one that could not be submitted. They must not be stored without it.
var errNotSubmitted = errors.New("an earlier batch of the session was not submitted")

func (f *remoteSession) Tail() nova.Position { return f.tail }

func (f *remoteSession) Submit(_ context.Context, records []nova.Record, match *uint64, done func(sequencer.Result)) error {
	b := frame.Batch{Token: f.token, Records: records}
	if match != nil {
		b.HasMatch, b.Match = true, *match
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err != nil {
		return nova.NotWritten(f.err)
	}
	m, err := f.r.batch(opBatch, &b)
	if err != nil {
		f.err = errNotSubmitted
		return err
	}
	index := strconv.FormatUint(f.next, 10)
	m.Header[hdrSession], m.Header[hdrIndex], m.Reply = []string{f.id}, []string{index}, f.prefix+index
	if err := f.r.s.n.beginCall(); err != nil {
		f.err = errNotSubmitted
		return err
	}
	if f.unwatch == nil {
		f.unwatch = f.r.onConnectionLoss(func(err error) { f.fail(err, true) })
	}
	if err := f.r.s.n.nc.PublishMsg(m); err != nil {
		f.unwatchIfIdle()
		f.r.s.n.calls.Done()
		f.err = errNotSubmitted
		return nova.NotWritten(err)
	}
	if len(f.waiting) == 0 {
		f.lastProgress = time.Now()
	}
	f.waiting[f.next] = done
	f.next++
	return nil
}

// unwatchIfIdle lets a session with no batch in flight outlast a lost connection. The caller must hold mu.
func (f *remoteSession) unwatchIfIdle() {
	if len(f.waiting) == 0 && f.unwatch != nil {
		f.unwatch()
		f.unwatch = nil
	}
}

func (f *remoteSession) onResponse(m *nats.Msg) {
	var a response
	if len(m.Data) == 0 && m.Header.Get("Status") == "503" {
		a = response{Kind: kindNothing, Text: errNoLeader.Error()}
		f.r.s.forgetLeader(f.r.node)
	} else if err := json.Unmarshal(m.Data, &a); err != nil {
		a = response{Kind: kindIndefinite, Text: err.Error()}
	}
	r, err := a.result()
	name := m.Subject[len(f.prefix):]
	if name == inboxEnded || name == inboxAlive {
		f.mu.Lock()
		f.pinged, f.lastSeen = time.Time{}, time.Now()
		f.mu.Unlock()
		if err != nil {
			f.end(err)
		}
		return
	}
	index, err := strconv.ParseUint(name, 10, 64)
	if err != nil {
		return
	}
	f.mu.Lock()
	done := f.waiting[index]
	delete(f.waiting, index)
	f.unwatchIfIdle()
	f.lastProgress = time.Now()
	f.lastSeen = f.lastProgress
	f.mu.Unlock()
	if done != nil {
		done(r)
		f.r.s.n.calls.Done()
	}
}

// checkAlive ends the session if the leader has not responded for too long. It sends keep-alives while the session is idle,
// because a dead leader can't report a fence.
func (f *remoteSession) checkAlive() {
	timeout := f.r.s.n.o.ForwardTimeout
	f.mu.Lock()
	late := len(f.waiting) > 0 && time.Since(f.lastProgress) > 2*timeout || !f.pinged.IsZero() && time.Since(f.pinged) > 2*timeout
	if len(f.waiting) == 0 && f.pinged.IsZero() && time.Since(f.lastSeen) > 2*timeout && f.Err() == nil {
		f.pinged = time.Now()
		m := f.r.message(opKeep, nil)
		m.Header[hdrSession], m.Reply = []string{f.id}, f.prefix+inboxAlive
		_ = f.r.s.n.nc.PublishMsg(m) // a failure ends in the timeout above
	}
	if !late && (f.err == nil || len(f.waiting) > 0) { // after a failed send, earlier batches still need the timeout
		f.timer.Reset(timeout)
	}
	f.mu.Unlock()
	if late {
		f.r.s.recordResponse(f.r.node, false)
		f.fail(fmt.Errorf("node %s has not answered for %v", f.r.node, 2*timeout), true)
	}
}

func (f *remoteSession) fail(err error, indefinite bool) {
	f.mu.Lock()
	if f.err == nil {
		f.err = err
	}
	waiting := f.waiting
	f.waiting = map[uint64]func(sequencer.Result){}
	f.unwatchIfIdle()
	f.timer.Stop()
	f.mu.Unlock()
	for _, done := range waiting {
		done(sequencer.Result{Err: nova.Unavailable(err, indefinite)})
		f.r.s.n.calls.Done()
	}
	f.end(nova.NotWritten(err)) // every submitted batch has its result
}

func (f *remoteSession) Close() {
	f.fail(errors.New("session closed"), true)
	_ = f.sub.Unsubscribe()
	m := f.r.message(opClose, nil)
	m.Header[hdrSession] = []string{f.id}
	_ = f.r.s.n.nc.PublishMsg(m) // otherwise the leader drops the session later
}
