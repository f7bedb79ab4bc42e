package natskv_test

import (
	"crypto/tls"
	"crypto/x509"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

const issuer = "ACRMNSPYDDFKHFAWIXHF66EHJQRYSYPQ3YCGMYCVT2FWMBFNU6L6KY37" // a public key

func TestWrongSettingsAreARefusalAndAnExpiredServerIsNot(t *testing.T) {
	t.Parallel()
	web := httptest.NewTLSServer(nil) // only for its certificate
	web.Close()
	roots := x509.NewCertPool()
	roots.AddCert(web.Certificate())
	afterExpiry := func() time.Time { return web.Certificate().NotAfter.Add(time.Hour) }

	plain := natstest.New(t, natstest.Options{Tune: func(o *server.Options) { o.Authorization = "right" }}).URL()
	secure := natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
		o.TLSConfig = &tls.Config{Certificates: web.TLS.Certificates, ClientAuth: tls.RequireAnyClientCert}
	}}).URL()
	// No service answers for the issuer, so the server pings before it refuses.
	callout := natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
		o.Users, o.AuthTimeout = []*server.User{{Username: "auth", Password: "p"}}, 5
		o.AuthCallout = &server.AuthCallout{Issuer: issuer, AuthUsers: []string{"auth"}}
	}}).URL()
	for _, c := range []struct {
		failure, url string
		option       nats.Option
		refused      bool
	}{
		{"Authorization Violation", plain, nats.Token("wrong"), true},
		{"max_control_line", plain, nats.Token(strings.Repeat("x", 5000)), true},
		{"auth callout", callout, nats.UserInfo("edge", "p"), true},
		{"secure connection not available", plain, nats.Secure(), true},
		{"unknown authority", secure, nats.Secure(&tls.Config{RootCAs: x509.NewCertPool()}), true},
		{"not other.test", secure, nats.Secure(&tls.Config{RootCAs: roots, ServerName: "other.test"}), true},
		{"certificate required", secure, nats.Secure(&tls.Config{RootCAs: roots}), true},
		{"has expired", secure, nats.Secure(&tls.Config{RootCAs: roots, Time: afterExpiry}), false},
	} {
		t.Run(c.failure, func(t *testing.T) {
			options := natskv.ConnectOptions{URL: c.url, Background: true, Extra: []nats.Option{c.option}}
			conn, err := natskv.Connect(testkit.Context(t), options)
			testkit.Must(t, err)
			nc := testkit.Value(conn.JetStream()).Conn()
			defer nc.Close()
			testkit.Eventually(t, "the failure is known, and is judged rightly", func() bool {
				return strings.Contains(natsdial.WhyDown(nc), c.failure) && natsdial.LoginRefused(nc) == c.refused
			})
		})
	}
}
