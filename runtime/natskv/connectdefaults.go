package natskv

import (
	"cmp"
	"log/slog"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/nats/natsperm"
)

const defaultConnectTimeout = 30 * time.Second

// unset marks a duration that no option has set. The default of nats.go can't, since a caller may ask for that value.
const unset = -1

// unsetTimes goes before the caller's options, and defaultTimes after them.
func unsetTimes(n *nats.Options) error {
	n.Timeout, n.ReconnectWait = 0, unset
	return nil
}

// defaultTimes returns an option that sets the timeouts and pauses that the caller's options have not.
func (o ConnectOptions) defaultTimes() nats.Option {
	var watchSilence nats.Option // kept between attempts, since it remembers slow servers
	return func(n *nats.Options) error {
		if n.ReconnectWait == unset {
			n.ReconnectWait = nats.DefaultReconnectWait
			ownJitter := n.ReconnectJitter != nats.DefaultReconnectJitter || n.ReconnectJitterTLS != nats.DefaultReconnectJitterTLS
			neverGivesUp := n.MaxReconnect < 0 // short pauses would use up a limit sooner
			if n.CustomReconnectDelayCB == nil && !ownJitter && neverGivesUp {
				n.CustomReconnectDelayCB = reconnectDelay
			}
		}
		greeting := n.Timeout
		if greeting < 0 {
			return nats.ErrBadTimeout
		}
		if n.Dialer != nil {
			greeting = max(greeting, n.Dialer.Timeout)
		}
		if watchSilence == nil {
			watchSilence = natsdial.Option(greeting, o.MaxSilence)
		}
		n.Timeout = cmp.Or(n.Timeout, o.Timeout, defaultConnectTimeout)
		return watchSilence(n)
	}
}

// install is an option that adds the hooks to the handlers of the options before it.
func (h ConnectHooks) install(n *nats.Options) error {
	disconnected, reconnected, failed := n.DisconnectedErrCB, n.ReconnectedCB, n.AsyncErrorCB
	if h.Disconnected != nil {
		n.DisconnectedErrCB = func(nc *nats.Conn, err error) {
			h.Disconnected(err)
			if disconnected != nil {
				disconnected(nc, err)
			}
		}
	}
	if h.Reconnected != nil {
		n.ReconnectedCB = func(nc *nats.Conn) {
			h.Reconnected()
			if reconnected != nil {
				reconnected(nc)
			}
		}
	}
	if failed == nil && h.Error == nil {
		failed = logAsyncError
	}
	n.AsyncErrorCB = func(nc *nats.Conn, sub *nats.Subscription, err error) {
		if natsperm.DeniesReplies(nc, err) { // only a reconnect subscribes again, and the permission may be back by then
			// ForceReconnect fails only on a closed connection.
			time.AfterFunc(jsclient.ResendEvery, func() { _ = nc.ForceReconnect() })
		}
		if h.Error != nil {
			h.Error(err)
		}
		if failed != nil {
			failed(nc, sub, err)
		}
	}
	return nil
}

func logAsyncError(nc *nats.Conn, sub *nats.Subscription, err error) {
	// nats.go reports a failed login at each attempt, and not always in the same letter case.
	if known := natsdial.Failure(nc); known != nil && strings.Contains(strings.ToLower(known.Error()), strings.ToLower(err.Error())) {
		return
	}
	log := slog.Default()
	if sub != nil {
		log = log.With("subject", sub.Subject)
	}
	log.Warn("fold: error on the NATS connection", "err", err)
}
