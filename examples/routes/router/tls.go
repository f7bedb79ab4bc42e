package router

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"

	domainsv1 "github.com/typedfold/fold/examples/routes/gen/domains/v1"
	"github.com/typedfold/fold/examples/routes/gen/domains/v1/domainsv1fold"
)

// FollowCerts adds the certificates, with their store in dir, and returns the configuration of a listener that serves them.
// Call it before serving. A certificate that does not parse is rejected, and its host keeps the one before it.
// A host gets the most specific certificate that is valid at the time.
func (r *Router) FollowCerts(ctx context.Context, nc *nats.Conn, dir string, opts ...fold.Option) (*tls.Config, error) {
	parsed := fold.Derive(domainsv1fold.CertDesc, func(row *domainsv1.Cert) (*tls.Certificate, error) {
		cert, err := tls.X509KeyPair(row.GetCertPem(), row.GetKeyPem())
		return &cert, err
	})
	db, err := fold.Open(ctx, nc, dir, domainsv1fold.Certs, append(opts, parsed.Option())...)
	if err != nil {
		return nil, err
	}
	r.certs = db.Node
	r.ops = fold.Handler(r.edge, r.others()...)
	return &tls.Config{GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		host, now := requestedHost(hello), time.Now()
		var invalid *tls.Certificate
		for key := range db.Tables.Cert.PeekAllByHost(host) {
			cert, ok := parsed.Get(key)
			if !ok {
				continue
			}
			if !now.Before(cert.Leaf.NotBefore) && !now.After(cert.Leaf.NotAfter) {
				return cert, nil
			}
			invalid = cmp.Or(invalid, cert)
		}
		if invalid == nil {
			return nil, fmt.Errorf("no certificate for %q", host)
		}
		return invalid, nil // the client can then say what is wrong with it
	}}, nil
}

// requestedHost returns the name that a client has sent, or else the address that it has reached. No name is sent for an IP address.
func requestedHost(hello *tls.ClientHelloInfo) string {
	if hello.ServerName != "" || hello.Conn == nil {
		return hello.ServerName
	}
	host, _, _ := net.SplitHostPort(hello.Conn.LocalAddr().String()) // empty for a Unix socket
	return host
}
