package heal

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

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
			for range d / roleEvery {
				time.Sleep(roleEvery)
				m.renew()
			}
			_, err := nc.Request("ask", nil, time.Second)
			return err == nil
		}

		deny("ask")
		m.join("ask")
		if answersAfter(10*time.Minute) || denials.Load() != 1 {
			t.Errorf("a node that was never permitted answers, or is denied %d times, want once", denials.Load())
		}

		deny("other")
		m.join("ask")
		if !answersAfter(roleEvery) {
			t.Fatal("a permitted node does not answer")
		}

		for _, away := range []time.Duration{0, 5 * time.Minute} {
			deny("ask")
			if answersAfter(away) {
				t.Fatal("the node answers without the permission")
			}
			deny("other")
			if !answersAfter(time.Minute + roleEvery) {
				t.Errorf("the node does not answer once its permission is back after %v", away)
			}
		}
	})
}
