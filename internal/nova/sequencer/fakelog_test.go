package sequencer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/runtime/protocol"
)

// verdict selects what the network does with a message, or with its answer.
type verdict uint8

const (
	delivers verdict = iota
	losesAnswer
	losesMessage
	delays // until land is called
	refuses
	failsSend
	deposedStored // a deposed stream leader refuses it, and the current one stores it; that reply is lost
	deposedHeld   // a deposed stream leader refuses it, and the current one gets it when land is called
)

var (
	errAway    = errors.New("the log is away")
	errRefused = fmt.Errorf("%w: as the test says", jslog.ErrRefused)
)

// fakeLog is a log in memory with JetStream's checks, behind a network that the test controls.
type fakeLog struct {
	t testing.TB

	mu      sync.Mutex
	seq     uint64
	frames  []jslog.Stored
	control []uint64
	holder  string
	// onSend is the verdict on each message but opening ones, which are all delivered; nil delivers.
	onSend func(n int, m jslog.Message) verdict
	sent   int
	late   []func()
	away   bool // nothing reaches the log, and no answer comes
	// outdated is the number of calls of From that get the log's initial state.
	outdated int
	// newborn is the number of calls of Last that get the log before its first frame.
	newborn   int
	takeovers int
	reads     int // calls of From
	// single is what Replicated denies, until Current finds that the log was scaled up.
	single, scaledUp bool
	refusal          error // replaces errRefused
	takeoverErr      error
	// onLeader runs once, before the next call of Leader.
	onLeader func()
}

func newFakeLog(t testing.TB, controls int) *fakeLog {
	l := &fakeLog{t: t, control: make([]uint64, controls)}
	l.store(frame.Append(nil, &frame.Frame{}))
	return l
}

func (l *fakeLog) store(payload []byte) uint64 {
	l.seq++
	l.frames = append(l.frames, jslog.Stored{Seq: l.seq, Payload: append([]byte(nil), payload...)})
	return l.seq
}

func (l *fakeLog) InFlight() int   { return len(l.control) / 2 }
func (l *fakeLog) MaxMessage() int { return 1 << 20 }

func (l *fakeLog) TakeOver(_ context.Context, node string) (jslog.Epoch, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.away {
		return jslog.Epoch{}, errAway
	}
	if l.takeoverErr != nil {
		return jslog.Epoch{}, l.takeoverErr
	}
	for i := range l.control {
		l.seq++
		l.control[i] = l.seq
	}
	l.holder = node
	l.takeovers++
	return jslog.Epoch{Number: l.seq, Control: append([]uint64(nil), l.control...), Node: node}, nil
}

func (l *fakeLog) Leader(context.Context) (jslog.Epoch, error) {
	var first func()
	l.set(func() { first, l.onLeader = l.onLeader, nil })
	call(first)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.away {
		return jslog.Epoch{}, errAway
	}
	return jslog.Epoch{Number: l.control[len(l.control)-1], Node: l.holder}, nil
}

func (l *fakeLog) Last(context.Context) (jslog.Stored, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.away {
		return jslog.Stored{}, errAway
	}
	if l.newborn > 0 {
		l.newborn--
		return jslog.Stored{}, nil
	}
	return l.frames[len(l.frames)-1], nil
}

func (l *fakeLog) From(_ context.Context, seq uint64) (jslog.Stored, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.away {
		return jslog.Stored{}, errAway
	}
	l.reads++
	frames := l.frames
	if l.outdated > 0 {
		l.outdated--
		frames = frames[:1]
	}
	for _, f := range frames {
		if f.Seq >= seq {
			return f, nil
		}
	}
	return jslog.Stored{}, nil
}

// Begun always reports that the log has begun.
func (l *fakeLog) Begun(context.Context) (bool, error) { return true, nil }

func (l *fakeLog) Replicated() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.single
}

func (l *fakeLog) Current(context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.away {
		return errAway
	}
	l.single = l.single && !l.scaledUp
	return nil
}

// set runs f with the log locked.
func (l *fakeLog) set(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

func (l *fakeLog) CheckEmptied(ctx context.Context) error {
	if last, err := l.Last(ctx); err != nil || last.Seq > 0 {
		return err
	}
	return jslog.ErrEmptied
}

func (l *fakeLog) Begin(context.Context) error { return errors.New("the log has begun") }

func (l *fakeLog) Chain(node string, replies func(jslog.Reply)) (Chain, error) {
	return &fakeChain{l: l, node: node, replies: replies}, nil
}

// land delivers the messages that are in transit.
func (l *fakeLog) land() {
	l.mu.Lock()
	late := l.late
	l.late = nil
	l.mu.Unlock()
	for _, f := range late {
		f()
	}
}

func (l *fakeLog) script(onSend func(n int, m jslog.Message) verdict) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sent, l.onSend = 0, onSend
}

func (l *fakeLog) setAway(away bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.away = away
}

// outdate makes the next calls of From return an older log.
func (l *fakeLog) outdate(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.outdated = n
}

// name makes the log name a node as its leader.
func (l *fakeLog) name(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.holder = node
}

// cut keeps only the frames in a range.
func (l *fakeLog) cut(from, to int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.frames = l.frames[from:to]
}

// all returns the log's frames, and checks that they are consecutive.
func (l *fakeLog) all() []frame.Frame {
	l.t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	var all []frame.Frame
	var state frame.State
	for i, s := range l.frames {
		f, err := frame.Parse(s.Payload)
		if err != nil {
			l.t.Fatal(err)
		}
		if i > 0 && f.State.Next != state.Next {
			l.t.Fatalf("the frame at log sequence %d begins at %d, not at %d", s.Seq, f.State.Next, state.Next)
		}
		state = f.After()
		all = append(all, f)
	}
	return all
}

// bodies returns the bodies of all records from the log's first frame on.
func (l *fakeLog) bodies() []string {
	var all []string
	for _, f := range l.all() {
		for _, b := range f.Batches {
			for _, r := range b.Records {
				all = append(all, string(r.Body))
			}
		}
	}
	return all
}

type fakeChain struct {
	l       *fakeLog
	node    string
	replies func(jslog.Reply)
}

func (c *fakeChain) Close() error { return nil }

func (c *fakeChain) Send(id uint64, m jslog.Message) error {
	l := c.l
	l.mu.Lock()
	v := delivers
	if !m.Opens {
		l.sent++
		if l.onSend != nil {
			v = l.onSend(l.sent, m)
		}
	}
	if l.away {
		v = losesMessage
	}
	m.Payload = append([]byte(nil), m.Payload...)
	var answer *jslog.Reply
	switch v {
	case delivers:
		answer = l.check(id, c.node, m)
	case losesAnswer:
		l.check(id, c.node, m)
	case deposedStored:
		l.check(id, c.node, m)
	case delays, deposedHeld:
		l.late = append(l.late, func() {
			l.mu.Lock()
			r := l.check(id, c.node, m)
			l.mu.Unlock()
			c.replies(*r)
		})
	case failsSend:
		l.mu.Unlock()
		return errAway
	}
	if v == refuses || v == deposedStored || v == deposedHeld {
		answer = &jslog.Reply{ID: id, Kind: protocol.FrameRefused, Err: cmp.Or(l.refusal, errRefused)}
	}
	l.mu.Unlock()
	if answer != nil {
		c.replies(*answer)
	}
	return nil
}

// check stores a message, or refuses it.
func (l *fakeLog) check(id uint64, node string, m jslog.Message) *jslog.Reply {
	subject := l.control[m.Slot]
	if m.Opens {
		subject = l.frames[len(l.frames)-1].Seq
	}
	if m.Last != l.seq || m.Control != subject {
		return &jslog.Reply{ID: id, Kind: protocol.FrameRefused, Err: jslog.ErrRefused}
	}
	if m.Renews {
		l.seq++
		if m.HandsBack {
			l.control[m.Slot], l.holder = l.seq, ""
		}
		return &jslog.Reply{ID: id, Kind: protocol.FrameStored, Seq: l.seq}
	}
	return &jslog.Reply{ID: id, Kind: protocol.FrameStored, Seq: l.store(m.Payload)}
}
