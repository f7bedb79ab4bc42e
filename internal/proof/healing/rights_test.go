package healing

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/node/natsstore"
	"github.com/typedfold/fold/internal/node/permit"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/kv"
)

// usersOfRoles returns a server's configuration with an admin, and a user for each list of roles.
func usersOfRoles(t *testing.T, names ...string) string {
	config := "authorization {users: [\n{user: admin, password: p}\n"
	for _, name := range names {
		u := natsperm.User{Buckets: []string{"test"}, InboxPrefix: "_INBOX"}
		for role := range strings.SplitSeq(name, ",") {
			u.Roles = append(u.Roles, natsperm.Role(role))
		}
		allow, err := u.ShortPermissions()
		testkit.Must(t, err)
		lists, err := json.Marshal(allow)
		testkit.Must(t, err)
		config += fmt.Sprintf("{user: %q, password: p, permissions: %s}\n", name, strings.ReplaceAll(string(lists), `\u003e`, ">"))
	}
	return config + "]}"
}

func TestServersHealWithExactRights(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		server := natstest.NewProcess(t, v, usersOfRoles(t, "owner,exporter", "reader,exporter", "reader,restorer", "owner", "reader"))
		p := newExporters(t, server.URL(), nats.UserInfo("admin", "p"))
		var denied sync.Map
		as := func(user string) jetstream.JetStream {
			js, err := jetstream.New(p.connect(nats.UserInfo(user, "p"), nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { denied.Store(user, err) })))
			testkit.Must(t, err)
			return js
		}
		node := func(user string) *nodetest.DB {
			db, err := p.open(as(user).Conn(), t.TempDir())
			testkit.Must(t, err)
			return db
		}
		p.put(0, peerRows)
		owner := node("owner,exporter")
		p.newest(whole)
		p.evict(owner)
		exporter := node("reader,exporter")
		testkit.Eventually(t, "the round has ended", func() bool { return p.exports.Load() > 0 })
		testkit.Must(t, owner.Close())
		p.put(peerRows, peerRows+1)
		p.evict(exporter)
		restorer := node("reader,restorer")
		p.wantRows(restorer, peerRows+1, 0)

		// What a prune does, and a restorer must not.
		for user, want := range map[string]error{"reader,exporter": nil, "reader,restorer": objects.ErrDenied, "reader": objects.ErrDenied} {
			s, err := natsstore.Open(as(user), "test-artifacts", objects.Options{})
			testkit.Must(t, err)
			for _, err := range []error{
				s.Put(testkit.Context(t), "x", strings.NewReader(strings.Repeat("x", 1<<17))), s.SwapPointer(testkit.Context(t), "y", nil, ""), s.CleanUploads(testkit.Context(t), "", 0),
			} {
				if !errors.Is(err, want) {
					t.Errorf("%s: got %v, want %v", user, err, want)
				}
			}
			if want == nil {
				testkit.Must(t, errors.Join(s.Delete(testkit.Context(t), "x"), s.Delete(testkit.Context(t), "y")))
			}
		}

		// A re-created bucket stops the nodes again after they have used one permit.
		for round := range 2 {
			testkit.Must(t, p.js.DeleteKeyValue(testkit.Context(t), "test"))
			p.createBucket()
			p.put(0, 3+round)
			testkit.Eventually(t, "the nodes stop", func() bool {
				return errors.Is(exporter.Err(), kv.ErrLogReplaced) && errors.Is(restorer.Err(), kv.ErrLogReplaced)
			})
			info, err := p.bucket.Info(testkit.Context(t))
			testkit.Must(t, err)
			if err := permit.For(info).Write(testkit.Context(t), as("reader,restorer"), "test"); !errors.Is(err, nats.ErrPermissionViolation) {
				t.Fatalf("a reader's permit: %v", err)
			}
			testkit.Must(t, permit.For(info).Write(testkit.Context(t), as("owner"), "test"))
			for _, db := range []*nodetest.DB{exporter, restorer} {
				testkit.Eventually(t, "the node has adopted the log", func() bool { return db.Status().Ready() == nil && db.Status().Applied == info.Last })
				p.wantRows(db, info.Last, 0)
			}
		}
		for _, user := range []string{"owner,exporter", "reader,exporter", "owner"} {
			if err, ok := denied.Load(user); ok {
				t.Errorf("%s: %v", user, err)
			}
		}
	})
}
