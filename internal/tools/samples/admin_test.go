package samples_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	adminv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1/adminv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

const acmeApps = "/tenants/acme/apps"

// adminNodes opens two nodes of a bucket that has the tenant acme. The second has the options.
func adminNodes(t *testing.T, opts ...fold.Option) (ctx context.Context, one, two *adminAPI) {
	ctx, nc, _, stop := sandbox.Start()
	t.Cleanup(stop)
	one, two = adminOpen(ctx, nc, t.TempDir()), adminOpen(ctx, nc, t.TempDir(), opts...)
	t.Cleanup(func() { testkit.Check(one.db.Close()); testkit.Check(two.db.Close()) })
	testkit.Value(one.db.Tables.Tenant.Create(ctx, &adminv1.Tenant{Id: "acme"}))
	return ctx, one, two
}

func TestOneOfSeveralAdminsWins(t *testing.T) {
	ctx, one, two := adminNodes(t)
	etag := one.call(ctx, "POST", acmeApps+"/shop", "", "web").Header().Get("ETag")
	key := adminv1fold.AppKey{Tenant: "acme", Name: "shop"}
	var all sync.WaitGroup
	codes := make([]int, 4)
	for i, node := range []*adminAPI{one, two, one, two} {
		all.Go(func() { codes[i] = node.call(ctx, "PUT", acmeApps+"/shop", etag, fmt.Sprint(i)).Code })
	}
	all.Go(func() { testkit.Check(two.markHealthy(ctx, key)) })
	all.Wait()

	testkit.Check(one.db.Sync(ctx))
	app, _, err := one.db.Tables.App.Get(ctx, key)
	if err != nil || !app.GetHealthy() || app.GetSpec().GetOrigin() != fmt.Sprint(slices.Index(codes, 200)) {
		t.Errorf("the answers %v left %v, %v", codes, app, err)
	}
	slices.Sort(codes)
	if !slices.Equal(codes, []int{200, 412, 412, 412}) {
		t.Errorf("the answers are %v", codes)
	}
}

// The create reads the clock between its check of the tenant and its commit.
func TestACreateThatIsOvertaken(t *testing.T) {
	for _, c := range []struct {
		method, target string
		want           int
		apps           uint64
	}{
		{"DELETE", "/tenants/acme", http.StatusNotFound, 0},
		{"POST", acmeApps + "/blog", http.StatusCreated, 2},
		{"POST", acmeApps + "/shop", http.StatusConflict, 1},
	} {
		t.Run(fmt.Sprint(c.want), func(t *testing.T) {
			ctx, one, two := adminNodes(t)
			one.now = sync.OnceValue(func() time.Time {
				two.call(ctx, c.method, c.target, "", "web")
				return time.Unix(9, 0)
			})
			got := one.call(ctx, "POST", acmeApps+"/shop", "", "web").Code
			testkit.Check(one.db.Sync(ctx))
			if apps := testkit.Value(one.db.Tables.App.Count(ctx, adminv1fold.AppAll())); got != c.want || apps != c.apps {
				t.Errorf("status %d and %d apps, not %d and %d", got, apps, c.want, c.apps)
			}
		})
	}
}

func TestACreateOutlastsManyOthers(t *testing.T) {
	ctx, one, two := adminNodes(t)
	others := 0
	one.now = func() time.Time {
		if others < 20 {
			others++
			two.call(ctx, "POST", fmt.Sprint(acmeApps, "/other", others), "", "web")
		}
		return time.Unix(9, 0)
	}
	if got := one.call(ctx, "POST", acmeApps+"/shop", "", "web").Code; got != http.StatusCreated || others != 20 {
		t.Errorf("status %d after %d other creates", got, others)
	}
}

func TestTenCallersCreateInOneTenant(t *testing.T) {
	ctx, one, two := adminNodes(t)
	one.now, two.now = time.Now, time.Now
	var all sync.WaitGroup
	for caller := range 10 {
		all.Go(func() {
			for i, node := range []*adminAPI{one, two, one, two} {
				target := fmt.Sprintf("%s/app%d-%d", acmeApps, caller, i)
				if got := node.call(ctx, "POST", target, "", "web").Code; got != http.StatusCreated {
					t.Errorf("POST %s: %d", target, got)
				}
			}
		})
	}
	all.Wait()
}

// The second node's scope keeps it from seeing any app.
func TestEmptyingDeletesRowsThatTheNodeLacks(t *testing.T) {
	ctx, one, two := adminNodes(t, fold.Scope(adminv1fold.TenantAll().String()))
	for _, name := range []string{"shop", "blog"} {
		testkit.Value(one.db.Tables.App.Create(ctx, &adminv1.App{Tenant: "acme", Name: name}))
	}
	one.call(ctx, "DELETE", "/tenants/acme", "", "")
	for range 2 { // as after a crash before the last step
		testkit.Check(two.emptyTenant(ctx, adminv1fold.TenantKey{ID: "acme"}, &adminv1.Tenant{Id: "acme", Deleted: true}))
		testkit.Check(one.db.Sync(ctx))
		if apps := testkit.Value(one.db.Tables.App.Count(ctx, adminv1fold.AppAll())); apps != 0 {
			t.Errorf("%d apps are left", apps)
		}
	}
}

func TestAdminBoundsThePageSize(t *testing.T) {
	ctx, one, _ := adminNodes(t)
	for i := range 101 {
		testkit.Value(one.db.Tables.App.Create(ctx, &adminv1.App{Tenant: "acme", Name: fmt.Sprint(i)}))
	}
	for _, size := range []string{"", "0", "-1", "101", "many"} {
		if names, next := one.page(ctx, acmeApps+"?size="+size); len(names) != 100 || next == "" {
			t.Errorf("size %q: %d rows, and the token %q", size, len(names), next)
		}
	}
}

func TestAdminStatuses(t *testing.T) {
	for err, want := range map[error]int{
		&fold.WrittenError{Err: &fold.Rejection{}}: 202,
		fold.ErrOutcomeUnknown:                     504,
		fold.ErrNotWritten:                         503,
		&fold.Rejection{}:                          400,
		&fold.RevError[adminv1fold.AppKey]{}:       400,
		&fold.RevError[adminv1fold.TenantKey]{}:    400,
		&fold.NotUniqueError{}:                     500,
	} {
		if got := statusOf(err); got != want {
			t.Errorf("%T: %d, not %d", err, got, want)
		}
	}

	ctx, one, two := adminNodes(t)
	testkit.Check(two.db.Close())
	for _, c := range []struct {
		node                         *adminAPI
		method, target, etag, origin string
		want                         int
	}{
		{one, "GET", acmeApps + "?page=%21", "", "", 400},
		{one, "POST", acmeApps + "/shop", "", `"`, 400},
		{one, "PUT", acmeApps + "/shop", "", "web", 428},
		{one, "PUT", acmeApps + "/shop", `"0"`, "web", 404},
		{one, "DELETE", "/tenants/globex", "", "", 404},
		{two, "GET", acmeApps, "", "", 503},
		{two, "DELETE", "/tenants/acme", "", "", 503},
	} {
		if got := c.node.call(ctx, c.method, c.target, c.etag, c.origin).Code; got != c.want {
			t.Errorf("%s %s: %d, not %d", c.method, c.target, got, c.want)
		}
	}
}
