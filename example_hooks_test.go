package fold_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	domainsv1 "github.com/typedfold/fold/examples/routes/gen/domains/v1"
	"github.com/typedfold/fold/examples/routes/gen/domains/v1/domainsv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

// Keep each certificate parsed, and find the one for a TLS handshake.
func ExampleDerive() {
	ctx, nc, dir, stop := sandbox.Start("certs") // a NATS server with this bucket, and an empty directory
	defer stop()

	parsed := fold.Derive(domainsv1fold.CertDesc, func(row *domainsv1.Cert) (*tls.Certificate, error) {
		cert, err := tls.X509KeyPair(row.GetCertPem(), row.GetKeyPem())
		return &cert, err
	})
	db, err := fold.Open(ctx, nc, dir, domainsv1fold.Certs, parsed.Option())
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	config := &tls.Config{GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		for key := range db.Tables.Cert.PeekAllByHost(hello.ServerName) {
			if cert, ok := parsed.Get(key); ok {
				return cert, nil
			}
		}
		return nil, fmt.Errorf("no certificate for %q", hello.ServerName)
	}}

	certPEM, keyPEM := sandbox.Certificate("*.shop.example")
	_, err = db.Tables.Cert.Put(ctx, &domainsv1.Cert{Host: "*.shop.example", CertPem: certPEM, KeyPem: keyPEM})
	fmt.Println("good row:", err)
	_, err = db.Tables.Cert.Put(ctx, &domainsv1.Cert{Host: "*.shop.example", CertPem: []byte("oops")})
	if rejection, ok := errors.AsType[*fold.Rejection](err); ok {
		fmt.Println("bad row:", rejection.Err)
	}
	cert, err := config.GetCertificate(&tls.ClientHelloInfo{ServerName: "www.shop.example"})
	fmt.Println("served:", cert.Leaf.DNSNames, err)
	// Output:
	// good row: <nil>
	// bad row: tls: failed to find any PEM data in certificate input
	// served: [*.shop.example] <nil>
}

// One elected process keeps a certificate for each domain, and renews it 30 days before its end.
func Example_reconcile() {
	ctx, nc, dir, stop := sandbox.Start("edge", "certs")
	defer stop()
	edge := openWithDomain(ctx, nc, filepath.Join(dir, "edge"))
	defer edge.Close()
	certs, err := fold.Open(ctx, nc, filepath.Join(dir, "certs"), domainsv1fold.Certs)
	if err != nil {
		log.Fatal(err)
	}
	defer certs.Close()
	order := func(_ context.Context, host string) (*domainsv1.Cert, error) {
		fmt.Println("ordering", host)
		certPEM, keyPEM := sandbox.Certificate(host)
		return &domainsv1.Cert{Host: host, CertPem: certPEM, KeyPem: keyPEM}, nil
	}
	untilRenewal := func(row *domainsv1.Cert) time.Duration {
		cert, err := tls.X509KeyPair(row.GetCertPem(), row.GetKeyPem())
		if err != nil {
			return 0
		}
		return time.Until(cert.Leaf.NotAfter.AddDate(0, 0, -30))
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() { // this example ends with its first certificate
		defer cancel()
		for range certs.Tables.Cert.Watch(ctx, nil, fold.WithInitial()) {
			return
		}
	}()

	ensure := func(ctx context.Context, key domainsv1fold.DomainKey, domain *domainsv1.Domain) error {
		certKey := domainsv1fold.CertKey(key)
		if domain == nil { // the row is gone
			return certs.Tables.Cert.Delete(ctx, certKey, fold.Purge())
		}
		cert, exists, err := certs.Tables.Cert.Get(ctx, certKey)
		if err != nil {
			return err
		}
		if !exists || untilRenewal(cert) <= 0 {
			if cert, err = order(ctx, key.Host); err != nil {
				return err // this key is tried again, and the others go on
			}
			if _, err := certs.Tables.Cert.Put(ctx, cert); err != nil {
				return err
			}
		}
		return fold.CallAgainAfter(untilRenewal(cert))
	}
	err = certs.Elect(ctx, "issuer", 10*time.Second, func(ctx context.Context) error {
		return edge.Tables.Domain.Reconcile(ctx, ensure, fold.Workers(8))
	})
	if !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
	// Output: ordering shop.example
}

// Keep a directory for each domain, and remove those whose delete the first pass no longer visits.
func ExampleAfterFirstPass() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()
	db := openWithDomain(ctx, nc, filepath.Join(dir, "edge"))
	defer db.Close()
	sites := filepath.Join(dir, "sites")
	if err := os.MkdirAll(filepath.Join(sites, "gone.example"), 0o700); err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	ensure := func(_ context.Context, key domainsv1fold.DomainKey, domain *domainsv1.Domain) error {
		if domain == nil {
			return os.RemoveAll(filepath.Join(sites, key.Host))
		}
		return os.MkdirAll(filepath.Join(sites, key.Host), 0o700)
	}
	removeOrphans := func(ctx context.Context) error {
		entries, err := os.ReadDir(sites)
		if err != nil {
			return err
		}
		for _, entry := range entries {
			key := domainsv1fold.DomainKey{Host: entry.Name()}
			has, err := db.Tables.Domain.Has(ctx, key)
			if err == nil && !has {
				fmt.Println("removing", key.Host)
				err = ensure(ctx, key, nil)
			}
			if err != nil {
				return err
			}
		}
		cancel() // this example ends here
		return nil
	}
	err := db.Tables.Domain.Reconcile(ctx, ensure, fold.AfterFirstPass(removeOrphans))
	if !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
	// Output: removing gone.example
}

// Print the rows that exist, and then each change.
func Example_watch() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()
	db := openWithDomain(ctx, nc, dir)
	defer db.Close()

	for event, err := range db.Tables.Domain.Watch(ctx, nil, fold.WithInitial()) {
		if err != nil {
			log.Fatal(err)
		}
		if event.Gone { // deleted, purged or expired
			fmt.Println(event.Key.Host, "is free")
			break
		}
		if event.Op != fold.OpPut { // the bucket has evicted the value, but the table keeps the row
			continue
		}
		fmt.Println(event.Key.Host, "belongs to", event.New.GetTenant())
		if err := db.Tables.Domain.Delete(ctx, event.Key); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// shop.example belongs to acme
	// shop.example is free
}

// Keep state that depends on many rows: the number of domains of each tenant.
func ExampleHooks() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()
	if err := openWithDomain(ctx, nc, dir).Close(); err != nil { // an earlier run leaves one row on disk
		log.Fatal(err)
	}

	var (
		mu       sync.Mutex
		tenantOf map[string]string // by host
		count    map[string]int    // by tenant
	)
	load := func(_ context.Context, rows domainsv1fold.DomainRows) error {
		mu.Lock()
		defer mu.Unlock()
		tenantOf, count = map[string]string{}, map[string]int{}
		for row, err := range rows {
			if err != nil {
				return err
			}
			tenantOf[row.Key.Host] = row.Value.GetTenant()
			count[row.Value.GetTenant()]++
		}
		return nil
	}
	apply := func(_ context.Context, events []domainsv1fold.DomainEvent) error {
		mu.Lock()
		defer mu.Unlock()
		for _, e := range events {
			if e.Op != fold.OpPut && !e.Gone { // the bucket has evicted the value, but the table keeps the row
				continue
			}
			if old, ok := tenantOf[e.Key.Host]; ok { // so an event that comes twice counts once
				count[old]--
				delete(tenantOf, e.Key.Host)
			}
			if e.Op == fold.OpPut {
				tenantOf[e.Key.Host] = e.New.GetTenant()
				count[e.New.GetTenant()]++
			}
		}
		return nil
	}
	db, err := fold.Open(ctx, nc, dir, domainsv1fold.Edge, fold.Hooks(domainsv1fold.DomainDesc, load, apply))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	_, err = db.Tables.Domain.Put(ctx, &domainsv1.Domain{Host: "blog.example", Tenant: "acme"})
	mu.Lock()
	fmt.Println(count, err)
	mu.Unlock()
	// Output: map[acme:2] <nil>
}

// openWithDomain opens the domains in dir, and gives shop.example to acme.
func openWithDomain(ctx context.Context, nc *nats.Conn, dir string) *fold.DB[domainsv1fold.EdgeTables] {
	db, err := fold.Open(ctx, nc, dir, domainsv1fold.Edge)
	if err != nil {
		log.Fatal(err)
	}
	if _, err := db.Tables.Domain.Put(ctx, &domainsv1.Domain{Host: "shop.example", Tenant: "acme"}); err != nil {
		log.Fatal(err)
	}
	return db
}
