package main

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net/url"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/cli"
)

const defaultServer = "http://127.0.0.1:4225"

// clientFlags configure the connection to a server. The bearer token comes from the environment or a file, because other
// users of a machine can read a command's flags.
type clientFlags struct {
	server, tokenFile, ca string
	cert, key             string
	timeout               time.Duration
	json                  bool
	verb                  *cobra.Command // that has the flags
}

func (f *clientFlags) add(c *cobra.Command) {
	f.verb = c
	c.Flags().StringVar(&f.server, "server", "", "`URL` of the server (default $NOVA_SERVER, or "+defaultServer+")")
	c.Flags().StringVar(&f.tokenFile, "token-file", "", "`file` with the bearer token (default the token in $NOVA_TOKEN)")
	c.Flags().StringVar(&f.ca, "ca", "", "PEM `file` of the certificate authorities to trust (default the system's)")
	c.Flags().StringVar(&f.cert, "cert", "", "PEM `file` of the client certificate")
	c.Flags().StringVar(&f.key, "key", "", "PEM `file` of the certificate's private key")
	c.Flags().DurationVar(&f.timeout, "timeout", 15*time.Second, "how long to wait for a response")
	c.Flags().BoolVar(&f.json, "json", false, "print JSON")
}

// client returns a client without connecting.
func (f *clientFlags) client(p *program) (*client.Client, error) {
	p.JSON = f.json
	if f.timeout <= 0 {
		return nil, cli.Usage("", "--timeout must be positive, got %v", f.timeout)
	}
	if cli.GivenEmpty(f.verb, "server") { // probably an unset shell variable
		const hint = "give a URL, or leave out --server to use NOVA_SERVER or the default"
		return nil, cli.Usage(hint, "--server is empty")
	}
	target := cmp.Or(f.server, p.env("NOVA_SERVER"), defaultServer)
	u, err := url.Parse(target)
	if err != nil || u.User != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		// The URL is not shown because it may contain a password.
		return nil, cli.Usage("set --server or NOVA_SERVER to http://host:port or https://host:port; pass a bearer token by --token-file or NOVA_TOKEN",
			"the server's URL must be http:// or https://, with a host and without a user")
	}
	token, err := bearerToken(f.tokenFile, p.env("NOVA_TOKEN"))
	if err != nil {
		return nil, err
	}
	opts := []client.Option{client.WithTimeout(f.timeout), client.WithBearerToken(token)}
	if f.ca != "" || f.cert != "" || f.key != "" {
		secure, err := f.tls()
		if err != nil {
			return nil, err
		}
		if u.Scheme != "https" {
			return nil, cli.Usage("set --server or NOVA_SERVER to https://host:port", "--ca, --cert and --key are for TLS, and the server's URL is http://")
		}
		opts = append(opts, client.WithTLS(secure))
	}
	return client.New(target, opts...)
}

func (f *clientFlags) tls() (*tls.Config, error) {
	t := &tls.Config{MinVersion: tls.VersionTLS12}
	var err error
	if f.ca != "" {
		if t.RootCAs, err = authorities(f.ca); err != nil {
			return nil, cli.Usage("", "--ca: %w", err)
		}
	}
	if (f.cert == "") != (f.key == "") {
		return nil, cli.Usage("", "--cert and --key must be given together")
	}
	if f.cert != "" {
		pair, err := keyPair(f.cert, f.key)
		if err != nil {
			return nil, cli.Usage("", "--cert: %w", err)
		}
		t.Certificates = []tls.Certificate{pair}
	}
	return t, nil
}

// position is the JSON form of a position in a stream.
type position struct {
	SeqNum uint64 `json:"seq_num"`
	// Timestamp is in milliseconds of Unix time.
	Timestamp int64 `json:"timestamp"`
}

func positionOf(t client.Tail) position { return position(t) }

func records(n uint64) string {
	if n == 1 {
		return "1 record"
	}
	return fmt.Sprintf("%d records", n)
}
