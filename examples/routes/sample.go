package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"

	domainsv1 "github.com/typedfold/fold/examples/routes/gen/domains/v1"
	"github.com/typedfold/fold/examples/routes/gen/domains/v1/domainsv1fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
)

// startSample fills the embedded server: two origins, routes to them, an edge node, a controller and an issuer.
// Call stop even after an error.
func startSample(ctx context.Context, nc *nats.Conn, dir string, log *slog.Logger) (stop func(), err error) {
	red, blue := origin("red"), origin("blue")
	var nodes sync.WaitGroup
	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop = func() { cancel(); nodes.Wait(); red.Close(); blue.Close() }
	start := func(name string, role func(node, context.Context) error, pairs map[string]string) {
		nodes.Go(func() {
			n := node{nc: nc, name: name, dir: dir + "/" + name, ttl: 10 * time.Second, pairs: pairs, stdout: io.Discard, log: log}
			if err := role(n, running); err != nil && running.Err() == nil {
				log.Error("sample: a node has ended", "name", name, "err", err)
			}
		})
	}
	start("e1", node.edge, map[string]string{"web": red.URL, "api": blue.URL})
	policy := map[string]string{"*.shop.example/": "web", "*.shop.example/api": "api"}
	if err := writeFirstPolicy(ctx, nc, dir+"/first-policy", policy, log); err != nil {
		return stop, err
	}
	start("c1", node.controller, policy)
	ca, err := newAuthority()
	if err != nil {
		return stop, err
	}
	if err := os.WriteFile(sampleCA(dir), ca.certPEM(), 0o600); err != nil {
		return stop, err
	}
	start("i1", func(n node, ctx context.Context) error { return n.issuer(ctx, ca) }, nil)

	var domains domainsv1fold.EdgeTables
	db, err := fold.Open(ctx, nc, dir+"/sample", routesv1fold.Edge, fold.Also(domainsv1fold.Edge, &domains),
		fold.KeepEvictedRows(), fold.Logger(log))
	if err != nil {
		return stop, err
	}
	defer db.Close()
	batch := db.NewBatch()
	for _, host := range []string{"www.example.com", "*.example.com", "old.example.com", "*.shop.example"} {
		domains.Domain.PutIn(batch, &domainsv1.Domain{Host: host, Tenant: "acme"})
	}
	db.Tables.Route.PutIn(batch, &routesv1.Route{Tenant: "acme", Domain: "www.example.com", Origin: red.URL, Enabled: true, NodeId: "red"})
	db.Tables.Route.PutIn(batch, &routesv1.Route{Tenant: "acme", Domain: "*.example.com", Origin: blue.URL, Enabled: true, NodeId: "blue"})
	db.Tables.Route.PutIn(batch, &routesv1.Route{Tenant: "acme", Domain: "old.example.com", Origin: blue.URL, NodeId: "blue"})
	return stop, batch.Commit(ctx)
}

// writeFirstPolicy writes the policy before the controller can. The first election on a bucket takes six seconds.
func writeFirstPolicy(ctx context.Context, nc *nats.Conn, dir string, rules map[string]string, log *slog.Logger) error {
	db, err := fold.Open(ctx, nc, dir, tunnelsv1fold.Policy, fold.Logger(log))
	if err != nil {
		return err
	}
	return errors.Join(writePolicy(ctx, db.Tables.Rule, rules), db.Close())
}

// awaitSample waits until the requests of the tour work, or ctx ends.
func awaitSample(ctx context.Context, router http.Handler, certs *tls.Config) error {
	const patience = time.Minute
	tooLate := time.After(patience)
	for {
		err := trySample(ctx, router, certs)
		if err == nil {
			return nil
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return nil
		case <-tooLate:
			return fmt.Errorf("the sample does not work after %v: %w", patience, err)
		}
	}
}

func trySample(ctx context.Context, router http.Handler, certs *tls.Config) error {
	for _, url := range []string{"eu.shop.example/", "eu.shop.example/api/cart", "www.example.com/"} {
		answer := httptest.NewRecorder()
		router.ServeHTTP(answer, httptest.NewRequestWithContext(ctx, http.MethodGet, "http://"+url, nil))
		if answer.Code != http.StatusOK {
			return fmt.Errorf("%s answers %d", url, answer.Code)
		}
	}
	_, err := certs.GetCertificate(&tls.ClientHelloInfo{ServerName: "www.example.com"})
	return err
}

// sampleCA returns the file with the certificate of the sample's authority.
func sampleCA(dir string) string { return filepath.Join(dir, "ca.pem") }

func origin(name string) *httptest.Server {
	return httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "origin %s: %s%s\n", name, r.Host, r.URL.Path)
	}))
}

// tour takes the addresses of NATS, the router, its status page and its TLS listener, and the file of sampleCA.
const tour = `
An embedded NATS server is on %[1]s, with an edge node, a controller and an issuer of certificates.

Try:

  curl -H 'Host: eu.shop.example' http://%[2]s/           # the tunnel of the service web
  curl -H 'Host: eu.shop.example' http://%[2]s/api/cart   # the longer path: the service api
  curl -H 'Host: www.example.com' http://%[2]s/           # a fixed route
  curl -i -H 'Host: nobody.example' http://%[2]s/         # nothing: 404
  curl --cacert %[5]s --connect-to ::%[4]s https://www.example.com/
  go run ./examples/routes list --server %[1]s
  curl http://%[3]s/nodes/blue                            # what one node serves, by an index

The status page is at http://%[3]s. Ctrl-C ends it.
`
