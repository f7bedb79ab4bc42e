package owners

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// contender is a running call of Lead or Elect.
type contender struct {
	t     *testing.T
	terms chan context.Context
	stop  context.CancelFunc
	ended chan error
}

// contend calls Elect, or Lead for the name "". Each term calls work, which may be nil.
func (n *node) contend(name string, ttl time.Duration, work func(context.Context, runtime.WriterOption)) *contender {
	ctx, stop := context.WithCancel(n.t.Context())
	c := &contender{n.t, make(chan context.Context, 100), stop, make(chan error, 1)}
	serve := func(ctx context.Context, as runtime.WriterOption) error {
		c.terms <- ctx
		if work != nil {
			work(ctx, as)
		}
		return nil
	}
	go func() {
		defer func() {
			if p := recover(); p != nil {
				c.ended <- fmt.Errorf("panic: %v", p)
			}
		}()
		if name == "" {
			c.ended <- n.Lead(ctx, ttl, func(ctx context.Context, term *runtime.Term) error { return serve(ctx, term) })
		} else {
			c.ended <- n.Elect(ctx, name, ttl, func(ctx context.Context) error { return serve(ctx, nil) })
		}
	}()
	return c
}

func (c *contender) wantWin(within time.Duration) context.Context {
	c.t.Helper()
	select {
	case ctx := <-c.terms:
		return ctx
	case err := <-c.ended:
		c.t.Fatalf("the campaign has ended: %v", err)
	case <-time.After(within):
		c.t.Fatalf("no term within %v", within)
	}
	return nil
}

func (c *contender) wantNoWin(within time.Duration) {
	c.t.Helper()
	select {
	case <-c.terms:
		c.t.Fatalf("a term within %v", within)
	case <-time.After(within):
	}
}

func TestElectionsShareABucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 2)
		nodes[0].own("a", 2, ttl)
		for _, name := range []string{"a", "a.b", "a=2Eb", "a.leader", "*", ">", "kube-system/zoë's job", strings.Repeat(".", 255)} {
			nodes[0].contend(name, ttl, nil).wantWin(time.Second)
			nodes[1].contend(name, ttl, nil).wantNoWin(2 * ttl)
		}
		nodes[1].own("b", 1, ttl)
		testkit.Value(ownedv1fold.NewTunnelWriter(l).Put(t.Context(), tunnel("plain", 0)))
		nodes[0].wantRows(ttl, 4)
		for _, name := range []string{"", "a\n", "\xff", strings.Repeat("a", 256)} {
			if err := nodes[0].Elect(t.Context(), name, ttl, nil); !strings.Contains(err.Error(), "the name") {
				t.Errorf("name %q: %v", name, err)
			}
		}
	})
}

func TestCutOffNamedLeaderEndsFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("control")
		a, b := startNode(t, l), startNode(t, l)
		old := a.contend("job", ttl, nil)
		first, next := old.wantWin(time.Second), b.contend("job", time.Second, nil)
		next.wantNoWin(ttl)
		heartbeatsOf(t, l).Recreate()
		next.wantNoWin(3 * ttl)
		testkit.Must(t, first.Err())

		a.down.Store(true)
		heartbeatsOf(t, l).Recreate()
		second := next.wantWin(ttl + time.Second)
		if first.Err() == nil {
			t.Fatal("two leaders")
		}
		a.down.Store(false)
		old.wantNoWin(3 * ttl)
		testkit.Must(t, second.Err())
	})
}

func TestNamedLeaderReadsWhatPrecededItsClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("control")
		a := startHooked(t, l, func(context.Context) error {
			time.Sleep(time.Second)
			return nil
		})
		release := a.hold(func(op, _ string) bool { return op == "update" })
		c := a.contend("job", ttl, nil)
		synctest.Wait()
		testkit.Must(t, a.write(nil))
		release()
		c.wantWin(ttl)
		if _, ok, err := a.policy.Get(t.Context(), ownedv1fold.PolicyKey{ID: "p"}); !ok {
			t.Fatalf("the leader does not read an earlier write: %v", err)
		}
	})
}

// With longTTL a candidate polls every 75 s, less jitter. So only a watch can wake it within beforeAPoll.
const longTTL, beforeAPoll = 10 * time.Minute, 30 * time.Second

// awaitWatches waits until the heartbeat bucket has n watches.
func awaitWatches(t *testing.T, b fullBucket, n int) {
	t.Helper()
	beats := testkit.Value(b.Heartbeats(testkit.Context(t), false))
	testkit.Eventually(t, "the candidates watch", func() bool { return testkit.Value(beats.Info(testkit.Context(t))).Consumers == n })
}

func TestServersRunNamedElections(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		p := natstest.NewProcess(t, v, "")
		n := startNode(t, openBucket(t, p.URL(), "control", natskv.BucketConfig{}))
		first := n.contend("a job", longTTL, nil)
		first.wantWin(testkit.Patience)
		next := n.contend("a job", longTTL, nil)
		awaitWatches(t, n.bucket, 1)
		first.stop()
		next.wantWin(beforeAPoll)
		awaitWatches(t, n.bucket, 0)

		// The key is written again within a quarter of this TTL. The term outlasts a stall of 25 s.
		term := n.contend("other", 40*time.Second, nil).wantWin(testkit.Patience)
		nc := testkit.Value(p.Connect())
		defer nc.Close()
		js := testkit.Value(jetstream.New(nc))
		testkit.Must(t, js.DeleteStream(testkit.Context(t), "KV_control-owners"))
		var key *jetstream.RawStreamMsg
		testkit.Eventually(t, "the key is written again, and expires", func() bool {
			s, err := js.Stream(testkit.Context(t), "KV_control-owners")
			if err == nil {
				key, err = s.GetLastMsgForSubject(testkit.Context(t), "$KV.control-owners.session.elect.other.leader")
			}
			return err == nil && (!v.AtLeast(11) || key.Header.Get("Nats-TTL") != "")
		})
		testkit.Must(t, context.Cause(term))
	})
}

func TestRolesOfCandidates(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	users := "{user: admin, password: p}\n"
	for name, role := range map[string]natsperm.Role{"session": natsperm.Session, "leader": natsperm.Leader} {
		allow := testkit.Value(natsperm.User{Buckets: []string{"control"}, Roles: []natsperm.Role{natsperm.Writer, role}, InboxPrefix: "_INBOX"}.Permissions())
		users += fmt.Sprintf("{user: %s, password: p, permissions: %s}\n", name, strings.ReplaceAll(string(testkit.Value(json.Marshal(allow))), `\u003e`, ">"))
	}
	p := natstest.NewProcess(t, natstest.Newest, "authorization {users: [\n"+users+"]}")
	admin := openBucket(t, p.URL(), "control", natskv.BucketConfig{}, nats.UserInfo("admin", "p"))
	start := func(user string) *node {
		nc := testkit.Value(p.Connect(nats.UserInfo(user, "p"), nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
			t.Errorf("user %s: %v", user, err)
		})))
		t.Cleanup(nc.Close)
		return startNode(t, testkit.Value(natskv.Bind(testkit.Context(t), testkit.Value(jetstream.New(nc)), "control", natskv.BucketConfig{})))
	}
	start("session").contend("other", ttl, nil).wantWin(testkit.Patience)
	leader := start("leader")
	for _, name := range []string{"job", ""} { // the first fence comes after named elections
		first := leader.contend(name, longTTL, nil)
		first.wantWin(testkit.Patience)
		awaitWatches(t, admin, 0)
		next := leader.contend(name, longTTL, nil)
		awaitWatches(t, admin, 1)
		first.stop()
		next.wantWin(beforeAPoll)
	}
}
