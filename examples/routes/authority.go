package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"time"

	domainsv1 "github.com/typedfold/fold/examples/routes/gen/domains/v1"
)

const (
	certLifetime = 90 * 24 * time.Hour
	// clockSkew is how far behind a client's clock may be.
	clockSkew = time.Hour
)

// authority is a private certificate authority. A public service would call an ACME client instead.
type authority struct{ root tls.Certificate }

// loadAuthority reads an authority's certificate and key from PEM files.
func loadAuthority(certFile, keyFile string) (*authority, error) {
	root, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		return nil, fmt.Errorf("load the certificate authority: %w", err)
	}
	if !root.Leaf.IsCA {
		return nil, fmt.Errorf("%s is not the certificate of an authority: it lacks the basic constraint CA:TRUE", certFile)
	}
	return &authority{root}, nil
}

// newAuthority returns an authority with a new key.
func newAuthority() (*authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: "routes example"},
		NotBefore: time.Now().Add(-clockSkew), NotAfter: time.Now().AddDate(10, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	return &authority{tls.Certificate{Leaf: leaf, PrivateKey: key}}, nil
}

// certPEM returns the certificate that clients must trust.
func (a *authority) certPEM() []byte { return encodePEM("CERTIFICATE", a.root.Leaf.Raw) }

// issue returns a certificate with a new key, for a host name, a wildcard or an IP address.
func (a *authority) issue(host string) (*domainsv1.Cert, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		NotBefore: time.Now().Add(-clockSkew), NotAfter: time.Now().Add(certLifetime),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	if ip := net.ParseIP(host); ip != nil {
		template.IPAddresses = []net.IP{ip}
	} else {
		template.DNSNames = []string{host}
	}
	certDER, err := x509.CreateCertificate(rand.Reader, template, a.root.Leaf, key.Public(), a.root.PrivateKey)
	if err != nil {
		return nil, err
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	chain := append(encodePEM("CERTIFICATE", certDER), a.certPEM()...) // the authority may be an intermediate one
	return &domainsv1.Cert{Host: host, CertPem: chain, KeyPem: encodePEM("PRIVATE KEY", keyDER)}, nil
}

func encodePEM(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}
