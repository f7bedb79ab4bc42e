// Package novatest runs a stream server for tests and examples.
package novatest

import (
	"context"
	"errors"
	"net"
	"net/http"
	"time"

	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/server"
)

// Start runs a nova server and its NATS server in this process, on free ports of the loopback.
func Start(ctx context.Context) (url string, stop func() error, err error) {
	log, err := natstest.Start(natstest.Options{MaxPayload: 8 << 20})
	if err != nil {
		return "", nil, err
	}
	s, err := server.Open(ctx, server.Config{URL: log.URL()}, server.Options{})
	if err != nil {
		return "", nil, errors.Join(err, log.Shutdown())
	}
	end := func() error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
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
