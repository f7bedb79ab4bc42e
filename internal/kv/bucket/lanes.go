package bucket

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// This file decides which batches are sent together. joined.go has what becomes of them.
//
// A server takes some batches one at a time: one replica syncs files for each, and a cluster refuses a batch while
// another that checks the same key is in flight. Such batches share a lane. One that finds its lane free is sent at
// once. Those that arrive meanwhile wait, and then go as one batch of the server.

const (
	// A batch with more keys or bytes than a member may have goes alone. A Joined has at most the other two limits.
	memberKeys, memberBytes = 16, 16 << 10
	joinedKeys, joinedBytes = 256, 256 << 10
	// lanePatience is how long a batch keeps its lane. After that it waits for the network, an election or a rival, and
	// no longer for its own work on the server.
	lanePatience = 30 * time.Millisecond
)

// MayJoin reports whether a batch can be sent with others.
func MayJoin(b *kv.Batch) bool {
	return len(b.Ops) > 0 && b.Match == nil && keysOf(b) <= memberKeys && bytesOf(b) <= memberBytes
}

func keysOf(b *kv.Batch) int { return len(b.Ops) + len(b.Checks) }

func bytesOf(b *kv.Batch) (n int) {
	for i := range b.Ops {
		n += len(b.Ops[i].Value)
	}
	return n
}

// Route says how a batch is sent. All batches of a lane must have equivalent routes, apart from Keys.
type Route struct {
	// Keys name the lanes that the batch would meet. It waits in the first one that is busy, or else takes them all.
	Keys []string
	// MaxBatch is the most messages that the server takes. NeedsEqualChecks is true for one that may confuse checks.
	MaxBatch         int
	NeedsEqualChecks bool
	// Patience limits a member's wait until it is sent.
	Patience time.Duration
	// Send sends the caller's own batch if j is nil, and otherwise j.
	Send func(ctx context.Context, j *Joined) (last kv.Version, _ error)
}

// Lanes has the busy lanes of a bucket. The zero value is ready, and it is safe for concurrent use.
type Lanes struct {
	// mu also guards all members.
	mu   sync.Mutex
	busy map[string]*lane
}

type lane struct {
	Route
	waiting []*member
}

// member is a batch that has had to wait.
type member struct {
	kv.Batch
	claims *Claims
	read   *FenceRead

	// joined is nil while it waits. isSent is true while a commit that has it may be stored.
	joined          *Joined
	isSent, hasLeft bool
	// done is closed once last and err are set.
	done chan struct{}
	last kv.Version
	err  error
}

// Write sends a batch for which MayJoin is true, and returns its own last revision. If ctx ends before the batch is
// sent, it is left out, and the error matches kv.ErrNotWritten. An error of a joined batch that matches
// kv.ErrOutcomeUnknown may name another member's keys.
func (l *Lanes) Write(ctx context.Context, batch kv.Batch, r Route) (kv.Version, error) {
	at, m := l.enter(ctx, batch, r)
	if m == nil {
		defer l.occupy(at)()
		return r.Send(ctx, nil)
	}

	waiting, cancel := context.WithTimeout(ctx, r.Patience)
	defer cancel()
	select {
	case <-m.done:
	case <-waiting.Done():
		l.awaitIfSent(ctx, m)
		l.leave(at, m, waiting.Err())
	}
	if m.err == errGoAlone {
		return r.Send(ctx, nil)
	}
	return m.last, m.err
}

// enter returns no member if the caller has got a lane of its own.
func (l *Lanes) enter(ctx context.Context, batch kv.Batch, r Route) (*lane, *member) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range r.Keys {
		if at := l.busy[key]; at != nil {
			at.waiting = append(at.waiting, newMember(ctx, batch))
			return at, at.waiting[len(at.waiting)-1]
		}
	}

	if l.busy == nil {
		l.busy = map[string]*lane{}
	}
	at := &lane{Route: r}
	for _, key := range r.Keys {
		l.busy[key] = at
	}
	return at, nil
}

// newMember copies the batch, since its caller may return while it is being sent.
func newMember(ctx context.Context, batch kv.Batch) *member {
	m := &member{Batch: batch, claims: ClaimsOf(ctx, batch.Ops...), done: make(chan struct{})}
	m.Ops, m.Checks = slices.Clone(m.Ops), slices.Clone(m.Checks)
	for i := range m.Ops {
		m.Ops[i].Value = bytes.Clone(m.Ops[i].Value)
	}
	if read, ok := FenceReadOf(ctx); ok {
		m.read = &read
	}
	return m
}

// awaitIfSent lets a send run to its own limit, after which it looks for its batch in the bucket.
func (l *Lanes) awaitIfSent(ctx context.Context, m *member) {
	l.mu.Lock()
	isSent := m.isSent
	l.mu.Unlock()
	if isSent {
		select {
		case <-m.done:
		case <-ctx.Done():
		}
	}
}

// leave ends a member whose caller gives up, unless it has ended already.
func (l *Lanes) leave(at *lane, m *member, cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	err := NotWritten(fmt.Errorf("wait behind other batches: %w", cause))
	if m.isSent {
		err = fmt.Errorf("%w: %w", kv.ErrOutcomeUnknown, cause)
	}
	m.end(kv.Version{}, err)

	if j := m.joined; j == nil {
		at.waiting = slices.DeleteFunc(at.waiting, func(other *member) bool { return other == m })
	} else if !slices.ContainsFunc(j.members, func(other *member) bool { return !other.hasLeft }) {
		j.cancel()
	}
}

// end sets the result, unless there is one. The caller must hold Lanes.mu.
func (m *member) end(last kv.Version, err error) {
	if !m.hasLeft {
		m.last, m.err, m.hasLeft = last, err, true
		close(m.done)
	}
}

// occupy keeps a lane until release is called, or for lanePatience.
func (l *Lanes) occupy(at *lane) (release func()) {
	timer := time.AfterFunc(lanePatience, func() { l.handOn(at, true) })
	return func() {
		if timer.Stop() {
			l.handOn(at, false)
		}
	}
}

// handOn sends the next members of a lane, or frees it if none waits. Others wait for another turn only if there was no
// room for them, and the last turn was quick. Otherwise a distant writer would send one batch in each round trip.
func (l *Lanes) handOn(at *lane, wasSlow bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(at.waiting) == 0 {
		for _, key := range at.Keys {
			delete(l.busy, key)
		}
		return
	}

	mayBeFull := l.start(at, l.occupy(at))
	for mayBeFull && wasSlow && len(at.waiting) > 0 {
		mayBeFull = l.start(at, func() {})
	}
	if !mayBeFull {
		for _, m := range at.waiting {
			m.end(kv.Version{}, errGoAlone)
		}
		at.waiting = nil
	}
}

// start sends some members together, and then calls release. It reports whether others may have lacked only room.
func (l *Lanes) start(at *lane, release func()) (mayBeFull bool) {
	ctx, cancel := context.WithCancel(context.Background())
	j := &Joined{mu: &l.mu, cancel: cancel, members: at.take()}
	for _, m := range j.members {
		m.joined = j
	}
	go func() {
		defer cancel()
		defer release()
		j.run(ctx, at.Send)
	}()
	return len(j.members) >= joinedKeys/memberKeys-1
}

// take removes the oldest member from the lane, with those that fit to it. None of them writes a key that another
// writes or checks, so they can be stored in any order.
func (at *lane) take() (taken []*member) {
	written, checked := map[string]bool{}, map[string]kv.Version{}
	keys, size := 0, 0
	fits := func(m *member) bool {
		first := taken[0]
		meetsOp := func(op kv.BatchOp) bool {
			_, isChecked := checked[op.Key]
			return isChecked || written[op.Key]
		}
		meetsCheck := func(c kv.Check) bool {
			version, isChecked := checked[c.Key]
			return written[c.Key] || (isChecked && version != c.At)
		}
		hasRoom := keys+keysOf(&m.Batch) < min(joinedKeys, at.MaxBatch) && size+bytesOf(&m.Batch) <= joinedBytes
		addsChecks := len(m.Checks) > 0 && !slices.Equal(m.Checks, first.Checks)
		return hasRoom && m.Fence == first.Fence && !(at.NeedsEqualChecks && addsChecks) &&
			!slices.ContainsFunc(m.Ops, meetsOp) && !slices.ContainsFunc(m.Checks, meetsCheck)
	}

	at.waiting = slices.DeleteFunc(at.waiting, func(m *member) bool {
		if len(taken) > 0 && !fits(m) {
			return false
		}
		for i := range m.Ops {
			written[m.Ops[i].Key] = true
		}
		for _, c := range m.Checks {
			checked[c.Key] = c.At
		}
		taken, keys, size = append(taken, m), keys+keysOf(&m.Batch), size+bytesOf(&m.Batch)
		return true
	})
	return taken
}
