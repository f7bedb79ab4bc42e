package server

import (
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
	err := s.Ready(q.Context())
	if err == nil {
		livez(w, q)
		return
	}
	text := "not ready"
	if who, _ := s.o.Auth.authenticate(q.Header.Get("Authorization")); s.o.Auth == nil || who.may(VerbRead, "*") {
		text += ": " + err.Error() // it may name any stream
	}
	writeProblem(w, nova.Errorf(nova.CodeUnavailable, "%s", text))
}
