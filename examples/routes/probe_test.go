package main

import (
	"context"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/examples/internal/exampletest"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestTheControllerProbesOrigins(t *testing.T) {
	t.Parallel()
	url, red := natstest.New(t).URL(), origin("red")
	defer red.Close()
	must(t, "put", "--server", url, "acme", "up.example", red.URL)
	controller := exampletest.Start(t, func(ctx context.Context, stdout, stderr io.Writer) error {
		return run(ctx, []string{"controller", "--server", url, "--name", "c1", "shop.example/=web", "--probe=1s"}, stdout, stderr)
	})
	listed := func() bool { return strings.Contains(must(t, "list", "--server", url, "--unhealthy"), "up.example") }
	testkit.Eventually(t, "the route is healthy", func() bool { return !listed() })
	must(t, "move", "--server", url, "acme", "up.example", exampletest.HangsUp(t))
	testkit.Eventually(t, "the route is unhealthy", listed)
	testkit.Must(t, controller.End(t))
}

func TestHealthIsWrittenOnlyWhenItChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, routes := t.Context(), foldtest.Open(t, routesv1fold.Edge).Tables.Route
		put, err := routes.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: "shop.example", Origin: "origin"})
		testkit.Must(t, err)
		var hangs atomic.Bool
		probe := func(ctx context.Context, _ string) error {
			if hangs.Load() {
				<-ctx.Done()
			}
			return ctx.Err()
		}
		go func() { _ = recordHealth(ctx, routes, 10*time.Second, probe) }() // it ends with the test
		for i, healthy := range []bool{true, false, true} {
			hangs.Store(!healthy)
			<-time.After(time.Minute)
			row, _, err := routes.GetRow(ctx, put.Key())
			testkit.Must(t, err)
			if writes := int(row.Rev.Seq() - put.Seq()); row.Value.GetHealthy() != healthy || writes != i+1 {
				t.Fatalf("healthy is %t after %d writes, want %t after %d", row.Value.GetHealthy(), writes, healthy, i+1)
			}
		}
	})
}
