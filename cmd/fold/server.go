package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nats/natsdial"
	sides "github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/runtime/natskv"
)

// serverFlags configure the NATS connection. Secrets come from the environment, a file or the URL, and have no flags.
type serverFlags struct {
	server, context, creds, nkey, user, domain string
	ca, cert, certKey, inboxPrefix, apiPrefix  string
	tlsFirst, noContext                        bool
	// emptyPutIsTombstone is a flag of the verbs that read keys.
	emptyPutIsTombstone bool
	// author is a flag of the verbs that have labelsWrites.
	author       string
	labelsWrites bool
}

func (f *serverFlags) add(c *cobra.Command) {
	flags := c.Flags()
	flags.StringVarP(&f.server, "server", "s", "", "comma-separated server `URLs` (default $NATS_URL, the context's, or "+nats.DefaultURL+")")
	flags.StringVar(&f.context, "context", "", "`name` or file of a context of the nats command (default $NATS_CONTEXT, or the selected one if no server is named)")
	flags.BoolVar(&f.noContext, "no-context", false, "ignore $NATS_CONTEXT and the selected context")
	flags.StringVar(&f.creds, "creds", "", "path of a .creds `file` (default $NATS_CREDS; $NATS_CREDS_BASE64 holds the content of one instead)")
	flags.StringVar(&f.nkey, "nkey", "", "`file` with an nkey seed (default $NATS_NKEY)")
	flags.StringVar(&f.user, "user", "", "user `name` (default $NATS_USER); the password is $NATS_PASSWORD, a token is $NATS_TOKEN")
	flags.StringVar(&f.ca, "tlsca", "", "`file` of the certificate authorities to trust (default $NATS_CA)")
	flags.StringVar(&f.cert, "tlscert", "", "`file` of the client certificate (default $NATS_CERT)")
	flags.StringVar(&f.certKey, "tlskey", "", "`file` of the client certificate's key (default $NATS_KEY)")
	flags.BoolVar(&f.tlsFirst, "tlsfirst", false, "start TLS before the server's greeting")
	flags.StringVar(&f.inboxPrefix, "inbox-prefix", "", "`prefix` of reply subjects, instead of _INBOX")
	flags.StringVar(&f.domain, "domain", "", "JetStream `domain` (default $NATS_DOMAIN)")
	flags.StringVar(&f.domain, "js-domain", "", "JetStream `domain`, the same as --domain")
	flags.StringVar(&f.apiPrefix, "js-api-prefix", "", "`prefix` of the JetStream API, if another account exports it")
}

// options takes each setting from the flags, else from the environment, else from the context.
func (f *serverFlags) options(env func(string) string) (natskv.ConnectOptions, error) {
	c, err := f.loadContext(env)
	if err != nil {
		return natskv.ConnectOptions{}, err
	}
	o := natskv.ConnectOptions{
		URL:         cmp.Or(f.server, env("NATS_URL"), c.URL, nats.DefaultURL),
		Name:        "fold-cli",
		Domain:      cmp.Or(f.domain, env("NATS_DOMAIN")),
		APIPrefix:   f.apiPrefix,
		CAFile:      cmp.Or(f.ca, env("NATS_CA"), c.CA),
		CertFile:    cmp.Or(f.cert, env("NATS_CERT"), c.Cert),
		KeyFile:     cmp.Or(f.certKey, env("NATS_KEY"), c.Key),
		TLSFirst:    f.tlsFirst || c.TLSFirst,
		InboxPrefix: cmp.Or(f.inboxPrefix, c.InboxPrefix),
	}
	if o.Domain == "" && o.APIPrefix == "" { // they exclude each other, so either replaces both of the context
		o.Domain, o.APIPrefix = c.Domain, c.APIPrefix
	}
	l := cmp.Or(
		login{Creds: f.creds, NKey: f.nkey, User: f.user},
		login{credsBase64: env("NATS_CREDS_BASE64"), Creds: env("NATS_CREDS"), NKey: env("NATS_NKEY"), User: env("NATS_USER"), Token: env("NATS_TOKEN")},
		c.login,
	)
	switch {
	case l.credsBase64 != "":
		o.Creds = l.credsBase64
	case l.Creds != "":
		o.CredsFile = l.Creds
	case l.NKey != "":
		o.NKeyFile = l.NKey
	case l.User != "":
		password := cmp.Or(env("NATS_PASSWORD"), c.Password)
		o.Extra = append(o.Extra, nats.UserInfo(l.User, password))
		if password == "" { // the nats command takes such a user for a token
			l.Token = cmp.Or(l.Token, l.User)
		}
	}
	if l.Token != "" { // an auth callout may need it beside credentials
		o.Extra = append(o.Extra, nats.Token(l.Token))
	}
	return o, nil
}

// serverChoice returns those flags of the running verb that choose the server. A flag that the verb lacks is zero.
func (p *program) serverChoice() (f serverFlags) {
	flags := p.running.Flags()
	f.server, _ = flags.GetString("server")
	f.context, _ = flags.GetString("context")
	f.noContext, _ = flags.GetBool("no-context")
	return f
}

// checkEmptyFlags refuses an empty flag that would let the command go to another server than was meant. Such a value
// usually comes from a variable that is not set.
func (p *program) checkEmptyFlags() error {
	flags, f := p.running.Flags(), p.serverChoice()
	if offline, _ := flags.GetBool("check"); offline {
		return nil
	}
	refuse := func(name string) error {
		return cli.Usage("no server was contacted; give the flag a value, or leave it out", "--%s is empty", name)
	}

	switch {
	case flags.Changed("server") && strings.Trim(f.server, ", \t\r\n") == "":
		return refuse("server")
	case cli.GivenEmpty(p.running, "context") && f.server == "":
		return refuse("context")
	}

	f.domain, _ = flags.GetString("domain")
	f.apiPrefix, _ = flags.GetString("js-api-prefix")
	for _, name := range []string{"domain", "js-domain", "js-api-prefix"} {
		if !cli.GivenEmpty(p.running, name) || f.domain != "" || f.apiPrefix != "" {
			continue
		}
		// An empty one may mean that there is none, unless the environment or the context would replace it.
		if o, _ := f.options(p.env); o.Domain != "" || o.APIPrefix != "" { // the connection reports an error
			return refuse(name)
		}
	}
	return nil
}

// dial connects. The caller must shut the connection down, even after an error.
func (f *serverFlags) dial(ctx context.Context, env func(string) string) (*natskv.Conn, jetstream.JetStream, error) {
	o, err := f.options(env)
	o.Hooks.Error = func(error) {} // the operation that fails reports it
	conn := natskv.NewConn(o)
	if err != nil {
		return conn, nil, err
	}
	if err := conn.Connect(ctx); errors.As(err, new(*natsdial.OptionError)) {
		return conn, nil, cli.Usage("no server was contacted; correct the flag, the variable or the context that this comes from", "%w", err)
	} else if err != nil {
		return conn, nil, &cli.Error{Code: cli.ExitUnreachable, Err: err, Advice: connectHint(err)}
	}
	js, err := conn.JetStream()
	return conn, js, err
}

// connectHint returns the advice for a connection that failed.
func connectHint(err error) string {
	isAnyOf := func(causes ...error) bool {
		return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
	}

	switch {
	case isAnyOf(nats.ErrAuthorization, nats.ErrAuthExpired, nats.ErrAuthRevoked, nats.ErrAccountAuthExpired):
		return "the server refused the login; check --creds, --nkey, or --user and NATS_PASSWORD, or the context; " +
			"a token for the login belongs in NATS_TOKEN"
	case isAnyOf(nats.ErrNoServers, context.DeadlineExceeded, os.ErrDeadlineExceeded):
		return "no server answered; check that NATS runs, and --server or --context; " +
			"a server with handshake_first needs --tlsfirst"
	}
	return "check --server or --context, the credentials, and for TLS --tlsca, --tlscert, --tlskey and --tlsfirst"
}

// bind connects and opens an existing bucket. The caller must shut the connection down, even after an error.
func (f *serverFlags) bind(ctx context.Context, env func(string) string, name string) (*natskv.Conn, *natskv.Bucket, error) {
	conn, js, err := f.dial(ctx, env)
	if err != nil {
		return conn, nil, err
	}
	var cfg natskv.BucketConfig
	if cfg.Author, err = f.label(env); err != nil {
		return conn, nil, err
	}
	if f.emptyPutIsTombstone {
		cfg.EmptyPut = natskv.EmptyPutIsTombstone
	}
	b, err := natskv.Bind(ctx, js, name, cfg)
	if err != nil {
		return conn, nil, fmt.Errorf("open bucket: %w", err)
	}

	sides.GuardRows(b)
	return conn, b, nil
}
