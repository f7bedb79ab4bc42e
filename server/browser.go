package server

import (
	"mime"
	"net"
	"net/http"
	"strings"

	"github.com/typedfold/fold/internal/nova"
)

// requireJSON requires a body to be declared as JSON. Any web page can make a browser send requests to the loopback, but a
// cross-origin request with that content type needs a preflight.
func requireJSON(q *http.Request) error {
	if q.ContentLength == 0 {
		return nil
	}
	if kind, _, err := mime.ParseMediaType(q.Header.Get("Content-Type")); err != nil || kind != "application/json" {
		return errNotJSON
	}
	return nil
}

// sameOrigin rejects cross-origin requests, except reads, whose responses the browser withholds from the page.
func sameOrigin(next http.Handler) http.Handler {
	p := http.NewCrossOriginProtection()
	p.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) { refuse(w, q, errCrossOrigin) }))
	return p.Handler(next)
}

// trustedHost refuses DNS rebinding where the loopback is the only protection. A page whose name resolves to the loopback
// has the server's origin, so it passes sameOrigin and can read responses.
func (s *Server) trustedHost(next http.Handler) http.Handler {
	if s.o.Auth != nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		local, ok := q.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
		if !ok || !local.IP.IsLoopback() || q.TLS != nil || nova.TrustedHost(q.Host, s.o.Hosts) {
			next.ServeHTTP(w, q)
			return
		}
		refuse(w, q, nova.Errorf(nova.CodePermissionDenied,
			"a server without auth accepts only localhost and IP addresses as Host; use http://%s, or start it with --allow-host %.255q", local, q.Host))
	})
}

// noRoute responds with 404 or 405 to requests that match no route.
func noRoute(mux *http.ServeMux) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		var allowed []string
		for _, method := range []string{http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodDelete} {
			other := q.WithContext(q.Context())
			other.Method = method
			if _, pattern := mux.Handler(other); pattern != anyPath && pattern != "" {
				allowed = append(allowed, method)
			}
		}
		e := nova.Errorf(nova.CodeNotFound, "there is no such path")
		if len(allowed) > 0 {
			w.Header().Set("Allow", strings.Join(allowed, ", "))
			e = nova.Errorf(nova.CodeMethod, "the path has no method %s", q.Method)
		}
		writeProblem(w, e)
	})
}

// anyPath is the catch-all pattern.
const anyPath = "/"
