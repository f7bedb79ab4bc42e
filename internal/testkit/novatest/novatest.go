// Package novatest runs a stream server for tests and examples.
package novatest

import (
	"context"
	"errors"
	"net"
	"net/http"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/server"
)

var natsOptions = natstest.Options{MaxPayload: 8 << 20}

// New runs a nova server and its NATS server until the test ends, and returns nova's URL. A test that fails prints the
// logs of both.
func New(tb testing.TB) string {
	tb.Helper()
	url, stop, err := serve(tb.Context(), natstest.New(tb, natsOptions), server.Options{Logger: testkit.Logger(tb, "nova")})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := stop(); err != nil {
			tb.Error(err)
		}
	})
	return url
}

// Start runs a nova server and its NATS server in this process, on free ports of the loopback. Tests use New.
func Start(ctx context.Context) (url string, stop func() error, err error) {
	log, err := natstest.Start(natsOptions)
	if err != nil {
		return "", nil, err
	}
	return serve(ctx, log, server.Options{})
}

// serve runs a nova server on log. stop shuts both down.
func serve(ctx context.Context, log *natstest.Server, o server.Options) (url string, stop func() error, err error) {
	s, err := server.Open(ctx, server.Config{URL: log.URL()}, o)
	if err != nil {
		return "", nil, errors.Join(err, log.Shutdown())
	}
	end := func() error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), testkit.Patience)
		defer cancel()
		return errors.Join(s.Shutdown(ctx), log.Shutdown())
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, errors.Join(err, end())
	}
	ended := make(chan error, 1)
	go func() { ended <- s.Serve(l) }()
	return "http://" + l.Addr().String(), func() error {
		err := end()
		if served := <-ended; !errors.Is(served, http.ErrServerClosed) {
			err = errors.Join(err, served)
		}
		return err
	}, nil
}
