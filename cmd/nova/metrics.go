package main

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/cli/novametrics"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/server"
)

// metricsPage serves GET /metrics on a separate listener.
type metricsPage struct {
	metrics *novametrics.Metrics
	l       net.Listener
	at      string
	srv     *http.Server
	ended   chan error
}

// metricsPage listens on --metrics, or returns nil without that flag. A non-loopback address requires --auth and a bearer
// token.
func (f *serveFlags) metricsPage(o server.Options) (*metricsPage, error) {
	if f.metrics == "" {
		return nil, nil
	}
	l, err := net.Listen("tcp", f.metrics)
	if err != nil {
		return nil, &cli.Error{Code: cli.ExitFailed, Err: err, Advice: "choose another address with --metrics"}
	}
	beyond := !onLoopback(l)
	if beyond && o.Auth == nil {
		return nil, errors.Join(cli.Usage("list the accepted bearer tokens with --auth FILE", "without --auth, metrics are served on the loopback only, not on %s", f.metrics), l.Close())
	}
	m := &metricsPage{metrics: novametrics.New(), l: l, at: urlOf(l, o.TLS != nil) + "/metrics", ended: make(chan error, 1)}
	registry := prometheus.NewRegistry()
	for _, c := range []prometheus.Collector{m.metrics, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), collectors.NewBuildInfoCollector()} {
		if err := registry.Register(c); err != nil {
			return nil, errors.Join(err, l.Close())
		}
	}
	errorLog := slog.NewLogLogger(o.Logger.Handler(), slog.LevelWarn)
	page := promhttp.HandlerFor(registry, promhttp.HandlerOpts{ErrorLog: errorLog, EnableOpenMetrics: true})
	mux := http.NewServeMux()
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, q *http.Request) {
		if beyond && !o.Auth.Knows(q.Header.Get("Authorization")) {
			w.Header().Set("WWW-Authenticate", "Bearer")
			http.Error(w, "a known bearer token is needed", http.StatusUnauthorized)
			return
		}
		if q.TLS == nil && !nova.TrustedHost(q.Host, o.Hosts) && !o.Auth.Knows(q.Header.Get("Authorization")) {
			http.Error(w, "this Host is not allowed; use "+m.at+", or name it in --allow-host", http.StatusForbidden)
			return
		}
		page.ServeHTTP(w, q)
	})
	m.srv = &http.Server{
		Handler: mux, TLSConfig: o.TLS.Clone(), ErrorLog: slog.NewLogLogger(o.Logger.Handler(), slog.LevelDebug),
		ReadHeaderTimeout: 10 * time.Second, ReadTimeout: 10 * time.Second, WriteTimeout: time.Minute, IdleTimeout: 2 * time.Minute,
		MaxHeaderBytes: 64 << 10,
	}
	return m, nil
}

// begin starts serving the metrics of s.
func (m *metricsPage) begin(s *server.Server) {
	m.metrics.Watch(s)
	go func() {
		if m.srv.TLSConfig != nil {
			m.ended <- m.srv.ServeTLS(m.l, "", "")
		} else {
			m.ended <- m.srv.Serve(m.l)
		}
	}()
}

// end shuts the metrics server down.
func (m *metricsPage) end(ctx context.Context) error {
	err := m.srv.Shutdown(ctx)
	if err != nil {
		err = errors.Join(err, m.srv.Close())
	}
	if e := <-m.ended; !errors.Is(e, http.ErrServerClosed) {
		err = errors.Join(err, e)
	}
	return err
}

func onLoopback(l net.Listener) bool {
	at, ok := l.Addr().(*net.TCPAddr)
	return ok && at.IP.IsLoopback()
}

func urlOf(l net.Listener, secure bool) string {
	if secure {
		return "https://" + l.Addr().String()
	}
	return "http://" + l.Addr().String()
}
