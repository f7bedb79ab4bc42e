package natsdial

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net"
	"reflect"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// mutualTLS returns a configuration for both ends, which is valid for 127.0.0.1 and nats.test.
func mutualTLS() *tls.Config {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), DNSNames: []string{"nats.test"}, IPAddresses: []net.IP{{127, 0, 0, 1}}}
	der := testkit.Value(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	roots := x509.NewCertPool()
	roots.AddCert(testkit.Value(x509.ParseCertificate(der)))
	return &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
		RootCAs:      roots, ClientCAs: roots, ClientAuth: tls.RequireAndVerifyClientCert,
	}
}

// trustUser returns the settings of a server that requires JWTs, and the JWT of the user.
func trustUser(user string) (tune func(*server.Options), token string) {
	operator, account := testkit.Value(nkeys.CreateOperator()), testkit.Value(nkeys.CreateAccount())
	id, accounts := testkit.Value(account.PublicKey()), new(server.MemAccResolver)
	_ = accounts.Store(id, testkit.Value(jwt.NewAccountClaims(id).Encode(operator))) // never fails
	return func(o *server.Options) {
		o.JetStream, o.TrustedKeys, o.AccountResolver = false, []string{testkit.Value(operator.PublicKey())}, accounts
	}, testkit.Value(jwt.NewUserClaims(user).Encode(account))
}

func TestSecondHasTheTransportAndCredentials(t *testing.T) {
	t.Parallel()
	secure, user := mutualTLS(), testkit.Value(nkeys.CreateUser())
	userID := testkit.Value(user.PublicKey())
	requireJWT, token := trustUser(userID)
	webSocket := func(c *tls.Config) func(*server.Options) {
		return func(o *server.Options) {
			o.Websocket = server.WebsocketOpts{Host: "127.0.0.1", Port: server.RANDOM_PORT, TLSConfig: c, NoTLS: c == nil}
		}
	}
	password := func(o *server.Options) { o.Username, o.Password = "u", "p/@" }
	secret := func(o *server.Options) { o.Authorization = "t" }
	creds := testkit.Value(jwt.FormatUserConfig(token, testkit.Value(user.Seed())))
	for name, c := range map[string]struct {
		tune      func(*server.Options)
		options   []nats.Option
		webSocket bool
		inURL     string
	}{
		"TLS": {
			tune: func(o *server.Options) { o.TLSConfig = secure.Clone() },
			options: []nats.Option{nats.ClientTLSConfig(
				func() (tls.Certificate, error) { return secure.Certificates[0], nil },
				func() (*x509.CertPool, error) { return secure.RootCAs, nil },
			)},
		},
		"TLS first": {
			tune:    func(o *server.Options) { o.TLSConfig, o.TLSHandshakeFirst = secure.Clone(), true },
			options: []nats.Option{nats.Secure(secure), nats.TLSHandshakeFirst()},
		},
		"ws":  {tune: webSocket(nil), webSocket: true},
		"wss": {tune: webSocket(secure.Clone()), options: []nats.Option{nats.Secure(secure)}, webSocket: true},
		"nkey": {
			tune:    func(o *server.Options) { o.Nkeys = []*server.NkeyUser{{Nkey: userID}} },
			options: []nats.Option{nats.Nkey(userID, user.Sign)},
		},
		"none":                {},
		"password":            {tune: password, options: []nats.Option{nats.UserInfo("u", "p/@")}},
		"password handler":    {tune: password, options: []nats.Option{nats.UserInfoHandler(func() (string, string) { return "u", "p/@" })}},
		"password in the URL": {tune: password, inURL: "u:p%2F%40@"},
		"token":               {tune: secret, options: []nats.Option{nats.Token("t")}},
		"token handler":       {tune: secret, options: []nats.Option{nats.TokenHandler(func() string { return "t" })}},
		"token in the URL":    {tune: secret, inURL: "t@"},
		"creds":               {tune: requireJWT, options: []nats.Option{nats.UserCredentialBytes(creds)}},
		"JWT":                 {tune: requireJWT, options: []nats.Option{nats.UserJWTAndSeed(token, string(testkit.Value(user.Seed())))}},
	} {
		t.Run(name, func(t *testing.T) {
			s := natstest.New(t, natstest.Options{Tune: c.tune})
			url := "nats://" + c.inURL + s.Addr()
			if c.webSocket {
				url = natstest.Raw(s).WebsocketURL()
			}
			nc := testkit.Value(Connect(url, 0, append(c.options, nats.Timeout(time.Minute))...))
			defer nc.Close()
			for _, announcedBy := range []string{"", "nats.test"} {
				to := nc.ServerPool()[0]
				*pointer[string](field(reflect.ValueOf(&to), "tlsName")) = announcedBy
				second, err := Second(nc, to, "test")
				if err != nil {
					t.Fatalf("a server that %q has announced: %v", announcedBy, err)
				}
				if state, err := second.TLSConnectionState(); err == nil && state.ServerName != announcedBy {
					t.Errorf("it asked for the certificate of %q, want %q", state.ServerName, announcedBy)
				}
				second.Close()
			}
		})
	}
}

func TestSecondHasNoEventHandlers(t *testing.T) {
	t.Parallel()
	event, failure, called := func(*nats.Conn) {}, func(*nats.Conn, error) {}, false
	nc := testkit.Value(natstest.New(t).Connect(
		nats.ConnectHandler(event), nats.ClosedHandler(event), nats.DiscoveredServersHandler(event), nats.LameDuckModeHandler(event),
		nats.ReconnectHandler(event), nats.DisconnectErrHandler(failure), nats.ReconnectErrHandler(failure),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) { called = true }),
	))
	defer nc.Close()
	second := testkit.Value(Second(nc, nc.ServerPool()[0], "test"))
	defer second.Close()
	for option, value := range reflect.ValueOf(second.Opts).Fields() {
		if value.Kind() == reflect.Func && !value.IsNil() && option.Name != "AsyncErrorCB" {
			t.Errorf("it has %s", option.Name)
		}
	}
	second.ErrorHandler()(second, nil, nats.ErrSlowConsumer)
	if called {
		t.Error("it has the first connection's error handler")
	}
}

func TestAChangedPrivateFieldIsNotUsed(t *testing.T) {
	v := reflect.ValueOf(&struct {
		retyped int
		unset   *nats.Server
	}{retyped: 1, unset: nil})
	for name, f := range map[string]reflect.Value{
		"removed": field(v, "removed"), "retyped": field(v, "retyped"),
		"in a removed one": field(field(v, "removed"), "tlsName"), "in a nil one": field(field(v, "unset"), "tlsName"),
	} {
		if pointer[string](f) != nil {
			t.Errorf("a field that is %s is used", name)
		}
	}
}
