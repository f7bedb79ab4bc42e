package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"connectrpc.com/grpchealth"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/nova/node"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// Config configures the connection to NATS.
type Config struct {
	// URL lists the NATS servers, as for nats.Connect.
	URL string
	// Connect holds further connection options, such as credentials and TLS. The node leaves a NATS server that sends
	// nothing for 6 s, or for three times nats.PingInterval if that is set and longer. Unless these options set the
	// pause before a reconnect, it grows from 0.1 s to 2 s, and is shortened at random by up to half.
	Connect []nats.Option
}

// options returns the connection options. The connection reconnects forever, even after a rejected login. It buffers nothing
// while it is down, so a write is sent immediately or never.
func (c Config) options() []nats.Option {
	opts := []nats.Option{nats.Name("nova"), nats.MaxReconnects(-1), nats.IgnoreAuthErrorAbort()}
	opts = append(append(opts, nats.ReconnectWait(unsetWait)), c.Connect...)
	return append(opts, defaultReconnectPause, nats.ReconnectBufSize(-1), natsdial.Option(0, 0))
}

// unsetWait marks a ReconnectWait that no option has set. The default of nats.go can't, since a caller may ask for it.
const unsetWait = -1

// defaultReconnectPause is an option that backs off between reconnects, unless an earlier one has set the pause.
func defaultReconnectPause(o *nats.Options) error {
	if o.ReconnectWait != unsetWait {
		return nil
	}
	o.ReconnectWait = nats.DefaultReconnectWait
	ownJitter := o.ReconnectJitter != nats.DefaultReconnectJitter ||
		o.ReconnectJitterTLS != nats.DefaultReconnectJitterTLS
	neverGivesUp := o.MaxReconnect < 0 // short pauses would use up a limit sooner
	if o.CustomReconnectDelayCB == nil && !ownJitter && neverGivesUp {
		o.CustomReconnectDelayCB = func(round int) time.Duration {
			return backoff.Shorten(backoff.Double(100*time.Millisecond, round-1, nats.DefaultReconnectWait))
		}
	}
	return nil
}

const (
	// openTimeout bounds how long Open waits for NATS and JetStream to answer, and openPause is the time between attempts.
	openTimeout = 30 * time.Second
	openPause   = 100 * time.Millisecond
	// pingEvery is how often JetStream is checked. After maxFailedPings in a row the node reconnects.
	pingEvery      = 2 * time.Second
	maxFailedPings = 3
)

// Open connects to NATS and returns a server that owns the connection. It waits up to 30 s for JetStream.
func Open(ctx context.Context, c Config, o Options) (*Server, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	var nc *nats.Conn
	options := c.options()
	err := untilAnswered(ctx, func(context.Context) (err error) {
		nc, err = nats.Connect(c.URL, options...)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("server: connect to NATS: %w", natsdial.ExplainLogin(err))
	}
	js, err := jetstream.New(nc)
	var n *node.Node
	if err == nil {
		// 12 s by default: longer than an election, and short enough that the nova command gets the cause within its 15 s.
		retryFor := o.withDefaults().UnaryTimeout / 5 * 2
		n, err = node.New(nc, js, node.Options{RetryFor: retryFor, ReadTimeout: o.withDefaults().UnaryTimeout, Logger: o.Logger, Now: o.Now, Events: o.Events.nodeEvents()})
	}
	if err != nil {
		nc.Close()
		return nil, fmt.Errorf("server: %w", err)
	}
	s := newServer(n, o)
	s.nc = nc
	if nc.Opts.InProcessServer == nil {
		go s.watchJetStream()
	}
	if err := untilAnswered(ctx, n.Ping); err != nil {
		return nil, errors.Join(fmt.Errorf("server: %w", err), s.Shutdown(ctx))
	}
	return s, nil
}

// untilAnswered repeats f while it times out or the cluster has no leader.
func untilAnswered(ctx context.Context, f func(context.Context) error) error {
	for {
		err := f(ctx)
		link, isLink := errors.AsType[net.Error](err)
		if again := isLink && link.Timeout() || node.Temporary(err); !again || ctx.Err() != nil {
			return err
		}
		if backoff.Sleep(ctx, openPause) != nil {
			return fmt.Errorf("%w: %w", ctx.Err(), err)
		}
	}
}

// watchJetStream reconnects when the connection is up but useless: its server is cut off from the cluster, or has denied the
// subscription for replies, which only a new connection makes again.
func (s *Server) watchJetStream() {
	t := time.NewTicker(pingEvery)
	defer t.Stop()
	for failed := 0; ; {
		select {
		case <-t.C:
		case <-s.closing:
			return
		}
		err := s.node.Ping(context.Background())
		helps := len(s.nc.Servers()) > 1 || errors.Is(err, nats.ErrPermissionViolation)
		if err == nil || !helps || !s.nc.IsConnected() {
			failed = 0
		} else if failed++; failed%maxFailedPings == 0 {
			s.o.Logger.Warn("nats: JetStream is unavailable on this connection; reconnecting", "err", err)
			_ = s.nc.ForceReconnect() // fails only when the connection is closed
		}
	}
}

// Ready returns nil when the server can serve calls, and otherwise the reason: it is shutting down, NATS is unreachable or
// refuses the login, JetStream does not answer, or a stream accepts no writes. It returns within 2 s.
func (s *Server) Ready(ctx context.Context) error {
	if s.shuttingDown() {
		return errors.New("the server is shutting down")
	}
	return s.node.Ready(ctx)
}

// health reports Ready over gRPC.
type health struct {
	s *Server
	*grpchealth.StaticChecker
}

func (h health) Check(ctx context.Context, q *grpchealth.CheckRequest) (*grpchealth.CheckResponse, error) {
	if h.s.Ready(ctx) != nil {
		return &grpchealth.CheckResponse{Status: grpchealth.StatusNotServing}, nil
	}
	return h.StaticChecker.Check(ctx, q)
}
