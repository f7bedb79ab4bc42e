package natsdial

import (
	"crypto/tls"
	"reflect"
	"strings"

	"github.com/nats-io/nats.go"
)

// Second connects to a server of nc's pool with nc's credentials and transport. It does not wait for nc's mutex. The new
// connection does not reconnect, and calls none of nc's event handlers. purpose is added to its name.
func Second(nc *nats.Conn, server nats.Server, purpose string) (*nats.Conn, error) {
	from := &nc.Opts // a copy of the whole would race with the setters of the handlers
	o := nats.Options{
		Url:          server.URL.String(),
		Name:         strings.TrimSpace(from.Name + " " + purpose),
		InboxPrefix:  from.InboxPrefix,
		AsyncErrorCB: func(*nats.Conn, *nats.Subscription, error) {}, // the default prints

		User:         from.User,
		Password:     from.Password,
		UserInfo:     from.UserInfo,
		Token:        from.Token,
		TokenHandler: from.TokenHandler,
		UserJWT:      from.UserJWT,
		Nkey:         from.Nkey,
		SignatureCB:  from.SignatureCB,

		Secure:            from.Secure,
		TLSConfig:         tlsConfigFor(server, from),
		TLSCertCB:         from.TLSCertCB,
		RootCAsCB:         from.RootCAsCB,
		TLSHandshakeFirst: from.TLSHandshakeFirst,

		InProcessServer:   from.InProcessServer,
		Dialer:            from.Dialer,
		CustomDialer:      from.CustomDialer,
		AllowMultipathTCP: from.AllowMultipathTCP,
		SkipHostLookup:    from.SkipHostLookup,
		Timeout:           from.Timeout,
		FlusherTimeout:    from.FlusherTimeout,
		PingInterval:      from.PingInterval,
		MaxPingsOut:       from.MaxPingsOut,

		ProxyPath:                         from.ProxyPath,
		WebSocketConnectionHeaders:        from.WebSocketConnectionHeaders,
		WebSocketConnectionHeadersHandler: from.WebSocketConnectionHeadersHandler,
	}
	if l, ok := o.CustomDialer.(*link); ok { // it belongs to nc
		o.CustomDialer = l.inner
	}
	return o.Connect()
}

// tlsConfigFor returns from.TLSConfig with the name that nats.go expects in the server's certificate. For an IP address that the
// cluster has announced, that is the host name of the server that announced it. The name is in a private field. If that has
// changed, the certificate must be valid for the address.
func tlsConfigFor(server nats.Server, from *nats.Options) *tls.Config {
	c := from.TLSConfig
	name := pointer[string](field(reflect.ValueOf(&server), "tlsName"))
	switch {
	case name == nil || *name == "":
		return c
	case c == nil && server.URL.Scheme == "ws" && !from.Secure: // any configuration turns TLS on for a WebSocket
		return nil
	case c == nil:
		return &tls.Config{ServerName: *name}
	case c.ServerName == "":
		c = c.Clone()
		c.ServerName = *name
	}
	return c
}
