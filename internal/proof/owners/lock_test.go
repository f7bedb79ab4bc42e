package owners

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

const jobKey = "session.elect.job.lock"

func noWork(context.Context) error { return nil }

func wantError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("got %v, want %v", err, want)
	}
}

func TestLockTakesAReadAClaimAndARelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("control")
		n := startNode(t, l)
		testkit.Must(t, n.Lock(t.Context(), "first", ttl, noWork))
		var sent []string
		n.before.Store(new(func(op, key string) {
			if key == jobKey {
				sent = append(sent, op)
			}
		}))
		testkit.Must(t, n.Lock(t.Context(), "job", ttl, noWork))
		if got, want := strings.Join(sent, " "), "entry update update"; got != want {
			t.Errorf("got the requests %q, want %q", got, want)
		}
		n.before.Store(nil)

		time.Sleep(2 * time.Second)
		if keys := keysOf(t, heartbeatsOf(t, l)); len(keys) != 0 {
			t.Errorf("the keys %v are left", keys)
		}
	})
}

func TestHolderReadsWhatPrecededItsLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHooked(t, newLog("control"), func(context.Context) error {
			time.Sleep(time.Second)
			return nil
		})
		testkit.Must(t, n.write(nil))
		testkit.Must(t, n.Lock(t.Context(), "job", ttl, func(ctx context.Context) error {
			if _, ok, err := n.policy.Get(ctx, ownedv1fold.PolicyKey{ID: "p"}); !ok {
				t.Errorf("the holder does not read an earlier write: %v", err)
			}
			return nil
		}))
	})
}

func TestStuckNodeTakesNoLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, resumed := newLog("control"), make(chan struct{})
		stuck := startHooked(t, l, func(context.Context) error {
			<-resumed
			return nil
		})
		healthy := startNode(t, l)
		testkit.Must(t, healthy.write(nil))
		time.Sleep(time.Second)

		returned := make(chan error)
		go func() { returned <- stuck.TryLock(t.Context(), "job", ttl, noWork) }()
		time.Sleep(time.Second)
		wantError(t, healthy.TryLock(t.Context(), "job", ttl, noWork), nil)
		close(resumed)
		wantError(t, <-returned, nil)
	})
}

// The key of a held lock keeps the server from removing the block that has the others' messages.
func TestReleasedLockStaysReleasedAfterAServersCrash(t *testing.T) {
	for _, idle := range []time.Duration{0, 5 * time.Second} {
		onVirtualServer(t, func(t *testing.T, s *virtualServer) {
			const long = 5 * time.Minute
			f := withoutOwnedTable(t, s.open("control", natskv.BucketConfig{}))
			testkit.Must(t, f.Lock(t.Context(), "import", long, func(ctx context.Context) error {
				testkit.Must(t, f.Lock(ctx, "job", long, noWork))
				time.Sleep(idle)
				testkit.Must(t, s.Crash())
				other := withoutOwnedTable(t, s.open("control", natskv.BucketConfig{}))
				wantError(t, other.TryLock(ctx, "job", long, noWork), nil)
				time.Sleep(10 * time.Second) // for the first node to reconnect
				return nil
			}))
		})
	}
}

// The first holder returns before its next heartbeat, or after it.
func TestLockIsLostWithItsKey(t *testing.T) {
	for _, rest := range []time.Duration{0, ttl / 2} {
		synctest.Test(t, func(t *testing.T) {
			l := newLog("control")
			a, b := startNode(t, l), startNode(t, l)
			wantError(t, a.Lock(t.Context(), "job", ttl, func(context.Context) error {
				heartbeatsOf(t, l).Recreate()
				testkit.Must(t, b.Lock(t.Context(), "job", ttl, noWork))
				time.Sleep(rest)
				return nil
			}), runtime.ErrLockLost)
		})
	}
}

func TestReleaseFollowsAHeartbeatWhoseReplyWasLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("control")
		a, b := startNode(t, l), startNode(t, l)
		testkit.Must(t, a.Lock(t.Context(), "job", ttl, func(ctx context.Context) error {
			beats := heartbeatsOf(t, l)
			_, err := beats.Put(ctx, jobKey, testkit.Value(beats.Get(ctx, jobKey)).Value, kv.PutOptions{})
			return err
		}))
		testkit.Must(t, b.TryLock(t.Context(), "job", ttl, noWork))
	})
}

func TestLocksShareABucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := fleet(t, 2)
		nodes[0].own("a", 2, ttl)
		nodes[0].contend("job", ttl, nil).wantWin(time.Second)
		testkit.Must(t, nodes[1].TryLock(t.Context(), "job", ttl, noWork))
		nodes[1].wantRows(3*ttl, 2)

		n := startNode(t, newLog("control"))
		testkit.Must(t, n.Lock(t.Context(), "before the fence", time.Minute, func(ctx context.Context) error {
			term := testkit.Value(n.Campaign(ctx, ttl))
			defer term.Resign()
			return n.Lock(ctx, "job", ttl, func(context.Context) error {
				wantFencedOut(t, n.write(nil))
				return n.write(term)
			})
		}))
	})
}

func TestLockOnAMirrorIsRefused(t *testing.T) {
	onVirtualServer(t, func(t *testing.T, s *virtualServer) {
		ctx, js := testkit.Context(t), s.jetStream()
		s.open("control", natskv.BucketConfig{})
		testkit.Value(js.CreateStream(ctx, jetstream.StreamConfig{
			Name: "KV_copy", Mirror: &jetstream.StreamSource{Name: "KV_control"}, MaxMsgsPerSubject: 1,
		}))
		f := withoutOwnedTable(t, testkit.Value(natskv.Bind(ctx, js, "copy", natskv.BucketConfig{})))
		wantRefusal(t, f.Lock(ctx, "job", ttl, noWork), "Mirror")
		wantRefusal(t, f.TryLock(ctx, "job", ttl, noWork), "Mirror")
	})
}

// No time passes between the locks, so their keys would fill the heartbeat bucket several times.
func TestBurstOfNamesLeavesRoomForHeartbeats(t *testing.T) {
	onVirtualServer(t, func(t *testing.T, s *virtualServer) {
		const limit, names = 256 << 10, 1500
		ctx := t.Context()
		f := withoutOwnedTable(t, s.open("control", natskv.BucketConfig{}))
		testkit.Must(t, f.Lock(ctx, "first", ttl, noWork))
		js := s.jetStream()
		beats := testkit.Value(js.Stream(ctx, "KV_control-owners"))
		config := beats.CachedInfo().Config
		config.MaxBytes = limit
		testkit.Value(js.UpdateStream(ctx, config))

		var fullest float64
		for i := range names {
			testkit.Must(t, f.TryLock(ctx, fmt.Sprint(strings.Repeat("tenant", 40), i), ttl, noWork))
			if i%10 == 0 {
				info := testkit.Value(beats.Info(ctx)) // the node may raise the limit
				fullest = max(fullest, float64(info.State.Bytes)/float64(info.Config.MaxBytes))
			}
		}
		if fullest < 0.5 || fullest > 0.96 {
			t.Errorf("the keys filled up to %.2f of the bucket; want most of it, but not all", fullest)
		}
	})
}

// exerciseLocks has two nodes contend for a lock, and take that of a dead holder.
func exerciseLocks(t *testing.T, open func() *natskv.Bucket) {
	ctx, b := testkit.Context(t), open()
	nodes := []*runtime.Fold{withoutOwnedTable(t, b), withoutOwnedTable(t, open())}
	var holders atomic.Int32
	var all sync.WaitGroup
	for i := range 20 {
		all.Go(func() {
			wantError(t, nodes[i%2].Lock(ctx, "job", time.Minute, func(ctx context.Context) error {
				defer holders.Add(-1)
				if n := holders.Add(1); n != 1 {
					t.Errorf("the lock has %d holders", n)
				}
				wantError(t, nodes[1-i%2].TryLock(ctx, "job", time.Minute, noWork), runtime.ErrTaken)
				return nil
			}), nil)
		})
	}
	all.Wait()

	beats := testkit.Value(b.Heartbeats(ctx, false))
	testkit.Value(beats.Put(ctx, jobKey, []byte(elect.Tokens.New(termTTL)), kv.PutOptions{}))
	testkit.Eventually(t, "TryLock takes a dead holder's lock", func() bool {
		return nodes[0].TryLock(ctx, "job", time.Minute, noWork) == nil
	})
	testkit.Eventually(t, "the key goes", func() bool { return testkit.Value(beats.Info(ctx)).Subjects == 0 })
}

func TestLocksOnThreeReplicas(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	url := natstest.NewCluster(t, 3).Servers[0].URL()
	exerciseLocks(t, func() *natskv.Bucket { return openBucket(t, url, "control", natskv.BucketConfig{Replicas: 3}) })
}

func TestServersRunLocksWithTheRolesOfElections(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	users := "{user: admin, password: p}\n"
	for name, role := range map[string]natsperm.Role{"session": natsperm.Session, "leader": natsperm.Leader} {
		roles := []natsperm.Role{natsperm.Writer, role}
		user := natsperm.User{Buckets: []string{"control"}, Roles: roles, InboxPrefix: "_INBOX"}
		encoded := testkit.Value(json.Marshal(testkit.Value(user.Permissions())))
		allow := strings.ReplaceAll(string(encoded), `\u003e`, ">")
		users += fmt.Sprintf("{user: %s, password: p, permissions: %s}\n", name, allow)
	}
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		p := natstest.NewProcess(t, v, "authorization {users: [\n"+users+"]}")
		openBucket(t, p.URL(), "control", natskv.BucketConfig{}, nats.UserInfo("admin", "p"))
		as := func(user string) func() *natskv.Bucket {
			return func() *natskv.Bucket {
				js := jetStreamAt(t, p.URL(), nats.UserInfo(user, "p"))
				return testkit.Value(natskv.Bind(testkit.Context(t), js, "control", natskv.BucketConfig{}))
			}
		}
		exerciseLocks(t, as("session"))
		if v.AtLeast(11) {
			exerciseLocks(t, as("leader"))
			return
		}

		for range 2 { // the role may not remove the key, but the lock is free
			f := withoutOwnedTable(t, as("leader")())
			testkit.Must(t, f.TryLock(testkit.Context(t), "job", time.Minute, noWork))
		}
	})
}
