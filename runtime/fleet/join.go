package fleet

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"regexp"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/buildinfo"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// A node writes its entry every minHeartbeat, or pace.Heartbeat for each node if that is longer.
	minHeartbeat = 10 * time.Second
	// A short ForgetAfter lowers minHeartbeat so that it spans beatsToForget intervals, down to fastestHeartbeat.
	beatsToForget, fastestHeartbeat = 5, time.Second
	// maxOverlap is how long a process may share its name with the one that it replaces.
	maxOverlap = 10 * time.Minute
	// denialWait is the time for the report of a denial to reach the connection's error handler.
	denialWait = 100 * time.Millisecond
	// beatTimeout bounds a heartbeat. It is shorter than the time after which natskv moves the connection to another
	// server, which a roster without a leader is no reason for.
	beatTimeout = 3 * time.Second
	// leaveTimeout bounds what a node adds to Fold.Close.
	leaveTimeout = 2 * time.Second

	maxLabels, maxLabelBytes = 16, 128
)

// Member describes a node to its fleet.
type Member struct {
	// Name must be unique in the fleet, and should stay the same across restarts. It has up to 128 of A-Z a-z 0-9 - _ / and
	// single dots between them. The default is the host's name.
	Name string
	// Labels select nodes; see [Where]. There may be 16, with names and values of up to 128 bytes. The label "version"
	// replaces the version of the program's main module.
	Labels map[string]string
	// ForgetAfter is how long the node is waited for after its last heartbeat, by the server's clock. The other nodes then
	// remove it from the roster unless it answers. They allow it at least four heartbeats, and time to come back after an
	// outage. With 0 it is missing until it is back or [Fleet.Forget] removes it.
	ForgetAfter time.Duration
	// Overlaps means that this process replaces a running one of the same name. For up to 10 minutes, a wait then covers
	// both instead of failing. The option Overlap of the module's root package sets it.
	Overlaps bool
	// Strict makes Status.Ready fail whenever a wait could have passed without this node. The option StrictReadiness of the
	// module's root package sets it.
	Strict bool
	// Logger gets a warning if the node can't leave; default slog.Default(). The fold logs the other failures.
	Logger *slog.Logger
}

var nodeName = regexp.MustCompile(`^[\w/-]+(\.[\w/-]+)*$`)

func (m Member) entry() (entry, error) {
	if m.Name == "" {
		m.Name, _ = os.Hostname() // without one, the next check fails
	}
	if len(m.Name) > maxLabelBytes || !nodeName.MatchString(m.Name) || kv.Reserved(m.Name) {
		return entry{}, fmt.Errorf("node name %.140q: use up to %d of A-Z a-z 0-9 - _ / and single dots between them", m.Name, maxLabelBytes)
	}
	if m.ForgetAfter < 0 {
		return entry{}, fmt.Errorf("ForgetAfter is %v; use a positive time, or 0 for never", m.ForgetAfter)
	}
	version, _ := buildinfo.Versions()
	e := entry{Name: m.Name, Instance: rand.Text(), Labels: maps.Clone(m.Labels), Version: cmp.Or(m.Labels["version"], version)}
	e.ForgetAfter, e.Strict = m.ForgetAfter, m.Strict
	for name, value := range m.Labels {
		if name == "" || max(len(name), len(value)) > maxLabelBytes {
			return e, fmt.Errorf("label %.140q: its name must have 1 to %d bytes, and its value at most as many", name, maxLabelBytes)
		}
	}
	if b, _ := json.Marshal(e); len(m.Labels) > maxLabels || len(b) > sidebucket.MaxEntryBytes-512 {
		return e, fmt.Errorf("%d labels in %d bytes; at most %d in %d fit", len(m.Labels), len(b), maxLabels, sidebucket.MaxEntryBytes-512)
	}
	return e, nil
}

// node keeps a fold's entry in the roster. Only its task uses it.
type node struct {
	*responder
	js     jetstream.JetStream
	bucket string
	log    *slog.Logger

	began time.Time
	// retry is the next pause of a node that has no entry yet, or is strict and has no lease.
	retry time.Duration
	// keeping starts the task that maintains the roster.
	keeping sync.Once

	origin  *origin // nil until the bucket was found
	roster  *roster
	created time.Time // of the roster, or zero while the node has none
	subs    []*nats.Subscription
	written entry // its key is empty while the node has no entry
	denied  bool  // the last heartbeat lacked a permission
	ahead   lookAhead
	// rival is true if another process had the node's name at the last claim, and answered.
	rival  bool
	lease  lease
	swept  sweeper
	status runtime.FleetStatus
	// permitted ends when the server denies one of subs, and unwatch releases it. Both are set while subs is.
	permitted context.Context
	unwatch   func()
	// The node does not try to create or to enlarge the roster before these times.
	createAfter, growAfter time.Time
}

// Join makes a fold a node of its bucket's fleet until the fold is closed. Close the fold before the connection, so that
// the node can leave the roster.
//
// Join fails only for invalid arguments. If the connection is up it waits for one attempt, which ctx can cut short. If NATS
// is down or denies a permission, the fold runs on, the node keeps trying, and Status.Fleet has the reason.
func Join(ctx context.Context, js jetstream.JetStream, bucket string, f *runtime.Fold, m Member) error {
	n, err := newNode(js, bucket, f, m)
	if err != nil {
		return err
	}
	return n.join(ctx)
}

func newNode(js jetstream.JetStream, bucket string, f *runtime.Fold, m Member) (*node, error) {
	self, err := m.entry()
	if err == nil && f.Status().Fleet != nil {
		err = errors.New("the node has joined already")
	}
	if err != nil {
		return nil, fmt.Errorf("join the fleet of bucket %q: %w", bucket, err)
	}
	n := &node{responder: newResponder(f, self), js: js, bucket: bucket, log: cmp.Or(m.Logger, slog.Default())}
	n.overlaps.Store(m.Overlaps)
	n.status = runtime.FleetStatus{Name: self.Name, Labels: self.Labels, Version: self.Version, Strict: m.Strict, Error: "joining"}
	return n, nil
}

func (n *node) join(ctx context.Context) error {
	f := n.fold
	n.began = time.Now()
	f.ReportFleet(n.status)
	tasks := core.Tasks(f)
	if tasks.Stopped() {
		return fmt.Errorf("join the fleet of bucket %q: %w", n.bucket, store.ErrClosed)
	}
	tried := n.addTo(context.WithoutCancel(ctx), tasks)
	if f.Status().Resumed && natsdial.Status(n.js.Conn()) == nats.CONNECTING { // the attempt would wait for the dial
		return nil
	}
	select {
	case <-tried:
	case <-ctx.Done():
	}
	return nil
}

// addTo starts to answer questions and to write the node's entry. tried is closed after the first attempt.
func (n *node) addTo(ctx context.Context, g *task.Group) (tried <-chan struct{}) {
	answering, stopAnswering := context.WithCancel(ctx)
	n.start(answering)
	n.noteCuts(answering, n.js.Conn())
	n.retry = time.Second
	first, endFirst := context.WithCancel(ctx)
	roster := g.Failures.Reporter(failure.Roster)
	g.Add(task.Task{
		Name: "roster",
		Do: func(ctx context.Context) (task.Next, error) {
			defer endFirst() // after the report, so that the status has it when Join returns
			next, err := n.attempt(ctx)
			if ctx.Err() == nil {
				n.report(roster, err)
			}
			return next, err
		},
		Finish: func() {
			endFirst()
			n.limitLease(time.Time{})
			stopAnswering()
			n.leave(ctx)
		},
	})
	return first.Done()
}

// attempt writes the node's entry, and removes those of dead nodes.
func (n *node) attempt(ctx context.Context) (task.Next, error) {
	var reached *jetstream.StreamInfo
	pause, err := time.Second, error(nats.ErrDisconnected)
	if n.js.Conn().IsConnected() {
		n.lease.offered = time.Time{}
		reached, err = n.beat(ctx)
		pause = n.interval()
		switch {
		case errors.Is(err, nats.ErrPermissionViolation):
		case reached == nil && n.lacksLease() && n.retry < pause: // it is out of service meanwhile
			pause, n.retry = n.retry, 3*n.retry
		case n.written.key != "": // other nodes judge the entry by this interval
			pause = n.written.Every
		case n.retry < pause: // no wait includes it yet
			pause, n.retry = n.retry, 3*n.retry
		}
	}
	n.status.Error, n.status.Hint = "", runtime.Hint(err)
	if err != nil {
		n.status.Error = err.Error()
	}
	next := task.After(pace.Jitter(pause))
	next.Denied = errors.Is(err, nats.ErrPermissionViolation)
	if reached == nil {
		n.swept = sweeper{}
		return next, err
	}
	n.extendLease(ctx, pause)
	n.keeping.Do(func() { n.roster.set.Keep(core.Tasks(n.fold), sidebucket.Roster) })
	madeRoom, unswept := n.sweep(ctx, reached, pause)
	if madeRoom && isFull(err) {
		next = task.After(0)
	}
	return next, cmp.Or(err, unswept)
}

// interval returns the time until the next heartbeat. The bucket's consumers stand in for the roster's size until the
// node has found the roster.
func (n *node) interval() time.Duration {
	least, nodes := minHeartbeat, int(n.status.Nodes)
	if d := n.self.ForgetAfter; d > 0 {
		least = min(least, max(d/beatsToForget, fastestHeartbeat))
	}
	if nodes == 0 && n.created.IsZero() && n.origin != nil {
		nodes = n.origin.consumers
	}
	return pace.Interval(least, pace.Heartbeat, nodes)
}

// report publishes the result of an attempt. The fold reports a lost connection by itself.
func (n *node) report(to *failure.Reporter, err error) {
	if !errors.Is(err, nats.ErrDisconnected) {
		to.Report(err)
	}
	n.fold.ReportFleet(n.status)
}

// beat writes the node's entry, even if it may not answer questions: it then shows as missing. It returns the roster's
// state if the node is fit to sweep it.
func (n *node) beat(ctx context.Context) (reached *jetstream.StreamInfo, err error) {
	ctx, cancel := context.WithTimeout(ctx, beatTimeout)
	defer cancel()
	if time.Since(n.began) > maxOverlap {
		n.overlaps.Store(false)
	}
	if err := n.locate(ctx); err != nil {
		return nil, err
	}
	n.origin.offer(n.responder)
	subscribed := n.subscribe(ctx)
	reached, err = n.register(ctx)
	if unsubscribed := subscribed(); unsubscribed != nil {
		n.unsubscribe()
		reached, err = nil, unsubscribed
	}
	if n.denied = errors.Is(err, nats.ErrPermissionViolation); n.denied {
		err = advised{err, "give the NATS user what this prints: fold permissions --role reader,node --bucket " +
			n.origin.bucket + jsapi.FlagText(jsapi.Prefix(n.origin.js))}
	}
	return reached, err
}

// locate finds the node's origin. It looks again while the bucket is absent, since that may come back as a mirror.
func (n *node) locate(ctx context.Context) error {
	if n.origin != nil && !n.origin.absent {
		return nil
	}
	o, err := findOriginWith(ctx, n.js, n.bucket, (*origin).lookUpQuickly, 1)
	if err != nil {
		return err
	}
	r, err := o.roster()
	if err != nil {
		return err
	}
	if n.origin == nil || n.origin.bucket != o.bucket || n.origin.domain != o.domain {
		n.unsubscribe()
		n.roster = r
		n.home.Store(&home{Domain: o.domain})
	}
	n.origin = o
	return nil
}

// subscribe subscribes to questions, and begins to check the permissions for them. The caller must call result, which
// waits for that check, and must unsubscribe if it fails.
//
// A server removes the subscriptions of a user who loses the permission, and does not restore them when the permission
// is back. So the node subscribes again after any denial.
func (n *node) subscribe(ctx context.Context) (result func() error) {
	var check errgroup.Group
	if n.subs != nil && n.permitted.Err() == nil {
		return check.Wait
	}

	n.unsubscribe()
	c := n.origin.channel
	subjects := []string{c.ask(everyone), c.ask(n.self.Instance)}
	reply := natsperm.FleetReply(c.bucket) + n.self.Instance
	n.permitted, n.unwatch = natsperm.Watch(context.WithoutCancel(ctx), c.nc, subjects...)
	ctx, stop := natsperm.Watch(ctx, c.nc, append(subjects, reply)...)
	for _, subject := range subjects {
		sub, err := c.nc.Subscribe(subject, func(msg *nats.Msg) { n.receive(c, msg) })
		if err != nil {
			stop()
			return func() error { return err }
		}
		n.subs = append(n.subs, sub)
	}
	check.Go(func() error {
		defer stop()
		return n.pingSelf(ctx, c, reply)
	})
	return check.Wait
}

// pingSelf returns an error if the node can't receive a question or publish to reply.
func (n *node) pingSelf(ctx context.Context, c channel, reply string) error {
	if c.nc.Opts.NoEcho { // a ping would not pass the server
		err := cmp.Or(c.nc.Publish(reply, nil), c.nc.FlushWithContext(ctx))
		_ = backoff.Sleep(ctx, denialWait)
		return cmp.Or(context.Cause(ctx), err)
	}
	if answered, err := c.ping(ctx, n.self.Instance); answered || err != nil {
		return err
	}
	// The denial of a subscription may be reported after the ping has ended.
	_ = backoff.Sleep(ctx, denialWait)
	return natsperm.Cause(ctx, errors.New("the node does not receive its own ping"))
}

// stopListening keeps all further questions from the node.
func (n *node) stopListening() {
	n.unsubscribe()
	if n.origin != nil {
		n.origin.withdraw(n.responder)
	}
}

func (n *node) unsubscribe() {
	for _, sub := range n.subs {
		_ = sub.Unsubscribe() // fails only on a closed connection
	}
	if n.unwatch != nil {
		n.unwatch()
	}
	n.subs, n.permitted, n.unwatch = nil, nil, nil
}
