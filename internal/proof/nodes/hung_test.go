package nodes

import (
	"errors"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/internal/testkit/novatest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store"
)

// returns fails the test if f fails or hangs.
func returns(t *testing.T, f func() error) {
	t.Helper()
	done := make(chan error, 1)
	go func() { done <- f() }()
	testkit.Must(t, testkit.Receive(t, "the call returns", done))
}

// shortShutdown is a timeout that must expire. The nodes have nothing to commit within it.
func shortShutdown(c *fold.Config) { c.ShutdownTimeout = 2 * time.Second }

// closes fails the test if Close hangs or fails. It allows a ShutdownError, since the last steps of Close get only a twentieth
// of shortShutdown, which a busy machine can miss. TestCloseDoesNotWaitForAWatchThatHangs demands nil, on virtual time.
func closes(t *testing.T, n *fold.Node) {
	t.Helper()
	returns(t, func() error {
		if err := n.Close(); !errors.As(err, new(*runtime.ShutdownError)) || errors.Is(err, store.ErrBusy) {
			return err
		}
		return nil
	})
}

func TestCloseAndRestartWhileNATSHangs(t *testing.T) {
	t.Parallel()
	s, ctx, link := natstest.New(t), testkit.Context(t), new(natstest.Dialer)
	ownedDir, ledDir := t.TempDir(), t.TempDir()
	var owned *fold.DB[ownedv1fold.TunnelsTables]
	var led *fold.DB[ownedv1fold.ControlTables]
	start := func() error {
		nc, err := fold.Connect(ctx, s.URL(), nats.SetCustomDialer(link), nodetest.LogErrors(t))
		if err != nil {
			return err
		}
		t.Cleanup(nc.Close)
		opts := []fold.Option{nodetest.Create, fold.Join("a", nil), fold.Artifacts(), shortShutdown, nodetest.Log(t)}
		if owned, err = fold.Open(ctx, nc, ownedDir, ownedv1fold.Tunnels, opts...); err == nil {
			led, err = fold.Open(ctx, nc, ledDir, ownedv1fold.Control, opts...)
		}
		return err
	}
	returns(t, start)
	session, err := owned.OpenSession(ctx, time.Minute, nil)
	testkit.Must(t, err)
	rev, err := owned.With(session).Tunnel.Put(ctx, &ownedv1.Tunnel{Id: "a"})
	testkit.Must(t, err)
	_, err = led.Campaign(ctx, time.Minute)
	testkit.Must(t, err)
	testkit.Must(t, errors.Join(owned.Sync(ctx), led.Sync(ctx)))

	link.Freeze(t)
	closes(t, owned.Node)
	closes(t, led.Node)
	returns(t, start) // fails unless the stores were closed
	returns(t, func() error {
		if got := owned.Status().Applied; got < rev.Seq() {
			t.Errorf("the store is at revision %d, want %d", got, rev.Seq())
		}
		nodetest.Get(owned.Node, "/readyz")
		if code, body := nodetest.Get(owned.Node, "/metrics"); code != http.StatusOK {
			t.Errorf("/metrics: %d %s", code, body)
		}
		return nil
	})
	closes(t, owned.Node)
	closes(t, led.Node)
}

func TestProjectionRestartsWhileItsServerIsSilent(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Must(t, err)
	defer func() { _ = silent.Close() }()
	const addr = "nova://test/events"
	dir := t.TempDir()
	for i, url := range []string{novatest.New(t), "http://" + silent.Addr().String()} {
		c, err := client.New(url)
		testkit.Must(t, err)
		if i == 0 {
			testkit.Must(t, c.CreateStream(testkit.Context(t), addr, client.StreamConfig{}))
		}
		var node *fold.Node
		returns(t, func() error {
			p, err := fold.OpenProjection(t.Context(), tallyv1fold.NewTallyStream(c, addr), dir, tallyv1fold.ProjectTally,
				func(*tallyv1fold.TallyTx, tallyv1fold.TallyRecord) error { return nil }, shortShutdown, nodetest.Log(t))
			if err != nil {
				return err
			}
			node = p.Node
			nodetest.Get(node, "/readyz")
			return nil
		})
		closes(t, node)
	}
}
