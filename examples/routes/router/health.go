package router

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/runtime/foldhttp"
)

// Health returns a handler for the routes of package foldhttp and for /nodes/{id}, which lists a node's
// routes. Serve it on a separate address, since all hosts on the proxy's belong to tenants.
func (r *Router) Health() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", r.ops)
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, req *http.Request) {
		if r.draining.Load() {
			writeText(w, http.StatusServiceUnavailable, "shutting down")
			return
		}
		r.ops.ServeHTTP(w, req)
	})
	mux.HandleFunc("GET /statusz", r.status)
	mux.HandleFunc("GET /nodes/{id}", r.node)
	return mux
}

// status repeats the only fold's status at the top level of the report, where existing scripts read it.
func (r *Router) status(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	_ = enc.Encode(struct { // the client disconnected
		fold.Status
		foldhttp.Report
	}{r.fold.Status(), r.ops.Report()})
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

func writeText(w http.ResponseWriter, code int, text string) {
	w.WriteHeader(code)
	_, _ = w.Write([]byte(text + "\n")) // the client disconnected
}
