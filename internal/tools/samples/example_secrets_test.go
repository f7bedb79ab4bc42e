package samples_test

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/tls"
	"fmt"
	"log"

	"github.com/typedfold/fold"
	domainsv1 "github.com/typedfold/fold/examples/routes/gen/domains/v1"
	"github.com/typedfold/fold/examples/routes/gen/domains/v1/domainsv1fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

func Example_secrets() {
	ctx, nc, dir, stop := sandbox.Start("certs")
	defer stop()
	block, err := aes.NewCipher(make([]byte, 32)) // a real program has a random key
	if err != nil {
		log.Fatal(err)
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		log.Fatal(err)
	}
	parsed := fold.Derive(domainsv1fold.CertDesc, func(row *domainsv1.Cert) (*tls.Certificate, error) {
		keyPEM, err := aead.Open(nil, nil, row.GetKeyPem(), row.GetCertPem())
		if err != nil {
			return nil, err
		}
		cert, err := tls.X509KeyPair(row.GetCertPem(), keyPEM)
		return &cert, err
	})
	db, err := fold.Open(ctx, nc, dir, domainsv1fold.Certs, parsed.Option())
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	certPEM, keyPEM := sandbox.Certificate("shop.example")
	sealed := aead.Seal(nil, nil, keyPEM, certPEM)
	_, err = db.Tables.Cert.Put(ctx, &domainsv1.Cert{Host: "shop.example", CertPem: certPEM, KeyPem: sealed})
	if err != nil {
		log.Fatal(err)
	}
	if cert, ok := parsed.Get(domainsv1fold.CertKey{Host: "shop.example"}); ok {
		fmt.Println(cert.Leaf.DNSNames)
	}

	err = db.Tables.Cert.Delete(ctx, domainsv1fold.CertKey{Host: "shop.example"}, fold.Purge())
	fmt.Println(err)
	// Output:
	// [shop.example]
	// <nil>
}

func Example_offboarding() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()
	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	for _, tenant := range []string{"acme", "globex"} {
		route := &routesv1.Route{Tenant: tenant, Domain: tenant + ".example", Origin: "web:80"}
		if _, err := db.Tables.Route.Put(ctx, route); err != nil {
			log.Fatal(err)
		}
	}

	deleted, err := db.Tables.Route.DeleteAll(ctx, routesv1fold.RouteByTenant("acme"), fold.Purge())
	fmt.Println(deleted, err)
	// Output:
	// 1 <nil>
}
