package router

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
)

// Health returns a handler for /livez, /readyz, /statusz and /nodes/{id}, which lists a node's
// routes. Serve it on a separate address, since all hosts on the proxy's belong to tenants.
func (r *Router) Health() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { writeText(w, http.StatusOK, "live") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, req *http.Request) {
		if err := r.ready(req.URL.Query().Get("stale") == "ok"); err != nil {
			writeText(w, http.StatusServiceUnavailable, err.Error())
			return
		}
		writeText(w, http.StatusOK, "ready")
	})
	mux.HandleFunc("GET /statusz", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		enc := json.NewEncoder(w)
		enc.SetIndent("", "  ")
		_ = enc.Encode(r.fold.Status()) // the client disconnected
	})
	mux.HandleFunc("GET /nodes/{id}", r.node)
	return mux
}

// node lists a node's routes using the index by_node.
func (r *Router) node(w http.ResponseWriter, req *http.Request) {
	var lines []string
	for row, err := range r.routes.ListByNode(req.Context(), req.PathValue("id")) {
		if err != nil {
			writeText(w, http.StatusInternalServerError, err.Error())
			return
		}
		lines = append(lines, fmt.Sprintf("%s %s %s", row.Key.Tenant, row.Key.Domain, row.Value.GetOrigin()))
	}
	if len(lines) == 0 {
		writeText(w, http.StatusNotFound, "no routes")
		return
	}
	writeText(w, http.StatusOK, strings.Join(lines, "\n"))
}

// ready returns why the router should get no traffic, or nil. With staleOK it is enough to have routes, however old.
func (r *Router) ready(staleOK bool) error {
	if r.draining.Load() {
		return errors.New("shutting down")
	}
	s := r.fold.Status()
	if staleOK && (r.local || s.Hydrated) {
		return nil
	}
	return s.Ready()
}

func writeText(w http.ResponseWriter, code int, text string) {
	w.WriteHeader(code)
	_, _ = w.Write([]byte(text + "\n")) // the client disconnected
}
