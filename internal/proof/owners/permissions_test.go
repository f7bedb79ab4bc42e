package owners

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// Each role does its work with exactly the permissions that are printed for it, and a user without it is refused by name.
func TestRoles(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	users := "{user: admin, password: p}\n"
	for name, roles := range map[string][]natsperm.Role{
		"writer": {natsperm.Writer}, "session": {natsperm.Writer, natsperm.Session}, "leader": {natsperm.Writer, natsperm.Leader},
		"no-writer": {natsperm.Reader, natsperm.Session},
	} {
		allow := testkit.Value(natsperm.User{Buckets: []string{"tunnels", "control"}, Roles: roles, InboxPrefix: "_INBOX"}.ShortPermissions())
		users += fmt.Sprintf("{user: %s, password: p, permissions: %s}\n", name, strings.ReplaceAll(string(testkit.Value(json.Marshal(allow))), `\u003e`, ">"))
	}
	p := natstest.NewProcess(t, natstest.Newest, "authorization {users: [\n"+users+"]}")
	ctx := testkit.Context(t)
	start := func(user, bucket string) (*node, *nats.Conn) {
		nc := testkit.Value(p.Connect(nats.UserInfo(user, "p"), nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
			if user == "session" || user == "leader" {
				t.Errorf("user %s: %v", user, err)
			}
		})))
		t.Cleanup(nc.Close)
		return startNode(t, testkit.Value(natskv.Bind(ctx, testkit.Value(jetstream.New(nc)), bucket, natskv.BucketConfig{}))), nc
	}
	wantDenial := func(err error) {
		t.Helper()
		if denied, ok := errors.AsType[*natskv.PermissionError](err); !ok || !strings.Contains(denied.Allow, "-owners") {
			t.Errorf("got %v, want a denial", err)
		}
	}
	for _, name := range []string{"tunnels", "control"} {
		openBucket(t, p.URL(), name, natskv.BucketConfig{}, nats.UserInfo("admin", "p"))
	}

	writer, _ := start("writer", "control")
	_, err := writer.Campaign(ctx, termTTL)
	wantDenial(err)
	leader, _ := start("leader", "control")
	for range 2 {
		term := testkit.Value(leader.Campaign(ctx, termTTL))
		testkit.Must(t, leader.write(term))
		term.Resign()
	}

	writer, _ = start("writer", "tunnels")
	_, err = writer.OpenSession(ctx, sessionTTL, nil)
	wantDenial(err)
	// These two take the leases, and must give them up when they can't delete.
	start("no-writer", "tunnels")
	start("no-writer", "tunnels")
	dying, _ := start("session", "tunnels")
	dying.own("a", 3, sessionTTL)
	testkit.Eventually(t, "the rows arrive", func() bool { return writer.rows() == 3 })
	dying.down.Store(true)
	cleaner, nc := start("session", "tunnels")
	testkit.Eventually(t, "the rows go", func() bool { return writer.rows() == 0 })
	testkit.Must(t, nc.ForceReconnect())
	testkit.Must(t, errors.Join(nc.FlushWithContext(ctx), cleaner.own("b", 1, sessionTTL).Close(ctx), cleaner.Close(), nc.FlushWithContext(ctx)))
}
