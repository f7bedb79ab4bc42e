package main

import (
	"context"
	"crypto/rand"
	"embed"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/typedfold/fold"
	ingressv1 "github.com/typedfold/fold/examples/routes/tunnel/gen/ingress/v1"
)

// The demo writes its schema out, so that the printed commands work in any directory.
//
//go:embed proto
var schema embed.FS

const whatToTry = `NATS, a router, an agent and a service are running. In another terminal, send a request:
  curl -H 'Host: shop.example' %[1]s/hello
Take the agent's token away, which closes its tunnel. Run "go install -tags s3only ./cmd/fold" in fold's
checkout, and put that fold first in your PATH:
  export NATS_URL=%[2]s
  fold put Route '{"host": "shop.example"}' --wait --schema '%[3]s'
  curl -H 'Host: shop.example' %[1]s/hello
Give it back. The agent reconnects by itself:
  fold put Route '{"host": "shop.example", "token_sha256": "%[4]s"}' --wait --schema '%[3]s'
  curl -H 'Host: shop.example' %[1]s/hello --fail --retry 5
Press Ctrl-C to stop.
`

// runDemo runs every part in this process, on free ports and in a temporary directory.
func runDemo(ctx context.Context, out io.Writer) error {
	dir, err := os.MkdirTemp("", "tunnel-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := os.CopyFS(dir, schema); err != nil {
		return err
	}
	natsURL, stopNATS, err := startNATS(filepath.Join(dir, "nats"))
	if err != nil {
		return err
	}
	defer stopNATS()
	nc, err := fold.Connect(ctx, natsURL)
	if err != nil {
		return err
	}
	defer nc.Close()

	var r router
	db, err := r.open(ctx, nc, filepath.Join(dir, "data"), "demo")
	if err != nil {
		return err
	}
	defer db.Close()
	public := httptest.NewServer(&r)
	defer public.Close()
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		fmt.Fprintln(w, "the service got", req.Host+req.RequestURI)
	}))
	defer service.Close()

	a := agent{router: public.URL, host: "shop.example", token: rand.Text(), origin: service.Listener.Addr().String()}
	if _, err := db.Tables.Route.Put(ctx, &ingressv1.Route{Host: a.host, TokenSha256: hashOf(a.token)}); err != nil {
		return err
	}
	go a.run(ctx)
	for r.tunnels.newest(a.host) == nil { // print nothing that does not work yet
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(10 * time.Millisecond):
		}
	}
	fmt.Fprintf(out, whatToTry, public.URL, natsURL, filepath.Join(dir, "proto"), hashOf(a.token))
	<-ctx.Done()
	return nil
}

func startNATS(dir string) (url string, stop func(), err error) {
	s, err := server.NewServer(&server.Options{
		Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: dir, NoSigs: true,
	})
	if err != nil {
		return "", nil, err
	}
	s.Start()
	if !s.ReadyForConnections(time.Minute) {
		s.Shutdown()
		return "", nil, errors.New("the NATS server has not started within a minute")
	}
	return s.ClientURL(), s.Shutdown, nil
}
