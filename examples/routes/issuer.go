package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/nats-io/nats.go"
	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold"

	"github.com/typedfold/fold/examples/quickstart"
	domainsv1 "github.com/typedfold/fold/examples/routes/gen/domains/v1"
	"github.com/typedfold/fold/examples/routes/gen/domains/v1/domainsv1fold"
)

// renewBefore is how long before its end a certificate is replaced.
const renewBefore = certLifetime / 3

// recheckRejected is how often the issuer looks whether a domain with a rejected row is still there.
const recheckRejected = 10 * time.Minute

// issuer keeps one valid certificate for each domain, and no others.
type issuer struct {
	domains *fold.DB[domainsv1fold.EdgeTables]
	certs   *fold.DB[domainsv1fold.CertsTables]
	issue   func(host string) (*domainsv1.Cert, error)
}

// run works until ctx ends. It follows both tables: a domain can come or go, and a certificate can age or be deleted.
func (is issuer) run(ctx context.Context) error {
	both, ctx := errgroup.WithContext(ctx)
	both.Go(func() error {
		return is.domains.Tables.Domain.Reconcile(ctx, func(ctx context.Context, key domainsv1fold.DomainKey, domain *domainsv1.Domain) error {
			has, err := is.certs.Tables.Cert.Has(ctx, domainsv1fold.CertKey(key))
			if err != nil || has && domain != nil {
				return err // only the other Reconcile renews, so that the two don't both order a certificate
			}
			_, err = is.ensure(ctx, key.Host)
			return err
		})
	})
	both.Go(func() error {
		return is.certs.Tables.Cert.Reconcile(ctx, func(ctx context.Context, key domainsv1fold.CertKey, _ *domainsv1.Cert) error {
			cert, err := is.ensure(ctx, key.Host)
			if err != nil || cert == nil {
				return err
			}
			accepted, err := is.domains.Tables.Domain.Has(ctx, domainsv1fold.DomainKey(key))
			if err != nil {
				return err
			}
			if !accepted { // the other Reconcile follows only accepted rows
				return fold.CallAgainAfter(min(untilRenewal(cert), recheckRejected))
			}
			return fold.CallAgainAfter(untilRenewal(cert))
		})
	})
	return both.Wait()
}

// ensure issues, renews or removes the certificate of host. It returns the certificate that host then has, or nil.
func (is issuer) ensure(ctx context.Context, host string) (*domainsv1.Cert, error) {
	wanted, err := is.wanted(ctx, host)
	if err != nil {
		return nil, err
	}
	certs, key := is.certs.Tables.Cert, domainsv1fold.CertKey{Host: host}
	old, exists, err := certs.GetRow(ctx, key)
	switch {
	case err != nil:
		return nil, err
	case !wanted && exists:
		return nil, certs.Delete(ctx, key, fold.Purge()) // a purge also takes the private key off the routers' disks
	case !wanted:
		return nil, nil
	case old.Stale == nil && untilRenewal(old.Value) > 0:
		return old.Value, nil
	}
	cert, err := is.issue(host)
	if err != nil {
		return nil, err
	}
	_, err = certs.Put(ctx, cert) // if two leaders overlap, the certificate of either will do
	return cert, err
}

// wanted reports whether host needs a certificate. It catches up before it says no, since the two buckets are followed separately.
// A domain whose row is rejected still needs one, since nobody has freed it.
func (is issuer) wanted(ctx context.Context, host string) (bool, error) {
	if host == "*" { // no certificate is valid for every name
		return false, nil
	}
	key := domainsv1fold.DomainKey{Host: host}
	if has, err := is.domains.Tables.Domain.Has(ctx, key); has || err != nil {
		return has, err
	}
	if err := is.domains.Sync(ctx); err != nil {
		return false, err
	}
	natsKey := key.String()
	for rejection, err := range is.domains.Tables.Domain.Rejected(ctx) {
		if err != nil {
			return false, err
		}
		if rejection.Key == natsKey {
			return true, nil
		}
	}
	return is.domains.Tables.Domain.Has(ctx, key)
}

// untilRenewal returns how long a certificate can stay. That is 0 if it is absent or does not parse.
func untilRenewal(row *domainsv1.Cert) time.Duration {
	cert, err := tls.X509KeyPair(row.GetCertPem(), row.GetKeyPem())
	if err != nil {
		return 0
	}
	return time.Until(cert.Leaf.NotAfter) - renewBefore
}

// issuer runs an issuer whenever this node is elected, until ctx ends.
func (n node) issuer(ctx context.Context, ca *authority) (err error) {
	is := issuer{issue: ca.issue}
	opts := []fold.Option{createBucket, fold.Logger(n.log)}
	onlyDomains := fold.Scope(domainsv1fold.DomainAll().String())
	edgeOpts := append(opts, onlyDomains, fold.KeepEvictedRows())
	is.domains, err = fold.Open(ctx, n.nc, filepath.Join(n.dir, "edge"), domainsv1fold.Edge, edgeOpts...)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, is.domains.Close()) }()
	if is.certs, err = fold.Open(ctx, n.nc, filepath.Join(n.dir, "certs"), domainsv1fold.Certs, opts...); err != nil {
		return err
	}
	standBy := n.standBy(ctx, "this issuer")
	err = is.certs.Elect(ctx, "issuer", n.ttl, func(ctx context.Context) error {
		defer standBy()
		fmt.Fprintln(n.stdout, "this issuer leads")
		return is.run(ctx)
	})
	if ctx.Err() != nil {
		err = nil
	}
	return errors.Join(err, is.certs.Close())
}

// runIssuer parses the command line of issuer, and runs it with temporary stores.
func runIssuer(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	n := node{stdout: stdout, log: slog.New(slog.NewTextHandler(stderr, nil))}
	server := quickstart.NATS{Name: "routes-issuer"}
	fs := n.flags(&server, stderr)
	certFile := fs.String("ca-cert", "", "PEM `file` with the authority's certificate (required)")
	keyFile := fs.String("ca-key", "", "PEM `file` with the authority's private key (required)")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if server.Server == "" || *certFile == "" || *keyFile == "" || fs.NArg() > 0 {
		return errors.New("issuer needs --server, --ca-cert and --ca-key, and takes no arguments")
	}
	ca, err := loadAuthority(*certFile, *keyFile)
	if err != nil {
		return err
	}
	return server.Run(ctx, func(nc *nats.Conn, _, tmp string) error {
		n.nc, n.dir = nc, tmp
		return n.issuer(ctx, ca)
	})
}
