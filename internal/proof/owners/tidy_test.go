package owners

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
)

// boundedLink is a link to a heartbeat bucket that implements sessions.Bounded.
type boundedLink struct {
	link
	to sessions.Bounded
}

func (l boundedLink) Room(ctx context.Context) (bool, time.Time, error) {
	if l.down.Load() {
		return false, time.Time{}, errDown
	}
	return l.to.Room(ctx)
}

func (l boundedLink) Remove(ctx context.Context, key string, at kv.Version, last []byte) error {
	return l.to.Remove(ctx, key, at, last)
}

func (l boundedLink) Grow(ctx context.Context) error { return l.to.Grow(ctx) }

// tidiedLog is a log whose heartbeat bucket has no TTLs, and shows a removed key as deleted.
type tidiedLog struct{ *kvtest.Log }

func (l tidiedLog) Heartbeats(ctx context.Context, _ bool) (kv.Bucket, error) {
	return tidiedLog{testkit.Value(l.Log.Heartbeats(ctx, true)).(*kvtest.Log)}, nil
}

func (l tidiedLog) Put(ctx context.Context, key string, value []byte, o kv.PutOptions) (kv.Version, error) {
	o.TTL = 0
	return l.Log.Put(ctx, key, value, o)
}

func (l tidiedLog) Update(ctx context.Context, key string, value []byte, at kv.Version, o kv.PutOptions) (kv.Version, error) {
	o.TTL = 0
	return l.Log.Update(ctx, key, value, at, o)
}

func (tidiedLog) Room(context.Context) (bool, time.Time, error) { return false, time.Now(), nil }

func (tidiedLog) Grow(context.Context) error { return nil }

func (l tidiedLog) Remove(ctx context.Context, key string, at kv.Version, _ []byte) error {
	if _, err := l.Delete(ctx, key, kv.DeleteOptions{At: at}); !errors.Is(err, kv.ErrConflict) {
		return err
	}
	return nil
}

func keysOf(t *testing.T, b kv.Bucket) (keys []string) {
	for k, err := range b.Keys(t.Context(), kv.Scope{}) {
		testkit.Must(t, err)
		keys = append(keys, k.Key)
	}
	slices.Sort(keys)
	return keys
}

func TestKeysOfPastSessionsAndLeasesLeave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := tidiedLog{newLog("tunnels")}
		beats, hub := heartbeatsOf(t, l.Log), startNode(t, l)
		hub.own("short", 1, ttl)
		hub.own("long", 0, 10*time.Minute)
		testkit.Value(beats.Put(t.Context(), "leader", []byte("token"), kv.PutOptions{}))
		testkit.Value(beats.Put(t.Context(), "session.of-a-user", []byte("ended"), kv.PutOptions{}))
		time.Sleep(ttl)
		want := keysOf(t, beats)

		testkit.Must(t, hub.own("closed", 1, ttl).Close(t.Context()))
		dead := startNode(t, l)
		dead.own("with a row", 1, ttl)
		dead.own("without", 0, ttl)
		time.Sleep(ttl) // it takes the second lease
		dead.down.Store(true)
		time.Sleep(5 * time.Minute)
		if got := keysOf(t, beats); !slices.Equal(got, want) || hub.rows() != 1 {
			t.Errorf("%d rows and the keys %q, want 1 and %q", hub.rows(), got, want)
		}
	})
}

// The cleaner finds the key old before and after an outage, which must not count as silence.
func TestNoKeyLeavesBecauseOfAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := tidiedLog{newLog("tunnels")}
		hub, away := startNode(t, l), startNode(t, l)
		o := away.own("a", 0, ttl)
		away.down.Store(true)
		for range 10 {
			time.Sleep(50 * time.Second)
			hub.down.Store(true)
			time.Sleep(30 * time.Second)
			hub.down.Store(false)
		}
		away.down.Store(false)
		time.Sleep(ttl)
		if o.restored.Load() != 0 {
			t.Error("the session was lost")
		}
	})
}

func wantFailing(t *testing.T, n *node, want bool) {
	t.Helper()
	for range 20 {
		time.Sleep(ttl / 20)
		side := n.Status().Side
		if got := len(side) == 1 && side[0].Part == "heartbeats" && side[0].Hint != ""; got != want {
			t.Fatalf("Status.Side is %v, want a failure: %v", side, want)
		}
	}
}

func TestFailingHeartbeatsAreInTheStatus(t *testing.T) {
	for name, start := range map[string]func(*testing.T) *node{
		"session": func(t *testing.T) *node {
			n := startNode(t, newLog("tunnels"))
			n.own("a", 1, ttl)
			return n
		},
		"cleaner": func(t *testing.T) *node { return startNode(t, newLog("tunnels")) },
		"leader, then candidate": func(t *testing.T) *node {
			n := startNode(t, newLog("control"))
			go func() { _ = n.Lead(t.Context(), ttl, func(context.Context, *runtime.Term) error { return nil }) }()
			return n
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := start(t)
				for _, down := range []bool{false, true, false} {
					n.down.Store(down)
					time.Sleep(2 * ttl)
					wantFailing(t, n, down)
				}
			})
		})
	}
}

func jetStreamAt(t *testing.T, url string, options ...nats.Option) jetstream.JetStream {
	nc := testkit.Value(natstest.Connect(url, options...))
	t.Cleanup(nc.Close)
	return testkit.Value(jetstream.New(nc))
}

// recoversWhenFull starts with a bucket that was made by hand, and that an earlier release has filled.
func recoversWhenFull(t *testing.T, url string, replicas int) {
	const limit = 8000
	ctx, js := testkit.Context(t), jetStreamAt(t, url)
	b := openBucket(t, url, "tunnels", natskv.BucketConfig{Replicas: replicas})
	beats := testkit.Value(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "tunnels-owners", MaxBytes: limit, Replicas: replicas}))
	for range limit / 50 {
		_, _ = beats.PutString(ctx, "session."+elect.Kind{Prefix: "session"}.New(sessionTTL), "ended") // the last ones don't fit
	}
	n := startNode(t, b)
	live := testkit.Value(n.OpenSession(ctx, time.Minute, nil))
	for range limit / 50 {
		ctx := testkit.Context(t)                                         // for each session, since a busy machine takes minutes for all
		_ = testkit.Value(n.OpenSession(ctx, sessionTTL, nil)).Close(ctx) // a full cluster refuses the end
	}
	ctx = testkit.Context(t)
	testkit.Value(beats.Get(ctx, "session."+live.ID()))
	testkit.Eventually(t, "the failure ends", func() bool { return len(n.Status().Side) == 0 })
	if got := testkit.Value(js.Stream(ctx, "KV_tunnels-owners")).CachedInfo().Config.MaxBytes; got != limit {
		t.Errorf("the bucket has grown to %d bytes", got)
	}
}

func TestFullReplicatedHeartbeatBucketRecovers(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	recoversWhenFull(t, natstest.NewCluster(t, 3).Servers[0].URL(), 3)
}

func TestServersMakeRoomForHeartbeats(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		recoversWhenFull(t, natstest.NewProcess(t, v, "").URL(), 1)
	})
}

// A removal spares a later heartbeat, and no late heartbeat undoes it. With TTLs it needs no right to purge.
func TestServersRemoveAHeartbeatConditionally(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		p := natstest.NewProcess(t, v, `authorization {users: [{user: u, password: p, permissions: {publish: {deny: "$JS.API.STREAM.PURGE.KV_ttls-owners"}}}]}`)
		ctx, user := testkit.Context(t), nats.UserInfo("u", "p")
		for name, cfg := range map[string]natskv.BucketConfig{
			"file": {}, "memory": {Storage: jetstream.MemoryStorage}, "ttls": {MessageTTL: natskv.Required},
		} {
			if name == "ttls" && !v.AtLeast(11) {
				continue
			}
			cfg.AtomicPublish = natskv.Off
			openBucket(t, p.URL(), name+"-owners", cfg, user)
			b := testkit.Value(openBucket(t, p.URL(), name, natskv.BucketConfig{}, user).Heartbeats(ctx, false)).(sessions.Bounded)
			beat := func(key string) kv.Version { return testkit.Value(b.Put(ctx, key, []byte("live"), kv.PutOptions{})) }
			_, first, second := beat("session.other"), beat("session.a"), beat("session.a")
			testkit.Must(t, b.Remove(ctx, "session.a", first, []byte("ended")))
			if e, err := b.Entry(ctx, "session.a"); err != nil || e.Version != second {
				t.Fatalf("%s: the later heartbeat is now %v, %v", name, e, err)
			}
			testkit.Must(t, b.Remove(ctx, "session.a", second, []byte("ended")))
			testkit.Eventually(t, "only the other key is left", func() bool { return testkit.Value(b.Info(ctx)).Messages == 1 })
			if _, err := b.Update(ctx, "session.a", []byte("live"), second, kv.PutOptions{}); !errors.Is(err, kv.ErrConflict) {
				t.Errorf("%s: a late heartbeat returned %v", name, err)
			}
		}
	})
}

func TestSessionsInASmallAccountWithoutFiles(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	p := natstest.NewProcess(t, natstest.Newest, `accounts {a: {jetstream: {max_file: 0, max_mem: 4MB, max_bytes_required: true}, users: [{user: u, password: p}]}}`)
	b := openBucket(t, p.URL(), "tunnels", natskv.BucketConfig{MaxBytes: 1 << 20, Storage: jetstream.MemoryStorage}, nats.UserInfo("u", "p"))
	testkit.Must(t, startNode(t, b).own("a", 1, sessionTTL).Close(testkit.Context(t)))
}

func TestNoHeartbeatBucketWithoutItsDataBucket(t *testing.T) {
	ctx, url := testkit.Context(t), natstest.New(t).URL()
	b, js := openBucket(t, url, "tunnels", natskv.BucketConfig{}), jetStreamAt(t, url)
	testkit.Must(t, js.DeleteKeyValue(ctx, "tunnels"))
	_, err := b.Heartbeats(ctx, true)
	if streams := testkit.Value(js.AccountInfo(ctx)).Streams; !errors.Is(err, kv.ErrBucketNotFound) || streams != 0 {
		t.Errorf("got %v, and %d streams", err, streams)
	}
}

func TestAUsersBucketOfTheSameNameIsLeftAlone(t *testing.T) {
	ctx, url := testkit.Context(t), natstest.New(t).URL()
	own := openBucket(t, url, "tunnels-owners", natskv.BucketConfig{})
	testkit.Value(own.Put(ctx, "alice", []byte("tunnel 1"), kv.PutOptions{}))
	b := openBucket(t, url, "tunnels", natskv.BucketConfig{})
	_, campaign := withoutOwnedTable(t, b).Campaign(ctx, termTTL)
	_, session := startNode(t, b).OpenSession(ctx, sessionTTL, nil)
	for _, err := range []error{campaign, session} {
		wantRefusal(t, err, "Name")
		if text := fmt.Sprint(err, runtime.Hint(err)); strings.Contains(text, "kv del") || strings.Contains(text, "purge") {
			t.Errorf("the advice destroys the user's data: %s", text)
		}
	}
	if last := testkit.Value(own.Info(ctx)).Last; last != 1 {
		t.Errorf("the user's bucket is at revision %d", last)
	}
}
