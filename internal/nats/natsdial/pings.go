package natsdial

import (
	"reflect"
	"time"

	"github.com/nats-io/nats.go"
)

// maxSkippedPings limits the intervals in a row without a ping. A server takes pings as a sign of life too, and they
// show a socket that only receives.
const maxSkippedPings = 4

// pinger postpones the pings of nats.go while bytes arrive anyway. It belongs to the read loop.
type pinger struct {
	timer    *time.Timer
	interval time.Duration
	// last is about when the timer last fired, and due when it will.
	last, due time.Time
}

// pingerOf returns the pinger of nc, whose mutex must be held. It returns nil if the private timer of nats.go has changed.
func pingerOf(nc *nats.Conn) *pinger {
	timer := pointer[*time.Timer](field(reflect.ValueOf(nc), "ptmr"))
	if timer == nil || *timer == nil {
		return nil
	}
	return &pinger{timer: *timer, interval: nc.Opts.PingInterval}
}

// received moves the next ping to one interval from now. nats.go ignores the timer while it is not connected.
func (p *pinger) received() {
	now := time.Now()
	if now.After(p.due) {
		p.last = now
	}
	if now.Sub(p.last) < maxSkippedPings*p.interval {
		p.due = now.Add(p.interval)
		p.timer.Reset(p.interval)
	}
}
