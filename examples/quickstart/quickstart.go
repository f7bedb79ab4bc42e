// Package quickstart has what the examples need beside fold: a NATS server to try them on, an HTTP server and flags.
// A copy of an example can import it from any module. A real service calls fold.Connect instead of [NATS.Run].
package quickstart

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// NATS selects the server.
type NATS struct {
	// Server is a comma-separated list of URLs. If empty, an embedded server is started.
	Server string
	// CredsFile is the path of a .creds file.
	CredsFile string
	// Name is the client's connection name.
	Name string
	// MustConnect makes Run fail if the server is unreachable, as a short command should.
	MustConnect bool
}

// Flags adds --server and --creds.
func (n *NATS) Flags(fs *flag.FlagSet) {
	fs.StringVar(&n.Server, "server", "", "NATS `URL` (default: an embedded server that stops with this process)")
	fs.StringVar(&n.CredsFile, "creds", "", "NATS credentials `file`")
}

// Run calls f with a connection, which may not be up yet, and a temporary directory. embedded is the URL of the embedded
// server, or "" for an external one, whose URL may hold a password.
func (n NATS) Run(ctx context.Context, f func(nc *nats.Conn, embedded, tmp string) error) (err error) {
	tmp, err := os.MkdirTemp("", "fold-example-*")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(tmp)) }()
	url, embedded, opts := n.Server, "", []nats.Option{nats.Name(n.Name)}
	if url == "" {
		srv, startErr := natstest.Start(natstest.Options{})
		if startErr != nil {
			return fmt.Errorf("start embedded nats-server: %w", startErr)
		}
		defer func() { err = errors.Join(err, srv.Shutdown()) }()
		url, embedded = srv.URL(), srv.URL()
	}
	if n.CredsFile != "" {
		opts = append(opts, nats.UserCredentials(n.CredsFile))
	}
	nc, err := fold.Connect(ctx, url, opts...)
	if err != nil {
		return err
	}
	defer nc.Close()
	if n.MustConnect && !nc.IsConnected() {
		return fmt.Errorf("connect: %w", natsdial.ExplainLogin(cmp.Or(nc.LastError(), nats.ErrNoServers)))
	}
	return f(nc, embedded, tmp)
}
