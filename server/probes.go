package server

import (
	"context"
	"net/http"

	"github.com/typedfold/fold/internal/nova"
)

// probes returns the routes for orchestrators and balancers. They need no token.
func (s *Server) probes() map[string]http.HandlerFunc {
	return map[string]http.HandlerFunc{"GET /livez": livez, "GET /readyz": s.readyz}
}

// livez does not depend on NATS, because restarting the process would not bring NATS back.
func livez(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	writeJSON(w, http.StatusOK, map[string]string{"status": "ok"})
}

func (s *Server) readyz(w http.ResponseWriter, q *http.Request) {
	who, _ := s.o.Auth.authenticate(q.Header.Get("Authorization"))
	if text := s.notReady(q.Context(), who); text != "" {
		writeProblem(w, nova.Errorf(nova.CodeUnavailable, "%s", text))
		return
	}
	livez(w, q)
}

// notReady returns "" if the server is ready. The reason may name any stream, so only a caller who may read all gets it.
func (s *Server) notReady(ctx context.Context, who caller) string {
	switch err := s.Ready(ctx); {
	case err == nil:
		return ""
	case s.o.Auth == nil || who.may(VerbRead, "*"):
		return "not ready: " + err.Error()
	}
	return "not ready"
}
