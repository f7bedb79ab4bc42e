package foldtest_test

import (
	"encoding/json"
	"fmt"
	"testing"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
)

func TestRevisionPrintsItsKeyAndSequence(t *testing.T) {
	db := foldtest.Open(t, routesv1fold.Edge)
	written, err := db.Tables.Route.Put(t.Context(), &routesv1.Route{Tenant: "acme", Domain: "shop", Origin: "web:80"})
	testkit.Must(t, err)

	for want, rev := range map[string]routesv1fold.RouteRev{
		"route.acme.shop@1":  written,
		"route.acme.shop@42": runtime.NewRev(written.Key(), 42),
		"no revision":        {},
	} {
		if got := fmt.Sprint(rev); got != want {
			t.Errorf("the revision prints as %q, want %q", got, want)
		}

		// A MarshalText would change the JSON of programs that encode a whole row.
		if got, err := json.Marshal([]any{rev}); err != nil || string(got) != "[{}]" {
			t.Errorf("the JSON of [%v] is %s (%v), want [{}]", rev, got, err)
		}
	}
}
