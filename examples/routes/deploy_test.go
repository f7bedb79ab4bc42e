package main

import (
	"context"
	"io"
	"net/http"
	"slices"
	"testing"

	"github.com/typedfold/fold/examples/internal/exampletest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/deploytest"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// TestDeployments runs the router with the arguments of each file in deploy/, and sends its probes.
func TestDeployments(t *testing.T) {
	nats := natstest.New(t)
	must(t, "put", "--server", nats.URL(), "acme", "www.example.com", nats.Addr()) // creates the bucket
	for _, d := range deploytest.Read(t, "../../deploy", "systemd/router*", "kubernetes/router*") {
		t.Run(d.File, func(t *testing.T) {
			args := append(d.Local(t, nats.URL(), nil), "--drain=0")
			s := &served{Command: exampletest.Start(t, func(ctx context.Context, stdout, stderr io.Writer) error {
				return run(ctx, args, stdout, stderr)
			})}
			m := s.Printed(t, addresses)
			at := map[string]string{"--listen": m[1], "--admin": m[2]}
			for _, p := range d.Probes {
				testkit.Eventually(t, "200 from "+p.Path, func() bool {
					code, _ := exampletest.Fetch(t, p.Scheme+"://"+at[p.Flag]+p.Path, "")
					return code == http.StatusOK
				})
			}
			s.end(t)
		})
	}
}

// A host, unlike a pod, may have a public address, and the admin port has no authentication.
func TestTheUnitKeepsTheAdminPortPrivate(t *testing.T) {
	unit := deploytest.Read(t, "../../deploy", "systemd/router.service")[0]
	if !slices.Contains(unit.Args, "--admin=127.0.0.1:8081") {
		t.Errorf("got %q, want the admin port on the loopback", unit.Args)
	}
}
