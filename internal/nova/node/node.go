// Package node implements the operations on streams for one server. A node leads some streams, and forwards requests for the
// others to their leaders over NATS. [ErrorOf] converts its errors for clients.
package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"
	"golang.org/x/sync/singleflight"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/reader"
	"github.com/typedfold/fold/internal/nova/sequencer"
)

// These types of lower packages are part of the node's API, so that its callers import none of those packages.
type (
	Append       = sequencer.Append
	Result       = sequencer.Result
	LeaderEvents = sequencer.Events
	Committed    = sequencer.Committed
	Config       = jslog.Config
	Retention    = jslog.Retention
	Description  = jslog.Description
	Start        = reader.Start
	StartKind    = reader.StartKind
	Records      = reader.Records
	Out          = reader.Out
	Each         = reader.Each
)

// The kinds of Start besides the default, a sequence number.
const (
	FromSeq  = reader.FromSeq
	FromTail = reader.FromTail
	FromTime = reader.FromTime
)

// Options configures a node. Zero values select the defaults.
type Options struct {
	// Window, AckTimeout, RecoverTimeout and MaxBytes are passed to sequencer.Options.
	Window                     int
	AckTimeout, RecoverTimeout time.Duration
	MaxBytes                   int
	// ForwardTimeout limits the wait for a leader on another node; default 5 s.
	ForwardTimeout time.Duration
	// RetryFor is how long a request that NATS does not answer is repeated; default 12 s.
	RetryFor time.Duration
	// ReadTimeout is how long a read that does not follow waits for the log; default 30 s.
	ReadTimeout time.Duration
	// RetainEvery is how often retention is applied while frames are due; default 10 s.
	RetainEvery time.Duration
	Logger      *slog.Logger // default slog.Default()
	// Now is the clock for record timestamps and retention; default time.Now.
	Now func() time.Time
	// Events holds optional callbacks.
	Events Events
}

// Events are optional callbacks for a node's activity. They must not block.
type Events struct {
	// Led is called when the node becomes a stream's leader.
	Led func(nova.Addr)
	// LeadEnded is called when the node loses or releases the leadership.
	LeadEnded func(a nova.Addr, why error)
	// Leader is called before a takeover, and returns the callbacks for the new leader.
	Leader func(nova.Addr) sequencer.Events
}

// Validate returns an error if an option is invalid.
func (o Options) Validate() error {
	if d := min(o.ForwardTimeout, o.RetainEvery, o.RetryFor, o.ReadTimeout); d < 0 {
		return fmt.Errorf("nova node: negative duration %v; use 0 for the default", d)
	}
	leader := sequencer.Options{Node: "node", Window: o.Window, MaxBytes: o.MaxBytes, AckTimeout: o.AckTimeout, RecoverTimeout: o.RecoverTimeout}
	if err := leader.Validate(); err != nil {
		return fmt.Errorf("nova node: %w", err)
	}
	return nil
}

// Node serves streams. It is safe for concurrent use.
type Node struct {
	nc     *nats.Conn
	logs   *jslog.Client
	id     string
	o      Options
	done   chan struct{}      // closed by Close
	probes singleflight.Group // of NATS and of each stream
	calls  sync.WaitGroup     // that wait for their outcome; see beginCall
	ends   *nats.Subscription // to subjectEnded
	waits  sync.Map           // the set of *wait
	chains sync.Map           // the set of *chain

	mu      sync.Mutex
	streams map[nova.Addr]*Stream
	turns   map[nova.Addr]chan struct{} // takeover locks, which outlive a deleted stream
	closed  bool
}

// New returns a node on nc, which it does not close. nc must have nats.ReconnectBufSize(-1), so that a write is sent
// immediately or never.
func New(nc *nats.Conn, js jetstream.JetStream, o Options) (*Node, error) {
	if nc.Opts.ReconnectBufSize >= 0 {
		return nil, errors.New("nova node: the connection buffers writes while reconnecting; use nats.ReconnectBufSize(-1)")
	}
	if err := o.Validate(); err != nil {
		return nil, err
	}
	o.ForwardTimeout = cmp.Or(o.ForwardTimeout, 5*time.Second)
	o.ReadTimeout = cmp.Or(o.ReadTimeout, 30*time.Second)
	o.RetainEvery = cmp.Or(o.RetainEvery, 10*time.Second)
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	n := &Node{
		nc: nc, logs: jslog.NewClient(nc, js, cmp.Or(o.RetryFor, 12*time.Second)), id: nuid.Next(), o: o, done: make(chan struct{}),
		streams: map[nova.Addr]*Stream{}, turns: map[nova.Addr]chan struct{}{},
	}
	var err error
	if n.ends, err = nc.Subscribe(subjectEnded, n.leadEnded); err != nil {
		return nil, fmt.Errorf("nova node: subscribe to %s: %w", subjectEnded, err)
	}
	if err := n.startSweeper(jslog.NewClient(nc, js, 0), jsapi.Prefix(js)); err != nil {
		_ = n.ends.Unsubscribe() // fails only with the connection
		return nil, err
	}
	go n.followConnection(nc.StatusChanged(nats.RECONNECTING, nats.CONNECTED, nats.CLOSED))
	return n, nil
}

// ID returns the node's name in the log. It changes with each start.
func (n *Node) ID() string { return n.id }

// ErrClosed is returned after Close.
var ErrClosed = errors.New("node closed")

// Stream returns the stream at an address. It fails with jslog.ErrNotFound if there is none, and with nova.CodeUnavailable
// if NATS is unreachable.
func (n *Node) Stream(ctx context.Context, a nova.Addr) (*Stream, error) {
	if err := a.Validate(); err != nil {
		return nil, err
	}
	n.mu.Lock()
	s, ok := n.streams[a]
	closed := n.closed
	n.mu.Unlock()
	switch {
	case closed:
		return nil, nova.NotWritten(ErrClosed)
	case ok:
		s.checkIfDue(n.o.RetainEvery)
		return s, nil
	}
	log, err := n.logs.Open(ctx, a)
	switch {
	case errors.Is(err, jslog.ErrNotFound), errors.Is(err, jslog.ErrDamaged):
		return nil, err
	case err != nil:
		return nil, nova.NotWritten(err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return nil, nova.NotWritten(ErrClosed)
	}
	if s, ok := n.streams[a]; ok {
		return s, nil
	}
	if n.turns[a] == nil {
		n.turns[a] = make(chan struct{}, 1)
	}
	s = &Stream{n: n, log: log, turn: n.turns[a], checked: time.Now()}
	n.streams[a] = s
	return s, nil
}

// Create creates a stream. It retries for a while if the cluster is busy.
func (n *Node) Create(ctx context.Context, a nova.Addr, c jslog.Config) error {
	if err := c.Validate(); err != nil {
		return err
	}
	return n.change(func() error { return n.create(ctx, a, c) })
}

func (n *Node) create(ctx context.Context, a nova.Addr, c jslog.Config) error {
	_, err := n.logs.Create(ctx, a, c)
	mayExist := errors.Is(err, jslog.ErrMayExist)
	if errors.Is(err, jslog.ErrBusy) {
		err = fmt.Errorf("%w; each of the %d replicas needs its own server", err, max(c.Replicas, 1))
	} else if !mayExist && !errors.Is(err, nats.ErrReconnectBufExceeded) {
		return err
	}
	return nova.Unavailable(err, mayExist)
}

// Delete deletes a stream. It tells the other nodes, and one that misses this notices at its next write or check.
func (n *Node) Delete(ctx context.Context, a nova.Addr) error {
	if err := a.Validate(); err != nil {
		return err
	}
	return n.change(func() error {
		defer n.forget(a)
		err := n.logs.Delete(ctx, a)
		_ = n.nc.Publish(subjectEnded, []byte(deleted+" "+a.String())) // a failed request may have taken effect too
		return err
	})
}

// List returns the streams of a namespace, or of all namespaces if it is "".
func (n *Node) List(ctx context.Context, namespace string) ([]jslog.Description, error) {
	return n.logs.List(ctx, namespace)
}

// cached returns the number of streams that the node has open.
func (n *Node) cached() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.streams)
}

// forget drops the cached stream at an address.
func (n *Node) forget(a nova.Addr) {
	n.mu.Lock()
	s := n.streams[a]
	n.mu.Unlock()
	if s != nil {
		n.drop(s)
	}
}

// drop removes a deleted stream from the cache and stops its local leader.
func (n *Node) drop(s *Stream) {
	s.retire()
	n.mu.Lock()
	defer n.mu.Unlock()
	if a := s.log.Addr(); n.streams[a] == s {
		delete(n.streams, a)
	}
}

// Close refuses new calls, waits for the outcome of running ones, and releases every stream that the node leads. When
// it returns nil, NATS has the response to each request of another node, so the connection may be closed. It waits
// until ctx is done.
func (n *Node) Close(ctx context.Context) error {
	n.mu.Lock()
	if !n.closed {
		close(n.done)
	}
	n.closed = true
	streams := n.streams
	n.streams = nil
	n.mu.Unlock()
	errs := make(chan error, len(streams)+1)
	if err := n.awaitCalls(ctx); err != nil {
		errs <- fmt.Errorf("wait for running calls: %w", err)
	}
	_ = n.ends.Unsubscribe() // fails only with the connection, or after an earlier Close
	var wg sync.WaitGroup
	for a, s := range streams {
		wg.Go(func() {
			if err := s.close(ctx); err != nil {
				errs <- fmt.Errorf("release %s: %w", a, err)
			}
		})
	}
	wg.Wait()
	close(errs)
	var all []error
	for err := range errs {
		all = append(all, err)
	}
	return errors.Join(all...)
}

// Leads returns the number of streams that the node leads.
func (n *Node) Leads() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	leads := 0
	for _, s := range n.streams {
		if _, here := s.leading(); here {
			leads++
		}
	}
	return leads
}

func (n *Node) leaderOptions(v *leaderHost) sequencer.Options {
	var e sequencer.Events
	if n.o.Events.Leader != nil {
		e = n.o.Events.Leader(v.s.log.Addr())
	}
	onFenced := e.Fenced
	e.Fenced = func(token string, fence uint64) {
		v.fenced(token, fence)
		if onFenced != nil {
			onFenced(token, fence)
		}
	}
	recovering := e.Recovering
	e.Recovering = func(err error) {
		v.s.suspect.Store(true)
		if recovering != nil {
			recovering(err)
		}
	}
	return sequencer.Options{
		Node: n.id, Window: n.o.Window, AckTimeout: n.o.AckTimeout, RecoverTimeout: n.o.RecoverTimeout, MaxBytes: n.o.MaxBytes, Now: n.o.Now,
		Events: e,
	}
}
