package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/server"
)

// serveFlags are the flags of nova serve.
type serveFlags struct {
	listen, auth, cert, key         string
	clientCA, metrics               string
	data, sync, natsListen          string
	nats, creds, natsCA             string
	natsCert, natsKey, nkey, inbox  string
	logFormat, logLevel             string
	hosts                           []string
	drain, natsWait                 time.Duration
	json                            bool
	dataGiven, syncGiven, credGiven bool

	always bool
	every  time.Duration
	level  slog.Level
}

// upkeepInterval is nats-server's sync interval when it syncs each write. It still compacts its files that often.
const upkeepInterval = 2 * time.Minute

func (p *program) serveVerb() *cobra.Command {
	var f serveFlags
	c := &cobra.Command{
		Use:   "serve",
		Short: "Serve streams from an embedded nats-server (--data) or a NATS cluster (--nats)",
		Args:  cli.Args(0, 0, "no argument"),
		RunE: func(c *cobra.Command, _ []string) error {
			p.JSON = f.json
			if f.logFormat == "json" && !f.json {
				p.errorLog = p.logger(f)
			}
			f.dataGiven, f.syncGiven, f.credGiven = c.Flags().Changed("data"), c.Flags().Changed("sync"), c.Flags().Changed("creds")
			if cli.GivenEmpty(c, "nats") { // probably an unset shell variable
				const hint = "give a URL, or leave out --nats to use NOVA_NATS or an embedded server"
				return cli.Usage(hint, "--nats is empty")
			}
			f.nats = cmp.Or(f.nats, p.env("NOVA_NATS"))
			f.creds = cmp.Or(f.creds, p.env("NATS_CREDS"))
			if err := cmp.Or(checkIsPath("NATS_CREDS", f.creds), f.validate()); err != nil {
				return err
			}
			return p.serve(c.Context(), f)
		},
	}
	fl := c.Flags()
	fl.StringVar(&f.listen, "listen", "127.0.0.1:4225", "`address` to serve on; a non-loopback address requires --auth")
	fl.StringVar(&f.auth, "auth", "", "JSON `file` of bearer tokens and their permissions by namespace")
	fl.StringSliceVar(&f.hosts, "allow-host", nil, "host `name` that requests may use without --auth, besides localhost and IP addresses")
	fl.StringVar(&f.cert, "tls-cert", "", "PEM `file` of the certificate")
	fl.StringVar(&f.key, "tls-key", "", "PEM `file` of the certificate's private key")
	fl.StringVar(&f.clientCA, "tls-client-ca", "", "require client certificates from the authorities in this PEM `file`")
	fl.StringVar(&f.metrics, "metrics", "", "serve Prometheus /metrics on this `address`; a non-loopback address requires --auth")
	fl.StringVar(&f.data, "data", "nova-data", "data `folder` of the embedded nats-server")
	fl.StringVar(&f.sync, "sync", "always", "when to sync records to the disk: always (before each "+
		"acknowledgement), or at an `interval` such as 2m; a power cut can lose the last interval's records")
	fl.StringVar(&f.natsListen, "nats-listen", "", "expose the embedded nats-server, without a password, on this loopback `address`")
	fl.StringVar(&f.nats, "nats", "", "`URLs` of the NATS cluster that stores the streams (default $NOVA_NATS, or an embedded server)")
	fl.DurationVar(&f.natsWait, "nats-wait", 0, "how long to wait at the start if --nats is down, such as 1h")
	fl.StringVar(&f.creds, "creds", "", "path of a .creds `file` for --nats (default $NATS_CREDS)")
	fl.StringVar(&f.natsCA, "nats-ca", "", "PEM `file` with the authorities of --nats (default the system's)")
	fl.StringVar(&f.natsCert, "nats-cert", "", "PEM `file` of the client certificate for --nats")
	fl.StringVar(&f.natsKey, "nats-key", "", "PEM `file` of the certificate's private key")
	fl.StringVar(&f.nkey, "nats-nkey", "", "`file` with an nkey seed for --nats")
	fl.StringVar(&f.inbox, "nats-inbox-prefix", "", "`prefix` of the reply subjects at --nats (default _INBOX)")
	fl.StringVar(&f.logFormat, "log-format", "text", "text or json")
	fl.StringVar(&f.logLevel, "log-level", "info", "debug, info, warn or error")
	fl.DurationVar(&f.drain, "drain", 30*time.Second, "how long to wait for running calls at shutdown")
	fl.BoolVar(&f.json, "json", false, "print JSON")
	return c
}

func (f *serveFlags) validate() error {
	switch {
	case (f.cert == "") != (f.key == ""):
		return cli.Usage("", "--tls-cert and --tls-key must be given together")
	case f.clientCA != "" && f.cert == "":
		return cli.Usage("", "--tls-client-ca requires --tls-cert and --tls-key")
	case f.nats != "" && (f.dataGiven || f.syncGiven || f.natsListen != ""):
		return cli.Usage("", "--data, --sync and --nats-listen configure the embedded server and conflict with --nats")
	case f.nats == "" && (f.credGiven || f.natsCA != ""):
		return cli.Usage("", "--creds and --nats-ca require --nats")
	case f.nats == "" && f.natsCert+f.natsKey+f.nkey+f.inbox != "":
		return cli.Usage("", "--nats-cert, --nats-key, --nats-nkey and --nats-inbox-prefix require --nats")
	case (f.natsCert == "") != (f.natsKey == ""):
		return cli.Usage("", "--nats-cert and --nats-key must be given together")
	case f.logFormat != "text" && f.logFormat != "json":
		return cli.Usage("", "--log-format must be text or json, not %q", f.logFormat)
	case f.natsWait < 0:
		return cli.Usage("", "--nats-wait must not be negative, got %v", f.natsWait)
	case f.natsWait > 0 && f.nats == "":
		return cli.Usage("", "--nats-wait requires --nats")
	case f.drain <= 0:
		return cli.Usage("", "--drain must be positive, got %v", f.drain)
	case f.level.UnmarshalText([]byte(f.logLevel)) != nil:
		return cli.Usage("", "--log-level must be debug, info, warn or error, not %q", f.logLevel)
	}
	for part := range strings.SplitSeq(f.nats, ",") {
		if u, err := url.Parse(part); f.nats != "" && (err != nil || u.Host == "") {
			return cli.Usage("use comma-separated URLs such as nats://host:4222", "--nats contains an invalid URL") // it may hold a password
		}
	}
	if f.natsListen != "" && !loopback(f.natsListen) {
		return cli.Usage("for remote access, run a NATS cluster with authentication and use --nats", "--nats-listen must be on the loopback, such as 127.0.0.1:4222")
	}
	if f.always = f.sync == "always"; f.always {
		f.every = upkeepInterval
		return nil
	}
	var err error
	if f.every, err = time.ParseDuration(f.sync); err != nil || f.every <= 0 {
		return cli.Usage("such as 2m, 1s or always", "--sync must be an interval or always, not %q", f.sync)
	}
	return nil
}

// loopback reports whether an address is a port of the loopback.
func loopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	ip := net.ParseIP(host)
	return err == nil && (host == "localhost" || ip != nil && ip.IsLoopback())
}

// durability describes which failures an acknowledged record survives.
type durability struct {
	// Log is "embedded" or "cluster".
	Log string `json:"log"`
	// Copies is the number of servers that store a record.
	Copies string `json:"copies"`
	// Sync is how often the log's files are synced to the disk: "always", an interval, or "unproven".
	Sync string `json:"sync"`
	// PowerLoss is what a power failure can lose: "nothing" or "unsynced".
	PowerLoss string `json:"power_loss"`
	Text      string `json:"text"`
}

func (f *serveFlags) durability() durability {
	switch {
	case f.nats != "":
		return durability{
			Log: "cluster", Copies: "as each stream was made", Sync: "unproven", PowerLoss: "unsynced",
			Text: "the log is that of a NATS cluster, with as many copies as each stream was made with (--replicas). " +
				"How often its servers sync to the disk can't be read from here, so that is unproven: with one copy, or if all lose power at once, " +
				"acknowledged records can be lost unless their configuration says sync_interval: always",
		}
	case f.always:
		return durability{
			Log: "embedded", Copies: "1", Sync: "always", PowerLoss: "nothing",
			Text: "one copy, synced to the disk before each acknowledgement: acknowledged records survive a loss of power, and not the loss of the disk",
		}
	}
	return durability{
		Log: "embedded", Copies: "1", Sync: f.every.String(), PowerLoss: "unsynced",
		Text: fmt.Sprintf("one copy, synced to the disk every %v: acknowledged records survive the end of this process, also by kill -9; a loss of power can take those of the last %v (--sync always keeps them)", f.every, f.every),
	}
}

func (p *program) serve(ctx context.Context, f serveFlags) (err error) {
	signal.Ignore(syscall.SIGHUP) // tools send it after they renew a certificate
	o := server.Options{Logger: p.logger(f), Hosts: f.hosts}
	if o.Auth, o.TLS, err = f.secrets(o.Logger); err != nil {
		return err
	}
	if o.Auth != nil {
		defer followAuth(o.Auth, o.Logger)()
	}
	l, err := f.listener()
	if err != nil {
		return err
	}
	served := false
	defer func() {
		if !served && l != nil {
			err = errors.Join(err, l.Close())
		}
	}()
	if o.Auth == nil && !onLoopback(l) {
		return cli.Usage("list the accepted bearer tokens with --auth FILE", "without --auth, nova listens on the loopback only, not on %s", f.listen)
	}
	if !onLoopback(l) && o.TLS == nil {
		o.Logger.Warn("nova: bearer tokens and records are sent unencrypted; use --tls-cert and --tls-key")
	}
	page, err := f.metricsPage(o)
	if err != nil {
		return err
	}
	if page != nil {
		o.Events = page.metrics.Events()
		defer func() {
			if !served {
				err = errors.Join(err, page.l.Close())
			}
		}()
	}
	c, natsAt, stop, err := f.log(o.Logger)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stop()) }()
	var s *server.Server
	if f.natsWait == 0 {
		s, err = f.open(ctx, c, o)
	} else {
		s, l, err = f.openWhenUp(ctx, c, o, l)
	}
	if s == nil {
		return err
	}
	ended := make(chan error, 1)
	served = true // the server closes the listener
	go func() { ended <- s.Serve(l) }()
	metricsAt := ""
	if page != nil {
		page.begin(s)
		metricsAt = page.at
	}
	d := f.durability()
	o.Logger.Info("nova: serving", "listen", l.Addr().String(), "tls", o.TLS != nil, "auth", o.Auth != nil,
		"log", d.Log, "copies", d.Copies, "sync", d.Sync, "power_loss", d.PowerLoss)
	err = p.printServing(f, urlOf(l, o.TLS != nil), natsAt, metricsAt)
	if err == nil {
		select {
		case <-ctx.Done():
			o.Logger.Info("nova: shutting down; finishing calls and releasing streams", "drain", f.drain)
		case err = <-ended:
			ended <- err
		}
	}
	draining, cancelDrain := context.WithTimeout(context.WithoutCancel(ctx), f.drain)
	defer cancelDrain()
	if e := s.Shutdown(draining); e != nil {
		err = errors.Join(err, fmt.Errorf("shutdown did not finish within --drain: %w", e))
	}
	if page != nil {
		err = errors.Join(err, page.end(draining))
	}
	if e := <-ended; !errors.Is(e, http.ErrServerClosed) && !errors.Is(err, e) {
		err = errors.Join(err, e)
	}
	return err
}

// secrets loads the bearer tokens and the TLS configuration.
func (f *serveFlags) secrets(log *slog.Logger) (auth *server.Auth, t *tls.Config, err error) {
	if f.auth != "" {
		if auth, err = server.LoadAuth(f.auth); err != nil {
			return nil, nil, cli.Usage("", "--auth: %w", err)
		}
	}
	if f.cert != "" {
		if t, err = serverTLS(f.cert, f.key, f.clientCA, log); err != nil {
			return nil, nil, cli.Usage("", "%w", err)
		}
	}
	return auth, t, nil
}

// log returns the NATS configuration. Without --nats it starts the embedded server, and returns its URL if it listens.
func (f *serveFlags) log(logger *slog.Logger) (c server.Config, natsAt string, stop func() error, err error) {
	stop = func() error { return nil }
	c.Connect = []nats.Option{
		nats.DisconnectErrHandler(func(_ *nats.Conn, err error) {
			if err != nil {
				logger.Warn("nats: disconnected", "err", err)
			}
		}),
		nats.ReconnectHandler(func(*nats.Conn) { logger.Info("nats: reconnected") }),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { logger.Warn("nats: error", "err", err) }),
	}
	if f.nats != "" {
		login, err := f.natsLogin()
		c.URL, c.Connect = f.nats, append(c.Connect, login...)
		return c, "", stop, err
	}
	e, err := startEmbedded(f.data, f.natsListen, f.always, f.every, logger)
	if err != nil {
		return c, "", stop, err
	}
	c.Connect = append(c.Connect, nats.InProcessServer(e), nats.ReconnectWait(100*time.Millisecond))
	return c, e.url, e.close, nil
}

// natsLogin returns the connection options for --nats.
func (f *serveFlags) natsLogin() (options []nats.Option, err error) {
	if f.creds != "" {
		options = append(options, natsCredentials(f.creds))
	}
	if f.natsCA != "" || f.natsCert != "" {
		options = append(options, natsTLS(f.natsCA, f.natsCert, f.natsKey))
	}
	if f.inbox != "" {
		options = append(options, nats.CustomInboxPrefix(f.inbox))
	}
	if f.nkey != "" {
		nkey, err := natsNkey(f.nkey)
		if err != nil {
			return nil, cli.Usage("", "--nats-nkey: %w", err)
		}
		options = append(options, nkey)
	}
	if err := natsdial.Check(f.nats, options...); err != nil {
		return nil, cli.Usage("no server was contacted; correct --nats, --creds or the other --nats flags", "%w", err)
	}
	return options, nil
}

func (p *program) logger(f serveFlags) *slog.Logger {
	o := &slog.HandlerOptions{Level: f.level}
	if f.logFormat == "json" {
		return slog.New(slog.NewJSONHandler(p.Stderr, o))
	}
	return slog.New(slog.NewTextHandler(p.Stderr, o))
}

// printServing prints the server's URL unbuffered, because scripts wait for it.
func (p *program) printServing(f serveFlags, at, natsAt, metricsAt string) error {
	var err error
	d := f.durability()
	if f.json || f.logFormat == "json" { // a container's log includes the standard output
		err = json.NewEncoder(p.Stdout).Encode(struct {
			URL        string     `json:"url"`
			NATS       string     `json:"nats,omitempty"`
			Metrics    string     `json:"metrics,omitempty"`
			Durability durability `json:"durability"`
		}{at, natsAt, metricsAt, d})
	} else {
		text := fmt.Sprintf("nova serves on %s\n", at)
		if natsAt != "" {
			text += fmt.Sprintf("its nats-server: %s\n", natsAt)
		}
		if metricsAt != "" {
			text += fmt.Sprintf("metrics: %s\n", metricsAt)
		}
		_, err = io.WriteString(p.Stdout, text+"durability: "+d.Text+"\nstatus page: "+at+"/ui/\n")
	}
	if err != nil {
		return &printError{err}
	}
	return nil
}
