package nodes

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/foldprom"
)

// The sleeps in this file are on virtual time.

func TestAStrictNodeIsStrictInEveryHandler(t *testing.T) {
	onSite(t, 1, func(t *testing.T, s *site) {
		lenient := s.openSites(t.TempDir(), "hub")
		strict := s.openSites(t.TempDir(), "hub", fold.StrictReadiness())
		overruled := s.openSites(t.TempDir(), "hub", fold.StrictReadiness(), func(c *fold.Config) {
			c.HTTP.Ready = foldhttp.StaleOK
		})

		added := fold.Handler(lenient.Node)
		added.Add(foldprom.Target{Fold: strict.Fold})
		removed := fold.Handler(lenient.Node)
		removed.Add(foldprom.Target{Fold: strict.Fold})
		removed.Remove(strict.Fold)
		custom := foldhttp.New(foldhttp.Options{Ready: foldhttp.StaleOK, NoSocket: true}, strict.Fold)

		cases := []struct {
			name     string
			handler  *foldhttp.Server
			path     string
			inOutage int
		}{
			{"added later", added, "/readyz", http.StatusServiceUnavailable},
			{"given at once", fold.Handler(lenient.Node, strict.Node), "/readyz", http.StatusServiceUnavailable},
			{"in a handler with a lenient rule", custom, "/readyz", http.StatusServiceUnavailable},
			{"asked for the default check", added, "/readyz?stale=ok", http.StatusOK},
			{"removed again", removed, "/readyz", http.StatusOK},
			{"with a rule of its own", overruled.Handler(), "/readyz", http.StatusOK},
		}
		probe := func(h http.Handler, path string) int {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
			return w.Code
		}
		for _, c := range cases {
			if got := probe(c.handler, c.path); got != http.StatusOK {
				t.Errorf("%s: while NATS is up, %s answers %d, want 200", c.name, c.path, got)
			}
		}

		s.stopServer()
		time.Sleep(time.Minute)
		for _, c := range cases {
			if got := probe(c.handler, c.path); got != c.inOutage {
				t.Errorf("%s: in an outage, %s answers %d, want %d", c.name, c.path, got, c.inOutage)
			}
		}
		if folds := added.Report().Folds; folds[0].NotReady != "" || folds[1].NotReady == "" {
			t.Errorf("the reasons are %q and %q, want one for the second fold", folds[0].NotReady, folds[1].NotReady)
		}
	})
}

func TestCanceledWritesAreNoProblem(t *testing.T) {
	onSite(t, 1, func(t *testing.T, s *site) {
		db := s.openSites(t.TempDir(), "hub")
		failThrice := func(ctx context.Context) []string {
			time.Sleep(time.Second)
			for range 3 {
				if _, err := db.Tables.Site.Put(ctx, nodetest.Shop); err == nil {
					t.Fatal("a Put with an ended context succeeds")
				}
			}
			return lastingProblems(db)
		}

		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		if got := failThrice(canceled); got != nil {
			t.Errorf("after canceled calls the node reports %q, want nothing", got)
		}

		expired, cancel := context.WithTimeout(t.Context(), 0)
		defer cancel()
		if got := failThrice(expired); len(got) != 1 {
			t.Errorf("after calls that ran out of time the node reports %q, want failing writes", got)
		}
	})
}
