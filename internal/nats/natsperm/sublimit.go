package natsperm

import (
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/sys/backoff"
)

const (
	// probePause is the longest pause between two probes, and half of it the shortest.
	probePause = 10 * time.Second
	// refusalDelay is how long the error handler may take to get a refusal that has arrived.
	refusalDelay = time.Second
)

// resubscriber restores the subscriptions that a server has refused at its limit. The server does not say which those
// are, nats.go takes them for active, and only a reconnect sends them again.
//
// It reconnects only once the server accepts one more. A reconnect at the limit could lose others, which work now.
type resubscriber struct {
	probing  atomic.Bool
	refusals atomic.Uint64
}

// refused records that the server has refused a subscription of nc.
func (r *resubscriber) refused(nc *nats.Conn) {
	r.refusals.Add(1)
	if nc.Opts.AllowReconnect && r.probing.CompareAndSwap(false, true) {
		time.AfterFunc(backoff.Shorten(probePause), func() { r.probe(nc) })
	}
}

// probe tries one more subscription, and reconnects if the server accepts it.
func (r *resubscriber) probe(nc *nats.Conn) {
	before := r.refusals.Load()
	sub, err := nc.SubscribeSync(nc.NewInbox())
	if err != nil { // the connection is closed or draining
		return
	}
	_ = sub.Unsubscribe() // the flush fails too
	err = nc.Flush()
	time.AfterFunc(refusalDelay, func() {
		if err != nil || r.refusals.Load() != before {
			time.AfterFunc(backoff.Shorten(probePause), func() { r.probe(nc) })
			return
		}
		r.probing.Store(false)
		if !nc.IsDraining() {
			_ = nc.ForceReconnect() // fails only on a closed connection
		}
	})
}
