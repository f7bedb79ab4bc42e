package sessions

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// replyWait bounds a request for a lease. A holder that has had no reply for that long stops writing, and only reads.
	replyWait = 15 * time.Second
	// ticksPerRead is how often a holder reads its lease.
	ticksPerRead = 8
)

// leaseHolder keeps a lease. It sends each heartbeat without waiting for the reply to the last, so a slow link does not make the lease
// look silent. The writes are therefore unconditional, and two nodes can hold one lease until one of them reads it.
type leaseHolder struct {
	beats     kv.Bucket
	key, name string

	answered time.Time // when the latest reply came
	newest   time.Time // when the newest request that has succeeded was sent
	rival    string    // the value at the last read
}

// leaseReply is the result of a heartbeat, or of a read that has found value.
type leaseReply struct {
	sent   time.Time
	isRead bool
	value  string
	err    error
}

// hold keeps the lease until ctx ends, and then returns nil. It calls beat with the result and the duration of each heartbeat.
func (h *leaseHolder) hold(ctx context.Context, beat func(took time.Duration, err error)) error {
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	replies := make(chan leaseReply)
	writes, reads := time.NewTicker(tick), time.NewTimer(tick)
	defer writes.Stop()
	defer reads.Stop()
	h.answered = time.Now()
	for ticks := 0; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-writes.C:
			unanswered := time.Since(h.answered)
			if unanswered < replyWait {
				requests.Go(func() { h.send(ctx, false, replies) })
			}
			writes.Reset(tick - jitter.Below(tick/10)) // so that a rival does not stay in step
			ticks++
			if ticks%ticksPerRead == 0 || unanswered > leaseTTL {
				reads.Reset(tick * 8 / 10) // a rival has probably written by then
			}
		case <-reads.C:
			requests.Go(func() { h.send(ctx, true, replies) })
		case r := <-replies:
			if err := h.receive(r, beat); err != nil {
				return err
			}
		}
	}
}

func (h *leaseHolder) send(ctx context.Context, isRead bool, replies chan<- leaseReply) {
	ask, cancel := context.WithTimeout(ctx, replyWait)
	defer cancel()
	r := leaseReply{sent: time.Now(), isRead: isRead}
	if isRead {
		e, err := read(ask, h.beats, h.key)
		r.value, r.err = string(e.Value), err
	} else {
		_, r.err = h.beats.Put(pace.Urgent(ask, sessionIDs.MinTTL), h.key, []byte(h.name), kv.PutOptions{})
	}
	select {
	case replies <- r:
	case <-ctx.Done():
	}
}

// receive returns an error if the reply ends the hold.
func (h *leaseHolder) receive(r leaseReply, beat func(time.Duration, error)) error {
	switch {
	case errors.Is(r.err, kv.ErrBucketNotFound), Permanent(r.err):
		return r.err
	case r.err != nil:
		if r.sent.After(h.newest) { // otherwise the fault is over
			beat(0, r.err)
		}
		return nil
	}
	h.answered = time.Now()
	if !r.isRead {
		if r.sent.After(h.newest) {
			h.newest = r.sent
		}
		beat(time.Since(r.sent), nil)
		return nil
	}
	// A rival of an earlier release leaves at the next heartbeat. Of two that stay, the one with the lower name keeps the lease.
	stays := r.value != "" && r.value == h.rival
	h.rival = r.value
	if stays && r.value < h.name {
		return errLost
	}
	return nil
}
