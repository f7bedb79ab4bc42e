// Package sequencer implements the leader of one stream. It assigns sequence numbers to batches, pipelines frames into the
// log, and acknowledges a batch only after the log has.
package sequencer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/runtime/protocol"
)

// Log is the storage that a leader writes to. See OfJetStream.
type Log interface {
	TakeOver(ctx context.Context, node string) (jslog.Epoch, error)
	Leader(ctx context.Context) (jslog.Epoch, error)
	Last(ctx context.Context) (jslog.Stored, error)
	From(ctx context.Context, seq uint64) (jslog.Stored, error)
	Begun(ctx context.Context) (bool, error)
	Begin(ctx context.Context) error
	CheckEmptied(ctx context.Context) error
	Current(ctx context.Context) error
	Replicated() bool
	Chain(node string, replies func(jslog.Reply)) (Chain, error)
	InFlight() int
	MaxMessage() int
}

// Chain sends messages; see jslog.Sender.
type Chain interface {
	Send(id uint64, m jslog.Message) error
	Close() error
}

// OfJetStream adapts a JetStream log to Log.
func OfJetStream(l *jslog.Log) Log { return jetStream{l} }

type jetStream struct{ *jslog.Log }

func (l jetStream) Chain(node string, replies func(jslog.Reply)) (Chain, error) {
	return l.Sender(node, replies)
}

// Options configures a leader. Zero values select the defaults.
type Options struct {
	// Node identifies the leader's process in the log. It must change with each start.
	Node string
	// Window is how many frames may be in flight; default 32, and at most what the log allows.
	Window int
	// AckTimeout is how long the log may take for one frame; default 5 s.
	AckTimeout time.Duration
	// RecoverTimeout limits the time from a failed write to the next stored frame; default 20 s.
	RecoverTimeout time.Duration
	// MaxBytes limits the records that are queued or in flight; default 64 MiB. An eighth is reserved for unary appends.
	MaxBytes int
	// WindowBytes limits the bytes of frames in flight; default 2 MiB. One frame is always allowed.
	WindowBytes int
	// Now is the clock of timestamps; default time.Now.
	Now func() time.Time
	// Events holds optional callbacks.
	Events Events
}

// Validate returns an error if an option is invalid.
func (o Options) Validate() error {
	switch {
	case o.Node == "":
		return errors.New("a leader needs a node name")
	case o.Window < 0:
		return fmt.Errorf("negative Window %d; use 0 for the default of %d", o.Window, jslog.DefaultWindow)
	case o.WindowBytes < 0:
		return fmt.Errorf("negative WindowBytes %d; use 0 for the default of %d", o.WindowBytes, DefaultWindowBytes)
	case o.MaxBytes < 0:
		return fmt.Errorf("negative MaxBytes %d; use 0 for the default of %d", o.MaxBytes, DefaultMaxBytes)
	case o.AckTimeout < 0 || o.RecoverTimeout < 0:
		return fmt.Errorf("negative timeout: AckTimeout %v, RecoverTimeout %v; use 0 for the default", o.AckTimeout, o.RecoverTimeout)
	}
	return nil
}

// DefaultMaxBytes is the default of Options.MaxBytes.
const DefaultMaxBytes = 64 << 20

// DefaultWindowBytes is the default of Options.WindowBytes. A new batch may queue behind this many bytes.
const DefaultWindowBytes = 2 << 20

func (o Options) withDefaults() Options {
	o.Window = cmp.Or(o.Window, jslog.DefaultWindow)
	o.AckTimeout = cmp.Or(o.AckTimeout, 5*time.Second)
	o.RecoverTimeout = cmp.Or(o.RecoverTimeout, 20*time.Second)
	o.MaxBytes = cmp.Or(o.MaxBytes, DefaultMaxBytes)
	o.WindowBytes = cmp.Or(o.WindowBytes, DefaultWindowBytes)
	if o.Now == nil {
		o.Now = time.Now
	}
	return o
}

// unaryBytes returns the bytes reserved for unary appends.
func (o *Options) unaryBytes() int { return max(o.MaxBytes/8, 1) }

// Append is one batch to be admitted.
type Append struct {
	protocol.Append
	// Flow is the batch's session. Flows take turns.
	Flow Flow
	// Records are owned by the leader once submitted. It sets their timestamps.
	Records []nova.Record
}

// Result is the outcome of a batch. End is one past its last record. Err is nil, or a *nova.Error with CodeFenced,
// CodeMissed or CodeUnavailable.
type Result struct {
	Start, End nova.Position
	// Tail is the committed tail.
	Tail nova.Position
	Err  error
}

// State is a stream's state, confirmed by a write that was sent after it was requested.
type State struct {
	Tail  nova.Position
	Token string
	Fence uint64
}

// Leader leads one stream until it is stopped, or another node takes over. It is safe for concurrent use.
type Leader struct {
	log   Log
	o     Options
	chain Chain
	bytes *semaphore.Weighted // for sessions
	unary *semaphore.Weighted // for unary appends
	wake  chan struct{}
	ended chan struct{}
	limit int // of a frame's payload

	mu    sync.Mutex
	queue []item
	flow  uint64 // the newest
	// submitted counts what was put into the queue.
	submitted uint64
	replies   []jslog.Reply
	closed    bool
	err       error

	// Only the loop's goroutine uses the fields below.
	epoch     jslog.Epoch
	window    int
	slot      int
	last      uint64 // expected log sequence of the last message sent
	nextID    uint64
	events    uint64      // logical clock that orders requests and the writes that confirm them
	cursor    frame.State // after all admitted batches
	committed frame.State
	waiting   flows   // to be admitted
	pending   []*link // sent, in order
	unsent    []*link
	failure   error     // the failure that blocks sending until recovery
	failedAt  time.Time // first failure since a message was stored
	tries     int       // recovery attempts since a message was stored
	beats     heartbeats
	stopping  bool
	released  bool
	buf       []byte
}

// item is one request in the queue; exactly one of the funcs is set.
type item struct {
	append   *Append
	appended func(Result)
	fence    *string
	vote     *vote
	onState  func(State, error)
	stop     bool
	number   uint64 // in the order of submission, from 1
	reservation
}

// Start takes the stream over and confirms the leadership. ctx applies only to starting.
func Start(ctx context.Context, log Log, o Options) (*Leader, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	l := &Leader{log: log, o: o.withDefaults(), wake: make(chan struct{}, 1), ended: make(chan struct{}), nextID: 1}
	l.bytes, l.unary = semaphore.NewWeighted(int64(l.o.MaxBytes-l.o.unaryBytes())), semaphore.NewWeighted(int64(l.o.unaryBytes()))
	l.limit = frameLimit(log.MaxMessage())
	var err error
	if l.chain, err = log.Chain(l.o.Node, l.replied); err != nil {
		return nil, err
	}
	state, err := l.begin(ctx)
	if err != nil {
		return nil, errors.Join(err, l.chain.Close())
	}
	l.cursor, l.committed = state, state
	go l.run()
	return l, nil
}

// begin takes the log over, after completing an interrupted creation.
func (l *Leader) begin(ctx context.Context) (frame.State, error) {
	for {
		seen, err := l.inspect(ctx)
		if err != nil {
			return frame.State{}, err
		}
		switch protocol.StartLog(seen) {
		case protocol.LogLeads:
			return l.lead(ctx)
		case protocol.LogBegins:
			if err := l.log.Begin(ctx); err != nil {
				return frame.State{}, err
			}
		default:
			if err := l.log.CheckEmptied(ctx); err != nil {
				return frame.State{}, err
			}
		}
	}
}

// inspect gathers the input of protocol.StartLog.
func (l *Leader) inspect(ctx context.Context) (seen protocol.LogStartSeen, err error) {
	if seen.Begun, err = l.log.Begun(ctx); err != nil || !seen.Begun {
		return seen, err
	}
	if !l.log.Replicated() { // its only server gives no stale answer, so there is nothing to wait for
		last, err := l.log.Last(ctx)
		seen.HasFrame = last.Seq > 0
		return seen, err
	}
	_, err = l.newest(ctx)
	seen.HasFrame = err == nil
	if errors.Is(err, errStaleRead) && ctx.Err() == nil {
		err = nil
	}
	return seen, err
}

// Done returns a channel that is closed when the leader has stopped.
func (l *Leader) Done() <-chan struct{} { return l.ended }

// Err returns why the leader stopped, or nil while it runs.
func (l *Leader) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

// Node returns the leader's name in the log.
func (l *Leader) Node() string { return l.o.Node }

// Submit queues a batch, and blocks while the leader is at MaxBytes. done is called once, on the leader's goroutine, and
// must not block. A flow's acknowledgments arrive in submission order.
func (l *Leader) Submit(ctx context.Context, a Append, done func(Result)) error {
	if err := l.check(&a); err != nil {
		return err
	}
	room, most := l.bytes, l.o.MaxBytes-l.o.unaryBytes()
	if a.Flow.id == 0 {
		room, most = l.unary, l.o.unaryBytes()
	}
	h := reservation{room: room, size: min(int64(nova.BatchBytes(a.Records)), int64(most))}
	if err := room.Acquire(ctx, h.size); err != nil {
		return nova.NotWritten(fmt.Errorf("wait for %d bytes of buffer space: %w", h.size, err))
	}
	return l.enqueue(item{append: &a, appended: done, reservation: h})
}

// NewFlow returns the flow for a new session.
func (l *Leader) NewFlow() Flow {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flow++
	return Flow{id: l.flow, after: l.submitted}
}

// reservation is a share of one of the leader's byte limits.
type reservation struct {
	room *semaphore.Weighted
	size int64
}

func (h reservation) release() {
	if h.size > 0 {
		h.room.Release(h.size)
	}
}

func (l *Leader) check(a *Append) error {
	return CheckBatch(&frame.Batch{Token: a.Token, Records: a.Records}, l.limit)
}

// CheckBatch returns nova.ErrInvalid if a batch is invalid or does not fit into a message of maxMessage bytes.
func CheckBatch(b *frame.Batch, maxMessage int) error {
	if err := nova.CheckToken(b.Token); err != nil {
		return err
	}
	if err := nova.CheckBatch(b.Records, nova.MaxBatchBytes); err != nil {
		return err
	}
	if n, most := frame.Head+frame.BatchSize(b), frameLimit(maxMessage); n > most {
		return fmt.Errorf("%w: the batch %s %d bytes, at most %d are allowed",
			nova.ErrInvalid, nova.TextTooLarge, n, most)
	}
	return nil
}

// frameLimit returns the largest frame for a log with the given message limit.
func frameLimit(maxMessage int) int { return min(maxMessage, nova.MaxFrameBytes) }

// Append submits a batch and waits for its result. If ctx is done first, the batch may still be stored.
func (l *Leader) Append(ctx context.Context, a Append) (Result, error) {
	got := make(chan Result, 1)
	if err := l.Submit(ctx, a, func(r Result) { got <- r }); err != nil {
		return Result{}, err
	}
	select {
	case r := <-got:
		return r, r.Err
	case <-ctx.Done():
		return Result{}, nova.MaybeWritten(ctx.Err())
	}
}

// Fence installs, rotates or clears the token, and returns the tail once that is stored. All records before the tail were
// admitted under earlier tokens. An equal token changes nothing.
func (l *Leader) Fence(ctx context.Context, token string) (nova.Position, error) {
	if err := nova.CheckToken(token); err != nil {
		return nova.Position{}, err
	}
	s, err := l.ask(ctx, item{fence: &token})
	return s.Tail, err
}

// ReadState returns the stream's state at some moment after the call began.
func (l *Leader) ReadState(ctx context.Context) (State, error) { return l.ask(ctx, item{}) }

func (l *Leader) ask(ctx context.Context, it item) (State, error) {
	type answer struct {
		s   State
		err error
	}
	got := make(chan answer, 1)
	it.onState = func(s State, err error) { got <- answer{s, err} }
	if err := l.enqueue(it); err != nil {
		return State{}, err
	}
	select {
	case a := <-got:
		return a.s, a.err
	case <-ctx.Done():
		return State{}, nova.Unavailable(ctx.Err(), it.fence != nil || it.vote != nil)
	}
}

// Stop rejects new requests, commits the admitted batches, releases the stream and stops the leader.
func (l *Leader) Stop(ctx context.Context) error {
	if err := l.enqueue(item{stop: true}); err != nil {
		return nil // it has ended
	}
	select {
	case <-l.ended:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("stop leader: %w", ctx.Err())
	}
}

func (l *Leader) enqueue(it item) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		it.release()
		return nova.NotWritten(l.err)
	}
	l.submitted++
	it.number = l.submitted
	l.queue = append(l.queue, it)
	l.signal()
	return nil
}

func (l *Leader) replied(r jslog.Reply) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.replies = append(l.replies, r)
	l.signal()
}

func (l *Leader) signal() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

var (
	// ErrSuperseded means that another node has taken the stream over.
	ErrSuperseded = errors.New("another node leads the stream")
	// ErrStopped means that Stop was called.
	ErrStopped = errors.New("leader stopped")
	// ErrUnproved means that the acknowledged write was sent before the request that it should confirm.
	ErrUnproved = errors.New("the lead is not proved")
	// ErrTimeout means that the log did not respond in time.
	ErrTimeout = errors.New("no answer from the log")
)
