package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/server"
)

// waitLogInterval is how often a server that waits for NATS logs the reason.
const waitLogInterval = 10 * time.Second

func (f *serveFlags) listener() (net.Listener, error) {
	l, err := net.Listen("tcp", f.listen)
	if err != nil {
		return nil, &cli.Error{Code: cli.ExitFailed, Err: err, Advice: "choose another address with --listen"}
	}
	return l, nil
}

// open makes one attempt to open the server.
func (f *serveFlags) open(ctx context.Context, c server.Config, o server.Options) (*server.Server, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	s, err := server.Open(ctx, c, o)
	if err == nil || f.nats == "" {
		return s, err
	}
	return nil, &cli.Error{Code: cli.ExitUnreachable, Err: err, Advice: f.hintOfOpen(err)}
}

// openWhenUp opens the server within --nats-wait. It closes l meanwhile and returns a new listener, so that clients
// and proxies are refused and try another server. After a signal it returns neither a server nor an error.
func (f *serveFlags) openWhenUp(
	ctx context.Context, c server.Config, o server.Options, l net.Listener,
) (*server.Server, net.Listener, error) {
	if err := l.Close(); err != nil {
		return nil, nil, err
	}
	s, err := f.retryOpen(ctx, c, o)
	if err != nil && ctx.Err() != nil {
		o.Logger.Info("nova: shutting down while waiting for NATS")
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, err
	}
	if l, err = f.listener(); err != nil {
		return nil, nil, errors.Join(err, s.Shutdown(ctx))
	}
	return s, l, nil
}

// retryOpen repeats open until it succeeds, the login is refused, or --nats-wait has passed.
func (f *serveFlags) retryOpen(ctx context.Context, c server.Config, o server.Options) (*server.Server, error) {
	ctx, cancel := context.WithTimeout(ctx, f.natsWait)
	defer cancel()
	log := o.Logger.With("servers", hostsOf(f.nats), "limit", f.natsWait.String())
	log.Info("nova: connecting to NATS and waiting for JetStream")
	var logged time.Time
	for attempt := 0; ; attempt++ {
		s, err := f.open(ctx, c, o)
		if err == nil || loginRefused(err) {
			return s, err
		}
		if ctx.Err() == nil && time.Since(logged) >= waitLogInterval {
			log.Warn("nova: waiting for NATS", "err", err)
			logged = time.Now()
		}
		pause := backoff.Shorten(backoff.Double(100*time.Millisecond, attempt, 2*time.Second))
		if backoff.Sleep(ctx, pause) != nil {
			return nil, fmt.Errorf("waited %v for NATS: %w", f.natsWait, err)
		}
	}
}

// hostsOf returns the addresses in a list of URLs, without their credentials.
func hostsOf(urls string) string {
	var hosts []string
	for part := range strings.SplitSeq(urls, ",") {
		if u, err := url.Parse(part); err == nil {
			hosts = append(hosts, u.Host)
		}
	}
	return strings.Join(hosts, ",")
}

// loginRefused reports whether NATS is up, and the credentials or the TLS settings don't fit it.
func loginRefused(err error) bool {
	refusals := []error{
		nats.ErrAuthorization, nats.ErrAuthExpired, nats.ErrAuthRevoked, nats.ErrAccountAuthExpired,
		nats.ErrPermissionViolation, nats.ErrSecureConnWanted,
	}
	badCertificate := errors.As(err, new(*tls.CertificateVerificationError)) ||
		strings.Contains(err.Error(), "remote error: tls: ") // crypto/tls does not export the alert's type
	return badCertificate || slices.ContainsFunc(refusals, func(refusal error) bool { return errors.Is(err, refusal) })
}

func (f *serveFlags) hintOfOpen(err error) string {
	if loginRefused(err) {
		return "check the credentials, their permissions and the TLS settings for --nats"
	}
	hint := "check that JetStream is available at --nats, and enabled for the account"
	if errors.Is(err, nats.ErrNoServers) || errors.Is(err, io.EOF) || errors.As(err, new(*net.OpError)) {
		hint = "check that NATS is running and reachable at the address in --nats"
	}
	if f.natsWait == 0 {
		hint += "; to wait for it, add --nats-wait 1h"
	}
	return hint
}
