//go:build unix

package drill

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
)

// fleetRouter is a router on the front door, with the name in DRILL_NODE. It rejects a route whose origin has no port.
func fleetRouter(ctx context.Context) error {
	nc, err := fold.Connect(ctx, os.Getenv("NATS_URL"))
	if err != nil {
		return err
	}
	defer nc.Close()
	db, err := fold.Open(ctx, nc, os.Getenv("STORE"), routesv1fold.Edge, fold.Join(os.Getenv("DRILL_NODE"), nil), fold.Artifacts(),
		fold.Hooks(routesv1fold.RouteDesc, nil, checkOrigins))
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.Handle("/", db.Handler())
	mux.HandleFunc("/origin/{domain}", func(w http.ResponseWriter, r *http.Request) {
		route, _, _ := db.Tables.Route.Get(r.Context(), routesv1fold.RouteKey{Tenant: "acme", Domain: r.PathValue("domain")})
		fmt.Fprint(w, route.GetOrigin())
	})
	return errors.Join(serve(ctx, mux), db.Close())
}

func checkOrigins(_ context.Context, events []routesv1fold.RouteEvent) (err error) {
	for _, e := range events {
		if route := e.New; route != nil {
			if _, _, bad := net.SplitHostPort(route.GetOrigin()); bad != nil {
				err = errors.Join(err, fold.Reject(e, errors.New("the origin has no port")))
			}
		}
	}
	return err
}
