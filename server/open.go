package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/grpchealth"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova/node"
)

// Config says how a server reaches NATS.
type Config struct {
	// URL is the NATS servers, as nats.Connect takes them.
	URL string
	// Connect are further options of the connection: credentials, TLS, a name. A server that does not answer twice within
	// 10 s each is taken for gone, unless nats.PingInterval or nats.MaxPingsOutstanding say otherwise.
	Connect []nats.Option
}

// options are those of the connection. A link that is dead without a word is noticed by pings alone; the defaults of NATS take
// minutes. What is sent while there is no connection is not kept: a write is sent now or never.
func (c Config) options() []nats.Option {
	opts := []nats.Option{nats.Name("nova"), nats.MaxReconnects(-1), nats.PingInterval(10 * time.Second), nats.MaxPingsOutstanding(2)}
	return append(append(opts, c.Connect...), nats.ReconnectBufSize(-1))
}

// openTimeout bounds how long Open waits for JetStream, which is asked again when it has not answered within askAgain: while
// the cluster chooses a leader nobody answers, and a question from that time stays without an answer.
const (
	openTimeout = 30 * time.Second
	askAgain    = 2 * time.Second
)

// Open connects to NATS, and makes a server that owns the connection.
func Open(ctx context.Context, c Config, o Options) (*Server, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	nc, err := nats.Connect(c.URL, c.options()...)
	if err != nil {
		return nil, fmt.Errorf("server: connect to NATS: %w", err)
	}
	js, err := jetstream.New(nc)
	if err == nil {
		err = answers(ctx, js)
	}
	var n *node.Node
	if err == nil {
		n, err = node.New(nc, js, node.Options{Logger: o.Logger, Now: o.Now, Events: o.Events.nodeEvents()})
	}
	if err != nil {
		nc.Close()
		return nil, fmt.Errorf("server: %w", err)
	}
	s := newServer(n, o)
	s.own = nc
	return s, nil
}

// answers waits until JetStream answers, with whatever.
func answers(ctx context.Context, js jetstream.JetStream) error {
	within, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	for {
		asking, done := context.WithTimeout(within, askAgain)
		_, err := js.AccountInfo(asking)
		done()
		if !errors.Is(err, context.DeadlineExceeded) || within.Err() != nil {
			return err
		}
	}
}

// health says that a server which ends does not serve, so that balancers leave it alone.
type health struct {
	s *Server
	*grpchealth.StaticChecker
}

func (h health) Check(ctx context.Context, q *grpchealth.CheckRequest) (*grpchealth.CheckResponse, error) {
	if h.s.ends() {
		return &grpchealth.CheckResponse{Status: grpchealth.StatusNotServing}, nil
	}
	return h.StaticChecker.Check(ctx, q)
}

// Ready returns nil when the server can serve calls, and otherwise the reason. It returns within about 2 s.
func (s *Server) Ready(ctx context.Context) error {
	if s.ends() {
		return errors.New("the server is shutting down")
	}
	return s.node.Ready(ctx)
}
