// Package quickstart connects the examples to the user's NATS server or to an embedded one. A real
// service calls natskv.Connect instead.
package quickstart

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// NATS selects the server.
type NATS struct {
	// Server is a comma-separated list of URLs. If empty, an embedded server is started.
	Server string
	// CredsFile is the path of a .creds file.
	CredsFile string
	// Name is the client's connection name.
	Name string
	// Background lets Start succeed while the server is down, and connects later.
	Background bool
}

// Flags adds --server and --creds.
func (n *NATS) Flags(fs *flag.FlagSet) {
	fs.StringVar(&n.Server, "server", "", "NATS `URL` (default: an embedded server that stops with this process)")
	fs.StringVar(&n.CredsFile, "creds", "", "NATS credentials `file`")
}

// Session is a connection, and the embedded server if there is one.
type Session struct {
	*natskv.Conn
	// URL is the embedded server's URL. It is "" for an external one, whose URL may hold a
	// password.
	URL string

	embedded *natstest.Server
}

// Start starts the embedded server if no other is named, and connects.
func (n NATS) Start(ctx context.Context, log *slog.Logger) (*Session, error) {
	s := &Session{}
	url := n.Server
	if url == "" {
		srv, err := natstest.Start(natstest.Options{})
		if err != nil {
			return nil, fmt.Errorf("start embedded nats-server: %w", err)
		}
		s.embedded, s.URL, url = srv, srv.URL(), srv.URL()
	}
	conn, err := natskv.Connect(ctx, natskv.ConnectOptions{
		URL: url, CredsFile: n.CredsFile, Name: n.Name, Background: n.Background,
		Hooks: natskv.ConnectHooks{
			Disconnected: func(err error) {
				if err != nil {
					log.Warn("nats: disconnected", "err", err)
				}
			},
			Reconnected: func() { log.Info("nats: reconnected") },
		},
	})
	if err != nil {
		return nil, errors.Join(err, s.stop())
	}
	s.Conn = conn
	return s, nil
}

// JetStream returns the connection's JetStream client.
func (s *Session) JetStream() (jetstream.JetStream, error) { return s.Conn.JetStream() }

// Close ends the connection within ctx, then the embedded server.
func (s *Session) Close(ctx context.Context) error {
	return errors.Join(s.Conn.Shutdown(ctx), s.stop())
}

func (s *Session) stop() error {
	if s.embedded == nil {
		return nil
	}
	return s.embedded.Shutdown()
}
