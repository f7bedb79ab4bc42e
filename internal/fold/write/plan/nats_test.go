package plan_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

func open(t testing.TB, url string, cfg natskv.BucketConfig, opts ...nats.Option) (*natskv.Bucket, routesv1fold.RouteWriter) {
	nc := testkit.Value(natstest.Connect(url, opts...))
	t.Cleanup(nc.Close)
	b := testkit.Value(natskv.Open(t.Context(), testkit.Value(jetstream.New(nc)), "edge", cfg))
	return b, routesv1fold.NewRouteWriter(b)
}

// exercise applies small and large plans to an empty bucket.
func exercise(t *testing.T, w routesv1fold.RouteWriter, batches bool) {
	p := planned(t, w, routes(0, 200, "a"), "+200 ~0 -0")
	force(t, p, nil)
	if p.Atomic != batches {
		t.Fatalf("Atomic is %v", p.Atomic)
	}
	rows := routes(100, 1300, "b")
	p = planned(t, w, rows, "+1100 ~100 -100")
	testkit.Value(w.Put(t.Context(), routes(1299, 1300, "theirs")[0]))
	force(t, p, fold.ErrConflict)
	p = planned(t, w, rows, fmt.Sprintf("+%d ~1 -100", 1199-done(p)))
	force(t, p, nil)
	planned(t, w, rows, nothing)
	force(t, planned(t, w, routes(0, 1300, "b"), "+100 ~0 -0"), nil)
}

func done(p *routePlan) (n int) {
	for _, c := range p.Changes() {
		if c.Done {
			n++
		}
	}
	return n
}

func TestServersApplyPlans(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		_, w := open(t, natstest.NewProcess(t, v, "").URL(), natskv.BucketConfig{})
		exercise(t, w, v.AtLeast(12))
	})
}

// The account has room to replace the rows one by one, but not for a second copy of them all.
func TestServersApplyPlansNearTheAccountsLimit(t *testing.T) {
	const account = "accounts {A {jetstream {max_file: 1MB}, users: [{user: a, password: a}]}}\nno_auth_user: a"
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		if !v.AtLeast(12) {
			return
		}
		_, w := open(t, natstest.NewProcess(t, v, account).URL(), natskv.BucketConfig{})
		force(t, planned(t, w, routes(0, 20, strings.Repeat("a", 40_000)), "+20 ~0 -0"), nil)
		rows := routes(0, 20, strings.Repeat("b", 41_000))
		force(t, planned(t, w, rows, "+0 ~20 -0"), nil)
		planned(t, w, rows, nothing)
		if v != natstest.V215 { // an older server stores a part of a batch that does not fit
			return
		}
		larger := routes(0, 20, strings.Repeat("c", 60_000))
		_, err := planned(t, w, larger, "+0 ~20 -0").Apply(t.Context(), fold.Force())
		if !errors.Is(err, fold.ErrNotWritten) || !strings.Contains(fold.Hint(err), "storage") {
			t.Errorf("a plan that can't fit: %v", err)
		}
		planned(t, w, rows, nothing)
	})
}

// In a bucket with a history, a delete adds a marker and frees nothing.
func TestServersWriteNothingOfAPruneThatTheAccountCannotHold(t *testing.T) {
	const account = "accounts {A {jetstream {max_file: 200KB}, users: [{user: a, password: a}]}}\nno_auth_user: a"
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		if v != natstest.V215 { // an older server stores a part of a batch that does not fit
			return
		}
		_, w := open(t, natstest.NewProcess(t, v, account).URL(), natskv.BucketConfig{History: 5})
		rows := routes(0, 100, strings.Repeat("a", 1700))
		force(t, planned(t, w, rows, "+100 ~0 -0"), nil)
		_, err := planned(t, w, routes(0, 3, strings.Repeat("b", 1700)), "+0 ~3 -97").Apply(t.Context(), fold.Force())
		if !errors.Is(err, fold.ErrNotWritten) {
			t.Errorf("got %v, want ErrNotWritten", err)
		}
		planned(t, w, rows, nothing)
	})
}

func TestRoleWriter(t *testing.T) {
	rights := testkit.Value(natsperm.User{Buckets: []string{"edge"}, Roles: []natsperm.Role{natsperm.Writer}, InboxPrefix: "_INBOX"}.Permissions())
	s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
		o.NoAuthUser = "admin"
		o.Users = []*server.User{{Username: "admin", Password: "p"}, {Username: "writer", Password: "p", Permissions: &server.Permissions{
			Publish: &server.SubjectPermission{Allow: rights.Publish}, Subscribe: &server.SubjectPermission{Allow: rights.Subscribe},
		}}}
	}})
	open(t, s.URL(), natskv.BucketConfig{})
	_, w := open(t, s.URL(), natskv.BucketConfig{}, nats.UserInfo("writer", "p"))
	exercise(t, w, true)
}

func TestAUserWhoMayListOnlyOneFilter(t *testing.T) {
	user := natsperm.User{Buckets: []string{"edge"}, Roles: []natsperm.Role{natsperm.Writer}, InboxPrefix: "_INBOX"}
	rights := testkit.Value(user.Permissions())
	const create = "$JS.API.CONSUMER.CREATE.KV_edge."
	rights.Publish[slices.Index(rights.Publish, create+">")] = create + "*.$KV.edge.route.>"
	s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
		narrow := &server.Permissions{Publish: &server.SubjectPermission{Allow: rights.Publish}}
		o.NoAuthUser = "admin"
		o.Users = []*server.User{
			{Username: "admin", Password: "p"}, {Username: "writer", Password: "p", Permissions: narrow},
		}
	}})
	open(t, s.URL(), natskv.BucketConfig{})
	_, w := open(t, s.URL(), natskv.BucketConfig{}, nats.UserInfo("writer", "p"))
	force(t, planned(t, w, routes(0, 3, "a"), "+3 ~0 -0"), nil)

	p := testkit.Value(w.Plan(t.Context(), nil, routesv1fold.RouteByTenant("acme"), routesv1fold.RouteByTenant("b")))
	if p.Deleted != 3 {
		t.Errorf("the plan deletes %d rows, want 3", p.Deleted)
	}
}

func TestFenceAndLowerBatchLimit(t *testing.T) {
	t.Parallel()
	s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) { o.JetStreamLimits.MaxBatchSize = 150 }})
	b, unfenced := open(t, s.URL(), natskv.BucketConfig{})
	testkit.Value(b.InstallFence(t.Context(), "a"))
	force(t, planned(t, unfenced, routes(0, 1100, "a"), "+1100 ~0 -0"), runtime.ErrFencedOut)
	exercise(t, routesv1fold.NewRouteWriter(b, runtime.WithFencingToken("a")), false)
}

func TestFullBucket(t *testing.T) {
	_, w := open(t, natstest.New(t).URL(), natskv.BucketConfig{MaxBytes: 50_000})
	rows := routes(0, 2000, "a")
	p := planned(t, w, rows, "+2000 ~0 -0")
	_, err := p.Apply(t.Context())
	partlyWritten := errors.Is(err, runtime.ErrOutcomeUnknown) && !errors.Is(err, runtime.ErrNotWritten)
	if !strings.Contains(fold.Hint(err), "full") || !partlyWritten {
		t.Fatal(err)
	}
	planned(t, w, rows, fmt.Sprintf("+%d ~0 -0", 2000-done(p)))
}

func TestTTL(t *testing.T) {
	b, w := open(t, natstest.New(t).URL(), natskv.BucketConfig{MessageTTL: natskv.Required})
	expiring, rows := routesv1fold.NewRouteWriter(b, fold.WithTTL(time.Hour)), routes(0, 20, "a")
	force(t, planned(t, expiring, rows, "+20 ~0 -0"), nil)
	if last := testkit.Value(planned(t, expiring, rows, nothing).Apply(t.Context())); last != 40 {
		t.Fatalf("renewed up to revision %d", last)
	}
	planned(t, w, rows, "+0 ~20 -0")
}

// The link breaks once in the middle of a plan, so that answers are lost.
func TestSlowLinkThatBreaks(t *testing.T) {
	t.Parallel()
	var writes atomic.Int32
	link := &natstest.Dialer{Write: func(c net.Conn, p []byte) (int, error) {
		time.Sleep(time.Duration(len(p)) * 3 * time.Microsecond) // Real time: the speed of the link.
		if strings.Contains(string(p), "HPUB $KV.edge.route.acme.h000500") && writes.Add(1) == 1 {
			defer c.Close()
		}
		return c.Write(p)
	}}
	b, w := open(t, natstest.New(t).URL(), natskv.BucketConfig{}, nats.SetCustomDialer(link))
	force(t, planned(t, w, routes(0, 1500, "a"), "+1500 ~0 -0"), nil)
	if info := testkit.Value(b.Info(t.Context())); info.Subjects < 1500 || writes.Load() == 0 {
		t.Fatalf("%d keys after %d breaks", info.Subjects, writes.Load())
	}
	planned(t, w, routes(0, 1500, "a"), nothing)
}

func TestInterrupted(t *testing.T) {
	_, w := open(t, natstest.New(t).URL(), natskv.BucketConfig{})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	rows := routes(0, 1500, "a")
	p := planned(t, w, rows, "+1500 ~0 -0")
	_, err := p.Apply(ctx, fold.WithProgress(func(int, int) { cancel() }))
	wantError(t, err, context.Canceled)
	force(t, planned(t, w, rows, fmt.Sprintf("+%d ~0 -0", 1500-done(p))), nil)
}
