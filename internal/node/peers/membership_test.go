package peers

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// The sleeps in this file are on virtual time.

func TestAnExporterListensAgainOnceItsPermissionIsBack(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		var options *server.Options
		srv := natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
			o.Users = []*server.User{{Username: "node", Password: "p"}}
			o.NoAuthUser = "node"
			options = o.Clone()
		}})
		deny := func(subjects ...string) {
			reloaded := options.Clone()
			reloaded.Users[0].Permissions = &server.Permissions{Subscribe: &server.SubjectPermission{Deny: subjects}}
			testkit.Must(t, natstest.Raw(srv).ReloadOptions(reloaded))
		}

		var denials atomic.Int32
		count := nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) { denials.Add(1) })
		nc := testkit.Value(srv.Connect(count))
		defer nc.Close()
		m := &membership{nc: nc, handle: func(msg *nats.Msg) { _ = msg.Respond(nil) }}
		defer m.join()
		answersAfter := func(d time.Duration) bool {
			for range d / base.LookEvery {
				time.Sleep(base.LookEvery)
				m.renew()
			}
			_, err := nc.Request("ask", nil, time.Second)
			return err == nil
		}

		deny("ask")
		m.join("ask")
		joined := m.joined
		if answersAfter(10*time.Minute) || m.joined != joined {
			t.Errorf("a node that was never permitted answers, or has subscribed again after %v", m.joined.Sub(joined))
		}
		if got := denials.Load(); got != 0 {
			t.Errorf("the connection's error handler got %d denials, want none", got)
		}

		deny("other")
		m.join("ask")
		if !answersAfter(base.LookEvery) {
			t.Fatal("a permitted node does not answer")
		}

		for _, away := range []time.Duration{0, 5 * time.Minute} {
			deny("ask")
			if answersAfter(away) {
				t.Fatal("the node answers without the permission")
			}
			deny("other")
			if !answersAfter(time.Minute + base.LookEvery) {
				t.Errorf("the node does not answer once its permission is back after %v", away)
			}
		}
	})
}
