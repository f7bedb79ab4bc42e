package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/internal/exampletest"
	domainsv1 "github.com/typedfold/fold/examples/routes/gen/domains/v1"
	"github.com/typedfold/fold/examples/routes/gen/domains/v1/domainsv1fold"
	"github.com/typedfold/fold/examples/routes/router"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// fetchTLS gets url from addr on a new connection, and trusts only the authority in caFile.
func fetchTLS(t *testing.T, caFile, addr, url string) (string, error) {
	t.Helper()
	ca, err := os.ReadFile(caFile)
	testkit.Must(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	client := http.Client{Timeout: testkit.Patience, Transport: &http.Transport{
		TLSClientConfig:   &tls.Config{RootCAs: roots},
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, addr)
		},
	}}
	res, err := client.Get(url)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	return string(body), err
}

func TestTLS(t *testing.T) {
	t.Parallel()
	srv, red := natstest.New(t), origin("red")
	defer red.Close()
	ca, err := newAuthority()
	testkit.Must(t, err)
	key, err := x509.MarshalPKCS8PrivateKey(ca.root.PrivateKey)
	testkit.Must(t, err)
	certFile, keyFile := filepath.Join(t.TempDir(), "ca.pem"), filepath.Join(t.TempDir(), "ca.key")
	testkit.Must(t, os.WriteFile(certFile, ca.certPEM(), 0o600))
	testkit.Must(t, os.WriteFile(keyFile, encodePEM("PRIVATE KEY", key), 0o600))
	startIssuer := func() *exampletest.Command {
		return exampletest.Start(t, func(ctx context.Context, stdout, stderr io.Writer) error {
			return run(ctx, []string{"issuer", "--server", srv.URL(), "--ca-cert", certFile, "--ca-key", keyFile}, stdout, stderr)
		})
	}
	args := []string{"--server", srv.URL(), "--tls", "127.0.0.1:0", "--data", t.TempDir(), "--certs", t.TempDir()}
	s := startServe(t, args...)
	expect := func(host string, served bool) {
		t.Helper()
		addr := s.Printed(t, regexp.MustCompile(`TLS on (\S+)\n`))[1]
		testkit.Eventually(t, "the answer for "+host, func() bool {
			body, err := fetchTLS(t, certFile, addr, "https://"+host+"/page")
			if served {
				return body == "origin red: "+host+"/page\n"
			}
			alert, _ := errors.AsType[*net.OpError](err)
			return alert != nil && alert.Op == "remote error" // the router has offered no certificate
		})
	}

	first := startIssuer()
	must(t, "put", "--server", srv.URL(), "acme", "*.example.com", red.URL)
	must(t, "put", "--server", srv.URL(), "acme", "old.example", red.URL)
	expect("www.example.com", true)
	expect("old.example", true)
	expect("two.labels.example.com", false)
	must(t, "put", "--server", srv.URL(), "acme", "127.0.0.1", red.URL)
	expect("127.0.0.1", true)

	// The next issuer finds what has changed while none was running.
	testkit.Must(t, first.End(t))
	must(t, "delete", "--server", srv.URL(), "acme", "old.example")
	must(t, "claim", "--server", srv.URL(), "acme", "two.labels.example.com")
	second := startIssuer()
	expect("two.labels.example.com", true)
	expect("old.example", false)
	testkit.Must(t, second.End(t))

	s.end(t)
	srv.Stop()
	s = startServe(t, args...)
	expect("www.example.com", true)
	s.end(t)
}

func TestANewIssuerOrdersEachCertificateOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, err := newAuthority()
		testkit.Must(t, err)
		due, err := ca.issue("due.example")
		testkit.Must(t, err)
		<-time.After(certLifetime)

		var orders atomic.Int32
		is := issuer{domains: foldtest.Open(t, domainsv1fold.Edge), certs: foldtest.Open(t, domainsv1fold.Certs)}
		is.issue = func(host string) (*domainsv1.Cert, error) {
			orders.Add(1)
			<-time.After(time.Second)
			return ca.issue(host)
		}
		for _, host := range []string{"due.example", "new.example"} {
			_, err = is.domains.Tables.Domain.Put(t.Context(), &domainsv1.Domain{Host: host, Tenant: "acme"})
			testkit.Must(t, err)
		}
		_, err = is.certs.Tables.Cert.Put(t.Context(), due)
		testkit.Must(t, err)
		go func() { _ = is.run(t.Context()) }() // it ends with the test
		<-time.After(time.Minute)
		if orders.Load() != 2 {
			t.Errorf("%d orders for 2 domains", orders.Load())
		}
	})
}

func TestIssuerRenewsAndReplaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, err := newAuthority()
		testkit.Must(t, err)
		aging, err := ca.issue("shop.example")
		testkit.Must(t, err)
		<-time.After(certLifetime - renewBefore - 2*time.Minute)

		is := issuer{domains: foldtest.Open(t, domainsv1fold.Edge), certs: foldtest.Open(t, domainsv1fold.Certs)}
		is.issue = func(host string) (*domainsv1.Cert, error) {
			if host == "fails.example" {
				return nil, errors.New("rate limited")
			}
			return ca.issue(host)
		}
		ctx, certs, key := t.Context(), is.certs.Tables.Cert, domainsv1fold.CertKey{Host: "shop.example"}
		for _, host := range []string{"fails.example", key.Host} {
			_, err = is.domains.Tables.Domain.Put(ctx, &domainsv1.Domain{Host: host, Tenant: "acme"})
			testkit.Must(t, err)
		}
		_, err = certs.Put(ctx, aging)
		testkit.Must(t, err)
		go func() { _ = is.run(ctx) }() // it ends with the test

		last := aging
		expectAfter := func(d time.Duration, replaced bool) {
			t.Helper()
			<-time.After(d)
			now, _, err := certs.Get(ctx, key)
			testkit.Must(t, err)
			if got := !bytes.Equal(now.GetKeyPem(), last.GetKeyPem()); got != replaced || untilRenewal(now) <= 0 {
				t.Fatalf("replaced: %t, want %t; renewal in %v", got, replaced, untilRenewal(now))
			}
			last = now
		}
		expectAfter(time.Minute, false)
		expectAfter(2*time.Minute, true)
		expectAfter(time.Minute, false)
		testkit.Must(t, certs.Delete(ctx, key))
		expectAfter(time.Minute, true)
		_, err = certs.Put(ctx, &domainsv1.Cert{Host: key.Host, CertPem: []byte("no PEM")})
		testkit.Must(t, err)
		expectAfter(time.Minute, true)
	})
}

func TestARejectedDomainKeepsItsCertificate(t *testing.T) {
	t.Parallel()
	ctx, key := t.Context(), domainsv1fold.DomainKey{Host: "shop.example"}
	nc, err := fold.Connect(ctx, natstest.New(t).URL())
	testkit.Must(t, err)
	defer nc.Close()
	domains, err := fold.Open(ctx, nc, t.TempDir(), domainsv1fold.Edge, createBucket, fold.Logger(slog.New(slog.DiscardHandler)))
	testkit.Must(t, err)
	defer domains.Close()
	_, err = nc.Request("$KV.edge."+key.String(), []byte("\xff"), testkit.Patience)
	testkit.Must(t, err)
	ca, err := newAuthority()
	testkit.Must(t, err)
	cert, err := ca.issue(key.Host)
	testkit.Must(t, err)
	is := issuer{domains: domains, certs: foldtest.Open(t, domainsv1fold.Certs), issue: ca.issue}
	_, err = is.certs.Tables.Cert.Put(ctx, cert)
	testkit.Must(t, err)

	expect := func(kept bool) {
		t.Helper()
		_, err := is.ensure(ctx, key.Host)
		testkit.Must(t, err)
		if has, err := is.certs.Tables.Cert.Has(ctx, domainsv1fold.CertKey(key)); has != kept || err != nil {
			t.Fatalf("the certificate is kept: %t, %v; want %t", has, err, kept)
		}
	}
	expect(true)
	testkit.Must(t, domains.Tables.Domain.Delete(ctx, key))
	expect(false)
}

func TestAValidWildcardBeatsAnInvalidCertificate(t *testing.T) {
	t.Parallel()
	ctx, quiet := t.Context(), slog.New(slog.DiscardHandler)
	nc, err := fold.Connect(ctx, natstest.New(t).URL())
	testkit.Must(t, err)
	defer nc.Close()
	certs, err := fold.Open(ctx, nc, t.TempDir(), domainsv1fold.Certs, createBucket, fold.Logger(quiet))
	testkit.Must(t, err)
	defer certs.Close()
	ca, err := newAuthority()
	testkit.Must(t, err)
	now := time.Now()
	past, future := now.AddDate(-1, 0, 0), now.AddDate(1, 0, 0)
	for host, issued := range map[string]time.Time{
		"*.a.example": now, "valid.a.example": now, "expired.a.example": past, "early.a.example": future, "alone.example": past,
	} {
		var cert *domainsv1.Cert
		synctest.Test(t, func(t *testing.T) {
			<-time.After(time.Until(issued.Round(0)))
			cert, err = ca.issue(host)
			testkit.Must(t, err)
		})
		_, err = certs.Tables.Cert.Put(ctx, cert)
		testkit.Must(t, err)
	}
	r, err := router.Open(ctx, nc, t.TempDir(), quiet, createBucket)
	testkit.Must(t, err)
	defer r.Close()
	config, err := r.FollowCerts(ctx, nc, t.TempDir(), fold.Logger(quiet))
	testkit.Must(t, err)
	for host, want := range map[string]string{
		"valid.a.example": "valid.a.example", "expired.a.example": "*.a.example", "early.a.example": "*.a.example", "alone.example": "alone.example",
	} {
		cert, err := config.GetCertificate(&tls.ClientHelloInfo{ServerName: host})
		testkit.Must(t, err)
		if got := cert.Leaf.DNSNames[0]; got != want {
			t.Errorf("%s gets the certificate of %s, want that of %s", host, got, want)
		}
	}
}
