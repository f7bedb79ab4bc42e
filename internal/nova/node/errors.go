package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
)

// codeNoCluster is JetStream's error for more than one replica on a standalone server.
const codeNoCluster jetstream.ErrorCode = 10074

// ErrorOf returns err as clients receive it. A cause that no retry changes takes precedence over CodeUnavailable. An error
// that no client can act on becomes CodeInternal, without its text.
func ErrorOf(err error) *nova.Error {
	var refused *jetstream.APIError
	var setup *jslog.SetupError
	switch e, coded := errors.AsType[*nova.Error](err); {
	case coded && e.Indefinite(): // whatever the cause, the write may have happened
		return e
	case errors.As(err, &setup):
		return &nova.Error{Code: nova.CodePermissionDenied, Outcome: nova.NothingWritten, Err: setup}
	case errors.Is(err, nova.ErrInvalid):
		return &nova.Error{Code: nova.CodeInvalid, Err: err}
	case errors.Is(err, jslog.ErrNotFound):
		return &nova.Error{Code: nova.CodeNotFound, Err: jslog.ErrNotFound}
	case errors.Is(err, jslog.ErrExists):
		return &nova.Error{Code: nova.CodeExists, Err: jslog.ErrExists}
	case errors.Is(err, jslog.ErrDamaged), errors.Is(err, frame.ErrCorrupt):
		return &nova.Error{Code: nova.CodeDataLoss, Err: err}
	case errors.As(err, &refused) && refused.ErrorCode == codeNoCluster:
		return nova.Errorf(nova.CodeInvalid, "rejected by NATS: %s", refused.Description)
	case coded:
		return e
	case errors.Is(err, jslog.ErrNewborn):
		return &nova.Error{Code: nova.CodeUnavailable, Err: err}
	case natsUnreachable(err):
		return nova.Errorf(nova.CodeUnavailable, "the log can't be reached")
	case errors.Is(err, context.Canceled):
		return nova.Errorf(nova.CodeCanceled, "canceled")
	case errors.Is(err, context.DeadlineExceeded):
		return nova.Errorf(nova.CodeDeadline, "deadline exceeded")
	}
	return nova.Errorf(nova.CodeInternal, "internal error")
}

// Temporary reports whether an election or a reconnect may end the failure.
func Temporary(err error) bool { return jslog.Temporary(err) || errors.Is(err, ErrNotConnected) }

// natsUnreachable reports whether NATS did not respond. A retry, perhaps on another node, may succeed.
func natsUnreachable(err error) bool {
	for _, away := range []error{
		nats.ErrReconnectBufExceeded, nats.ErrConnectionClosed, nats.ErrConnectionReconnecting, nats.ErrDisconnected, nats.ErrTimeout,
		nats.ErrNoResponders, nats.ErrNoServers, jetstream.ErrNoStreamResponse, jetstream.ErrNoHeartbeat, jetstream.ErrConnectionClosed,
	} {
		if errors.Is(err, away) {
			return true
		}
	}
	var refused *jetstream.APIError
	return errors.As(err, &refused) && refused.Code == http.StatusServiceUnavailable
}

// change runs a request that creates, trims or deletes a stream, and adds the outcome to its error. Without a connection
// nothing is sent. A request that got no response may have been applied, unless it had no responders.
func (n *Node) change(request func() error) error {
	if !n.nc.IsConnected() {
		return nova.NotWritten(errors.New("the server has no connection to NATS"))
	}
	if err := n.beginCall(); err != nil {
		return err
	}
	defer n.calls.Done()
	err := request()
	lost := natsUnreachable(err) && !errors.Is(err, nats.ErrNoResponders) || errors.Is(err, context.DeadlineExceeded)
	if !lost || nova.As(err, nova.CodeUnavailable) != nil {
		return err
	}
	return nova.MaybeWritten(fmt.Errorf("the log can't be reached: %w", err))
}
