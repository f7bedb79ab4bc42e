// Package foldhttp serves metrics, probes and a status page for folds. docs/reference/metrics.md lists the routes.
//
//	go http.ListenAndServe("127.0.0.1:8081", foldhttp.Handler(f))
//
// The handler is read-only and has no authentication. It shows keys and error messages, but no rows. Each fold also gets
// a Unix socket of mode 0600 at [SocketPath], which serves its rows too. The fold command uses that through a [Client].
package foldhttp

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldprom"
)

// Options configure a Server. Every value is valid.
type Options struct {
	// Ready is the rule that every fold must pass for /readyz; default fold.Status.Ready. See also [StaleOK].
	// The fold of a node with fold.StrictReadiness must also pass the default, whichever Server it is added to.
	Ready func(runtime.Status) error
	// Gatherer supplies the other metrics of /metrics, and must not have the folds'. The default has those of the Go
	// runtime and the process.
	Gatherer prometheus.Gatherer
	// NoSocket turns the sockets off.
	NoSocket bool
	// Logger gets a warning if a socket can't be opened or a disk is low; default slog.Default().
	Logger *slog.Logger
}

// StaleOK is a readiness rule that accepts an open fold with data to serve, however old: one that has caught up once, or that
// started from a store whose first load was complete and can't catch up; see fold.Status.Starting. It refuses a damaged store,
// an unusable table, and a projection that stops or fails before it has caught up.
func StaleOK(s runtime.Status) error {
	if s.Barred(condition.Ready) == nil {
		return nil
	}
	return s.Ready()
}

// Server is the http.Handler for a set of folds. It is safe for concurrent use. It needs no closing: Fold.Close closes the
// fold's socket.
type Server struct {
	o       Options
	folds   *foldprom.Collector
	metrics http.Handler
	public  http.Handler

	mu      sync.Mutex
	sockets map[*runtime.Fold]*socket
	disks   map[*runtime.Fold]context.CancelFunc // each ends a warnOfLowDisk
}

// Handler is New with the default options.
func Handler(folds ...*runtime.Fold) *Server { return New(Options{}, folds...) }

// New returns a Server for the folds, and opens their sockets.
func New(o Options, folds ...*runtime.Fold) *Server {
	o.Logger = cmp.Or(o.Logger, slog.Default())
	if o.Ready == nil {
		o.Ready = runtime.Status.Ready
	}
	s := &Server{
		o: o, folds: foldprom.New(),
		sockets: map[*runtime.Fold]*socket{}, disks: map[*runtime.Fold]context.CancelFunc{},
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(s.folds)
	var all prometheus.Gatherer = registry
	if o.Gatherer == nil {
		registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	} else {
		all = prometheus.Gatherers{registry, o.Gatherer}
	}
	s.metrics = promhttp.HandlerFor(all, promhttp.HandlerOpts{})
	s.public = view{Server: s}.routes()
	for _, f := range folds {
		s.Add(foldprom.Target{Fold: f})
	}
	return s
}

// Add adds a fold, or replaces its name and scheduler.
func (s *Server) Add(t foldprom.Target) {
	s.folds.Add(t)
	s.watchDisk(t.Fold)
	if s.o.NoSocket {
		return
	}
	if err := s.openSocket(t.Fold); err != nil {
		s.o.Logger.Warn("fold: no socket; the fold command can't reach this store while it is open", "bucket", t.Fold.Status().Bucket, "err", err)
	}
}

// Remove removes a fold and closes its socket. Until then, a closed fold is reported as stopped.
func (s *Server) Remove(f *runtime.Fold) {
	s.closeSocket(f)
	s.unwatchDisk(f)
	s.folds.Remove(f)
}

// ServeHTTP serves the routes. Links are relative, so it also works under http.StripPrefix.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) { s.public.ServeHTTP(w, r) }

// private returns the handler of a fold's socket.
func (s *Server) private(f *runtime.Fold) http.Handler {
	mux := view{Server: s, only: f}.routes()
	mux.HandleFunc("GET /rows", func(w http.ResponseWriter, r *http.Request) { serveRows(w, r, f) })
	mux.HandleFunc("GET /replay", func(w http.ResponseWriter, r *http.Request) { serveReplay(w, r, f) })
	mux.HandleFunc("POST /copy", func(w http.ResponseWriter, r *http.Request) { serveCopy(w, r, f) })
	return mux
}

// view is what one listener shows.
type view struct {
	*Server
	only *runtime.Fold // set on its socket, where values may be shown
}

func (v view) targets() []foldprom.Target {
	return slices.DeleteFunc(v.folds.Targets(), func(t foldprom.Target) bool { return v.only != nil && t.Fold != v.only })
}

func (v view) routes() *http.ServeMux {
	mux := http.NewServeMux()
	for path, h := range map[string]http.HandlerFunc{
		"/{$}":      v.servePage,
		"/events":   v.servePageEvent,
		"/livez":    v.serveLive,
		"/readyz":   v.serveReady,
		"/statusz":  func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, v.report(v.targets())) },
		"/rejected": v.serveRejected,
		"/metrics":  v.metrics.ServeHTTP,
	} {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Cache-Control", "no-store")
			w.Header().Set("X-Content-Type-Options", "nosniff")
			h(w, r)
		})
	}
	return mux
}

func (v view) serveLive(w http.ResponseWriter, _ *http.Request) {
	for _, t := range v.targets() {
		if bar := t.Fold.Barred(condition.Live); bar != nil {
			http.Error(w, t.Name+": "+bar.Finding.Text, http.StatusServiceUnavailable)
			return
		}
	}
	_, _ = fmt.Fprintln(w, "live")
}

// ready returns why a fold with this status fails /readyz, or nil.
func (s *Server) ready(f *runtime.Fold, status runtime.Status) error {
	if err := s.o.Ready(status); err != nil || !core.IsStrict(f) {
		return err
	}
	return status.Ready()
}

func (v view) serveReady(w http.ResponseWriter, r *http.Request) {
	rule := v.ready
	if r.URL.Query().Get("stale") == "ok" {
		rule = func(_ *runtime.Fold, s runtime.Status) error { return StaleOK(s) }
	}
	var errs []error
	targets := v.targets()
	for i, s := range statuses(targets) {
		if err := rule(targets[i].Fold, s); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", targets[i].Name, err))
		}
	}
	if len(targets) == 0 {
		errs = append(errs, errors.New("no node has been added"))
	}
	if err := errors.Join(errs...); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	_, _ = fmt.Fprintln(w, "ready")
}

func writeJSON(w http.ResponseWriter, v any) {
	body, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(append(body, '\n'))
}
