package natskv

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// This file lets concurrent conditional writes check the fence of a stream with one replica, without a batch. Each
// expects the last revision that the stream will have once the writes before it are stored:
//
//	acknowledged   a put that has checked the fence record, at revision 100
//	sent           Create(a), if the last revision is 100
//	               a filler, if the last revision is 100
//	               Update(b), if the last revision is 101
//
// A whole fence record takes 64 revisions. So if the last revision is at most 163, no record was stored after 100.
// Safety rests on tail.covers, which checks that. The rest of this file only makes the predictions come true:
//
//   - The filler is stored only if Create(a) is refused. It takes the free revision, so that Update(b) does not miss.
//   - Another client's message takes the revision of one write. Only that write misses.
//   - Up to maxAtTail writes are in flight at once, so a slow link or a lost reply holds up no other caller.

// maxAtTail limits the conditional writes in flight. The rest of the revisions that a fence covers are for puts.
const maxAtTail = protocol.FenceKeys / 2

// predictionLife is how long after an acknowledgement revisions are predicted from it.
const predictionLife = time.Second

// errTailUnknown means that a conditional write was not sent, because it must wait for a proof of the fence.
var errTailUnknown = errors.New("the bucket's last revision is not known")

// tail predicts the last revision of a stream from the fenced writes that this process sends.
type tail struct {
	conditional bucket.Slots // limits the conditional writes in flight

	mu      sync.Mutex         // is held while a message is sent
	known   protocol.FenceTail // the last acknowledged write
	knownAt time.Time
	knownOn uint64 // the connection's count of reconnects when that write was sent
	next    uint64 // the last revision once all that was sent is stored
	puts    uint64 // counts the unconditional writes that were sent
	last    *place // the write that was sent last, unless it is known to be stored or refused
}

// place is the position of one message among the fenced writes.
type place struct {
	fence       uint64
	conditional bool
	after       uint64             // the revision that it is predicted to follow
	puts        uint64             // tail.puts once it is sent
	known       protocol.FenceTail // tail.known when it is sent
	reconnects  uint64
}

// publishUnder is publish for a message that checks the record at revision fence by itself, unless fence is 0.
func (b *Bucket) publishUnder(ctx context.Context, c *call, msg *nats.Msg, fence uint64) (uint64, error) {
	if fence == 0 || fence == noRecord || b.stream.Settings.Load().Config.Replicas > 1 {
		ack, err := b.publish(ctx, c.op, msg, c, b.api.Exchange)
		return ack.Seq, err
	}
	return b.publishIn(ctx, c, msg, &place{fence: fence})
}

// publishAtTail is publish for a message that checks its own key. It adds the expected last revision. The caller must
// release the slot.
func (b *Bucket) publishAtTail(
	ctx context.Context, c *call, msg *nats.Msg, fence uint64, slot *bucket.Slot,
) (uint64, error) {
	if err := slot.Acquire(ctx); err != nil {
		return 0, b.api.WithDialFailure(err)
	}

	sent := time.Now()
	seq, err := b.publishIn(ctx, c, msg, &place{fence: fence, conditional: true})
	if err == nil || missesTail(err) {
		slot.Answered(sent)
	}
	return seq, err
}

func (b *Bucket) publishIn(ctx context.Context, c *call, msg *nats.Msg, p *place) (uint64, error) {
	ack, err := b.publish(ctx, c.op, msg, c, func(ctx context.Context, msg *nats.Msg) (*nats.Msg, error) {
		return b.api.ExchangeWith(ctx, msg, func(ctx context.Context, msg *nats.Msg) (*nats.Msg, error) {
			return b.requestInOrder(ctx, msg, p)
		})
	})
	switch {
	case err == nil:
		b.tail.acknowledged(p, ack.Seq)
	case !errors.Is(err, kv.ErrOutcomeUnknown):
		b.tail.refused(p)
	}
	return ack.Seq, err
}

// requestInOrder gives the message the next place, sends it before any later one, and waits for the reply.
func (b *Bucket) requestInOrder(ctx context.Context, msg *nats.Msg, p *place) (*nats.Msg, error) {
	t := &b.tail
	t.mu.Lock()
	sending := &sendContext{Context: ctx, sent: sync.OnceFunc(t.mu.Unlock)}
	defer sending.sent()
	p.known, p.reconnects = t.known, b.api.Reconnects()
	if p.conditional {
		if !t.covers(p) {
			return nil, errTailUnknown
		}
		msg.Header[kvstream.HeaderExpectedLast] = []string{strconv.FormatUint(t.next, 10)}
	} else {
		t.puts++
	}
	if t.last != nil && t.last.conditional {
		_ = b.api.Conn.PublishMsg(b.filler(t.last.after)) // without it, later writes may miss and try again
	}
	p.after, p.puts = t.next, t.puts
	t.next, t.last = t.next+1, p
	return b.api.Conn.RequestMsgWithContext(sending, msg)
}

// filler returns a message for a check key that is stored only if the stream's last revision is still last.
func (b *Bucket) filler(last uint64) *nats.Msg {
	h := nats.Header{kvstream.HeaderExpectedLast: {strconv.FormatUint(last, 10)}}
	return b.message(kv.CheckKey(int(last%protocol.FenceKeys)), proofValue, h)
}

// sendContext tells when nats.go has sent a request: it calls Done only to wait for the reply. If a later version
// called it sooner, writes would miss more often, but none would pass the fence.
type sendContext struct {
	context.Context
	sent func()
}

func (c *sendContext) Done() <-chan struct{} {
	c.sent()
	return c.Context.Done()
}

// covers reports whether the write of p may expect t.next. A re-created or rewound bucket may have that revision under
// another record. So any revision but the acknowledged one needs a recent acknowledgement on the same connection.
func (t *tail) covers(p *place) bool {
	recent := time.Since(t.knownAt) < predictionLife && t.knownOn == p.reconnects
	return (recent || t.next == t.known.Tail) && bucket.FenceCovers(t.known, p.fence, t.next)
}

// acknowledged records that the message of p is stored at seq.
func (t *tail) acknowledged(p *place, seq uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last == p {
		t.last = nil
	}
	if t.known == p.known && (p.fence < t.known.Fence || seq <= t.known.Tail) { // the bucket is re-created or rewound
		t.known = protocol.FenceTail{}
	}
	least := seq + t.puts - p.puts // each later put takes a revision
	if t.advance(p.fence, seq) {
		t.knownOn = p.reconnects
		if seq <= p.after { // an earlier message was lost, so the predictions are too high
			t.next = least
		}
	}
	if p.fence == t.known.Fence {
		t.next = max(t.next, least)
	}
}

// stored records that a batch under the record at revision fence ends at seq.
func (t *tail) stored(fence, seq uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if fence != 0 && fence != noRecord {
		t.advance(fence, seq)
	}
}

// advance records an acknowledgement, and reports whether it is the newest.
func (t *tail) advance(fence, seq uint64) bool {
	if fence < t.known.Fence || fence == t.known.Fence && seq <= t.known.Tail {
		return false
	}
	if fence != t.known.Fence {
		t.next = seq
	}
	t.known, t.knownAt, t.next = protocol.FenceTail{Fence: fence, Tail: seq}, time.Now(), max(t.next, seq)
	return true
}

// refused frees the revision of a message that was not stored, unless a later message is sent already.
func (t *tail) refused(p *place) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last != p {
		return
	}
	t.last = nil
	if t.next == p.after+1 {
		t.next = max(p.after, t.known.Tail)
	}
}

// forget drops what is known of the stream.
func (t *tail) forget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.known, t.last = protocol.FenceTail{}, nil
}
