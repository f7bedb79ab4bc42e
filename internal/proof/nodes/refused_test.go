package nodes

import (
	"errors"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
)

// outageDialer fails while down is set.
type outageDialer struct{ down atomic.Bool }

func (d *outageDialer) Dial(network, address string) (net.Conn, error) {
	if d.down.Load() {
		return nil, errors.New("NATS is down")
	}
	return net.Dial(network, address)
}

// A rollout with wrong credentials must halt at its first node, but a restart in an outage must serve.
func TestARestartThatNATSRefusesIsNotReady(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	noJetStream := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"$JS.>"}}}
	var admitted atomic.Bool
	s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
		if admitted.Load() {
			return
		}
		o.Users = []*server.User{
			{Username: "app", Password: "right"},
			{Username: "guest", Password: "right", Permissions: noJetStream},
		}
	}})
	open := func(dir, user, password string, link *outageDialer) *nodetest.DB {
		ctx := testkit.Context(t)
		nc, err := fold.Connect(ctx, s.URL(), nats.SetCustomDialer(link), nats.UserInfo(user, password),
			nodetest.LogErrors(t))
		testkit.Must(t, err)
		t.Cleanup(nc.Close)
		db, err := fold.Open(ctx, nc, dir, naturalv1fold.Test, nodetest.Create, nodetest.NoBallast, nodetest.Log(t))
		testkit.Must(t, err)
		t.Cleanup(func() { testkit.Must(t, db.Close()) })
		return db
	}
	restart := func(user, password string, link *outageDialer) *nodetest.DB {
		dir := t.TempDir()
		first := open(dir, "app", "right", new(outageDialer))
		testkit.Value(first.Tables.Site.Put(t.Context(), nodetest.Site(1)))
		testkit.Must(t, first.Close())
		return open(dir, user, password, link)
	}
	getsReady := func(db *nodetest.DB) {
		t.Helper()
		testkit.Eventually(t, "a node is ready", func() bool {
			code, _ := nodetest.Get(db.Node, "/readyz")
			return code == http.StatusOK
		})
	}

	var link, outage outageDialer
	refused := map[string]*nodetest.DB{
		"Authorization Violation": restart("app", "wrong", &link),
		"$JS.API.STREAM.INFO":     restart("guest", "right", &link),
	}
	outage.down.Store(true)
	getsReady(restart("app", "right", &outage)) // it started last, so the others have waited for longer
	for reason, db := range refused {
		testkit.Eventually(t, "a wait for the start ends", func() bool { return !db.Status().Starting })
		code, body := nodetest.Get(db.Node, "/readyz")
		if code != http.StatusServiceUnavailable || !strings.Contains(body, reason) {
			t.Errorf("/readyz answers %d %q, want 503 with %q", code, body, reason)
		}
	}

	link.down.Store(true)
	testkit.Must(t, s.DropClients())
	for range 2 { // each takes as long as a node waits for NATS
		getsReady(restart("app", "right", &outage))
	}
	for reason, db := range refused {
		if code, _ := nodetest.Get(db.Node, "/readyz"); code != http.StatusServiceUnavailable {
			t.Errorf("in an outage after %q, /readyz answers %d, want 503", reason, code)
		}
	}

	admitted.Store(true)
	testkit.Must(t, s.Restart())
	link.down.Store(false)
	for _, db := range refused {
		getsReady(db)
	}
}
