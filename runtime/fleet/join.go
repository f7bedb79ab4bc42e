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

	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/internal/natsperm"
	"github.com/typedfold/fold/internal/sys/buildinfo"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// A node writes its entry every minHeartbeat, or pace.Heartbeat for each node if that is longer.
	minHeartbeat = 10 * time.Second
	// deniedPause is the least time between two attempts that the server denies.
	deniedPause = time.Minute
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
	// Logger gets one warning when the node can't join; default slog.Default().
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
	version, _ := buildinfo.Versions()
	e := entry{Name: m.Name, Instance: rand.Text(), Labels: maps.Clone(m.Labels), Version: cmp.Or(m.Labels["version"], version)}
	for name, value := range m.Labels {
		if name == "" || max(len(name), len(value)) > maxLabelBytes {
			return e, fmt.Errorf("label %.140q: its name must have 1 to %d bytes, and its value at most as many", name, maxLabelBytes)
		}
	}
	if b, _ := json.Marshal(e); len(m.Labels) > maxLabels || len(b) > maxEntryBytes-512 {
		return e, fmt.Errorf("%d labels in %d bytes; at most %d in %d fit", len(m.Labels), len(b), maxLabels, maxEntryBytes-512)
	}
	return e, nil
}

// node keeps a fold's entry in the roster. Only its run goroutine uses it.
type node struct {
	*responder
	js     jetstream.JetStream
	bucket string
	log    *slog.Logger

	origin    *origin // nil until the bucket was found
	roster    roster
	mayCreate bool
	subs      []*nats.Subscription
	written   entry // its key is empty while the node has no entry
	status    fold.FleetStatus
	warned    bool
}

// Join makes a fold a node of its bucket's fleet until the fold is closed. Close the fold before the connection, so that
// the node can leave the roster.
//
// Join fails only for invalid arguments. If the connection is up it waits for one attempt, which ctx can cut short. If NATS
// is down or denies a permission, the fold runs on, the node keeps trying, and Status.Fleet has the reason.
func Join(ctx context.Context, js jetstream.JetStream, bucket string, f *fold.Fold, m Member) error {
	self, err := m.entry()
	if err == nil && f.Status().Fleet != nil {
		err = errors.New("the fold has joined already")
	}
	if err != nil {
		return fmt.Errorf("join the fleet of bucket %q: %w", bucket, err)
	}
	n := &node{responder: newResponder(f, self), js: js, bucket: bucket, log: cmp.Or(m.Logger, slog.Default()), mayCreate: true}
	n.status = fold.FleetStatus{Name: self.Name, Labels: self.Labels, Version: self.Version, Error: "joining"}
	f.ReportFleet(n.status)
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	tried, left := make(chan struct{}), make(chan struct{})
	if err := f.OnClose(func() { stop(); <-left }); err != nil {
		stop()
		return fmt.Errorf("join the fleet: %w", err)
	}
	n.start(running)
	go func() {
		defer close(left)
		n.run(running, sync.OnceFunc(func() { close(tried) }))
	}()
	if f.Status().Resumed && natsdial.Status(js.Conn()) == nats.CONNECTING { // the attempt would wait for the dial
		return nil
	}
	select {
	case <-tried:
	case <-ctx.Done():
	}
	return nil
}

func (n *node) run(ctx context.Context, tried func()) {
	for retry := time.Second; ctx.Err() == nil; {
		pause, err := time.Second, error(nats.ErrDisconnected)
		if n.js.Conn().IsConnected() {
			err = n.beat(ctx)
			pause = n.interval(err)
			if n.written.key == "" && retry < pause && !errors.Is(err, nats.ErrPermissionViolation) { // no wait includes it yet
				pause, retry = retry, 3*retry
			}
		}
		if ctx.Err() == nil {
			n.report(err)
		}
		tried()
		sleep(ctx, pace.Jitter(pause))
	}
	tried()
	n.leave(ctx)
}

// interval returns the time until the next heartbeat. The bucket's consumers stand in for the roster's size while that is
// not known.
func (n *node) interval(err error) time.Duration {
	least, nodes := minHeartbeat, int(n.status.Nodes)
	if errors.Is(err, nats.ErrPermissionViolation) {
		least = deniedPause
	}
	if nodes == 0 && n.origin != nil {
		nodes = n.origin.stream.State.Consumers
	}
	return pace.Interval(least, pace.Heartbeat, nodes)
}

// report publishes the result of a heartbeat. It logs once what an operator has to fix; an outage shows in the fold's own log.
func (n *node) report(err error) {
	n.status.Error, n.status.Hint = "", fold.Hint(err)
	if err != nil {
		n.status.Error = err.Error()
	}
	n.fold.ReportFleet(n.status)
	if hint := n.status.Hint; hint != "" && !n.warned {
		n.warned = true
		n.log.Warn("fold: not a member of the fleet; the fold runs on", "bucket", n.bucket, "node", n.self.Name, "err", err, "hint", hint)
	} else if err == nil && n.warned {
		n.warned = false
		n.log.Info("fold: joined the fleet", "bucket", n.bucket, "node", n.self.Name)
	}
}

// beat writes the node's entry, even if it may not answer questions: it then shows as missing.
func (n *node) beat(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, beatTimeout)
	defer cancel()
	if n.origin == nil {
		if n.origin, err = findOrigin(ctx, n.js, n.bucket); err != nil {
			return err
		}
	}
	subscribed := n.subscribe(ctx)
	if err = cmp.Or(subscribed, n.register(ctx)); errors.Is(err, nats.ErrPermissionViolation) {
		return advised{err, "give the NATS user what this prints: fold permissions --role reader,node --bucket " + n.origin.bucket}
	}
	return err
}

// subscribe subscribes to questions, and pings the node itself to check the permissions.
func (n *node) subscribe(ctx context.Context) (err error) {
	if n.subs != nil {
		return nil
	}
	c := n.origin.channel
	subjects := []string{c.ask(everyone), c.ask(n.self.Instance)}
	ctx, stop := natsperm.Watch(ctx, c.nc, subjects...)
	defer stop()
	defer func() {
		if err != nil {
			n.unsubscribe()
		}
	}()
	for _, subject := range subjects {
		sub, err := c.nc.Subscribe(subject, func(msg *nats.Msg) { n.receive(c, msg) })
		if err != nil {
			return err
		}
		n.subs = append(n.subs, sub)
	}
	if answered, err := c.ping(ctx, n.self.Instance); answered || err != nil {
		return err
	}
	sleep(ctx, pingTimeout/10) // the denial of a subscription may be reported after the ping has ended
	return natsperm.Cause(ctx, errors.New("the node does not receive its own ping"))
}

func (n *node) unsubscribe() {
	for _, sub := range n.subs {
		_ = sub.Unsubscribe() // fails only on a closed connection
	}
	n.subs = nil
}

func (n *node) register(ctx context.Context) (err error) {
	if n.roster.Bucket == nil {
		if n.roster, err = n.origin.roster(n.mayCreate); err != nil {
			return err
		}
	}
	info, err := n.roster.Info(ctx)
	if denied, ok := errors.AsType[*natsperm.Error](err); ok && denied.Creates() {
		n.mayCreate, err = false, kv.ErrBucketNotFound
	}
	if errors.Is(err, kv.ErrBucketNotFound) {
		wasOpen := n.written.key != ""
		if n.roster, n.written = (roster{}), (entry{}); wasOpen { // a new handle creates it
			return n.register(ctx)
		}
		return advised{errors.New("the fleet has no roster"), "as the bucket's owner, run: fold fleet create --bucket " + n.origin.bucket}
	} else if err != nil {
		return rosterError(err)
	}
	if n.status.Nodes = info.Subjects; n.written.key == n.self.Name {
		if err := n.write(ctx, n.self.Name, n.written.revision); !errors.Is(err, kv.ErrConflict) {
			return err
		}
	}
	return n.claim(ctx)
}

// claim takes the key of the node's name, unless the process that has it answers. The node then writes a second entry.
func (n *node) claim(ctx context.Context) error {
	e, err := n.roster.Entry(ctx, n.self.Name)
	if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
		return rosterError(err)
	}
	holder, taken, before := parseEntry(e), false, n.written
	if holder.Instance != "" && holder.Instance != n.self.Instance {
		if taken, err = n.origin.ping(ctx, holder.Instance); err != nil {
			return err
		}
	}
	if !taken {
		err := n.write(ctx, n.self.Name, holder.revision)
		if err == nil && before.key == n.self.secondKey() {
			return n.roster.remove(ctx, before)
		} else if err == nil && holder.Instance == "" {
			n.status.Nodes++
		}
		if !errors.Is(err, kv.ErrConflict) {
			return err
		}
	}
	return cmp.Or(n.write(ctx, n.self.secondKey(), 0),
		error(advised{fmt.Errorf("another process has the name %q", n.self.Name), "give each node a name of its own"}))
}

// write stores the node's entry. Under the node's name it expects a revision.
func (n *node) write(ctx context.Context, key string, at uint64) error {
	value, err := json.Marshal(n.self)
	var v kv.Version
	if err == nil && key == n.self.Name {
		v, err = n.roster.Update(ctx, key, value, kv.CursorAt(at).Version, kv.PutOptions{})
	} else if err == nil {
		v, err = n.roster.Put(ctx, key, value, kv.PutOptions{})
	}
	if err == nil {
		n.written, n.status.Heartbeat = entry{key: key, revision: v.Seq()}, time.Now()
	}
	return rosterError(err)
}

// leave removes the node's entries. If that fails, the node is missing until it is back or forgotten.
func (n *node) leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancel()
	defer n.wait(ctx)
	defer n.unsubscribe()
	if n.roster.Bucket == nil || !n.js.Conn().IsConnected() || n.written.key == "" && n.warned {
		return
	}
	for _, key := range []string{n.self.Name, n.self.secondKey()} { // a write that was cut short may have been stored
		e, err := n.roster.Get(ctx, key)
		if x := parseEntry(e); err == nil && x.Instance == n.self.Instance {
			err = n.roster.remove(ctx, x)
		}
		if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
			n.log.Warn("fold: could not leave the fleet; the node will show as missing", "bucket", n.bucket, "node", n.self.Name, "err", err)
			return
		}
	}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
