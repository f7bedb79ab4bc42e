package samples_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	adminv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1/adminv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

// A mixedFleet has the tenant acme, and two nodes of which one rejects an origin without a port.
type mixedFleet struct {
	strict, lax *adminAPI
	bucket      jetstream.KeyValue
	stream      jetstream.Stream
}

func newMixedFleet(t *testing.T, maxApps uint32) (context.Context, mixedFleet) {
	ctx, nc, _, stop := sandbox.Start()
	t.Cleanup(stop)

	rule := fold.Derive(adminv1fold.AppDesc, func(app *adminv1.App) (bool, error) {
		if !strings.Contains(app.GetSpec().GetOrigin(), ":") {
			return false, errors.New("the origin has no port")
		}
		return true, nil
	})
	f := mixedFleet{strict: adminOpen(ctx, nc, t.TempDir(), rule.Option()), lax: adminOpen(ctx, nc, t.TempDir())}
	t.Cleanup(func() { testkit.Check(errors.Join(f.strict.db.Close(), f.lax.db.Close())) })

	js := testkit.Value(jetstream.New(nc))
	f.bucket = testkit.Value(js.KeyValue(ctx, "admin"))
	f.stream = testkit.Value(js.Stream(ctx, "KV_admin"))
	testkit.Value(f.lax.db.Tables.Tenant.Create(ctx, &adminv1.Tenant{Id: "acme", MaxApps: maxApps}))
	return ctx, f
}

// expect sends a request for an app of acme, and returns the ETag of the answer.
func (a *adminAPI) expect(ctx context.Context, t *testing.T, want int, method, name, etag, origin string) string {
	t.Helper()
	got := a.call(ctx, method, acmeApps+"/"+name, etag, origin)
	if got.Code != want {
		t.Fatalf("%s %s with the origin %q: got %d, want %d", method, name, origin, got.Code, want)
	}
	return got.Header().Get("ETag")
}

func TestAnAdminCorrectsARejectedApp(t *testing.T) {
	ctx, f := newMixedFleet(t, 0)
	for _, c := range []struct {
		name               string
		hasGood, isGarbage bool
	}{
		{name: "invalid", hasGood: true},
		{name: "only-invalid"},
		{name: "garbage", hasGood: true, isGarbage: true},
		{name: "only-garbage", isGarbage: true},
	} {
		key := adminv1fold.AppKey{Tenant: "acme", Name: c.name}
		outdated := `"0"`
		if c.hasGood {
			outdated = f.strict.expect(ctx, t, http.StatusCreated, "POST", c.name, "", "web:80")
		}
		if c.isGarbage {
			testkit.Value(f.bucket.Put(ctx, key.String(), []byte{0xFF}))
		} else {
			invalid := &adminv1.App{Tenant: key.Tenant, Name: key.Name, Spec: &adminv1.Spec{Origin: "web"}}
			testkit.Value(f.lax.db.Tables.App.Put(ctx, invalid))
		}

		etag := f.strict.expect(ctx, t, http.StatusOK, "GET", c.name, "", "")
		f.strict.expect(ctx, t, http.StatusPreconditionFailed, "PUT", c.name, outdated, "web:81")
		f.strict.expect(ctx, t, http.StatusBadRequest, "PUT", c.name, etag, "no-port")
		f.strict.expect(ctx, t, http.StatusOK, "PUT", c.name, etag, "web:82")
		f.strict.expect(ctx, t, http.StatusPreconditionFailed, "PUT", c.name, etag, "web:83")

		row, _, err := f.strict.db.Tables.App.GetRow(ctx, key)
		if err != nil || row.Stale != nil || row.Value.GetSpec().GetOrigin() != "web:82" {
			t.Errorf("%s: got %+v and %v, want the corrected app", c.name, row, err)
		}
	}

	f.strict.expect(ctx, t, http.StatusNotFound, "GET", "absent", "", "")
}

func TestACreateEndsIfItsTenantIsRejectedOrGone(t *testing.T) {
	const key = "tenant.acme"

	t.Run("rejected", func(t *testing.T) {
		ctx, f := newMixedFleet(t, 0)
		testkit.Value(f.bucket.Put(ctx, key, []byte{0xFF}))
		f.lax.expect(ctx, t, http.StatusConflict, "POST", "shop", "", "web:80")
	})

	// A purge of the stream leaves no delete marker, so the node still has the row.
	t.Run("gone", func(t *testing.T) {
		ctx, f := newMixedFleet(t, 0)
		testkit.Check(f.stream.Purge(ctx, jetstream.WithPurgeSubject("$KV.admin."+key)))
		f.lax.expect(ctx, t, http.StatusNotFound, "POST", "shop", "", "web:80")
	})
}

func TestConcurrentCreatesNeverExceedTheQuota(t *testing.T) {
	const quota, callers = 5, 16
	ctx, f := newMixedFleet(t, quota)
	nodes := []*adminAPI{f.strict, f.lax}
	for _, node := range nodes {
		node.now = time.Now
	}

	codes := make([]int, callers)
	var all sync.WaitGroup
	for i := range codes {
		all.Go(func() { codes[i] = nodes[i%2].call(ctx, "POST", fmt.Sprint(acmeApps, "/app", i), "", "web:80").Code })
	}
	all.Wait()

	answers := map[int]int{}
	for _, code := range codes {
		answers[code]++
	}
	testkit.Check(f.lax.db.Sync(ctx))
	apps := testkit.Value(f.lax.db.Tables.App.Count(ctx, adminv1fold.AppAll()))
	if apps != quota || answers[http.StatusCreated] != quota || answers[http.StatusForbidden] != callers-quota {
		t.Errorf("got %d apps and the statuses %v, want %d apps and 403 for the other callers", apps, codes, quota)
	}
}

// The create reads the clock between its count and its commit.
func TestACreateThatLosesTheLastPlace(t *testing.T) {
	ctx, f := newMixedFleet(t, 1)
	f.strict.now = sync.OnceValue(func() time.Time {
		f.lax.expect(ctx, t, http.StatusCreated, "POST", "blog", "", "web:80")
		return time.Unix(9, 0)
	})

	f.strict.expect(ctx, t, http.StatusForbidden, "POST", "shop", "", "web:80")
	f.strict.expect(ctx, t, http.StatusConflict, "POST", "blog", "", "web:80")
}

func TestARejectedAppCountsOnceTowardTheQuota(t *testing.T) {
	ctx, f := newMixedFleet(t, 3)
	f.lax.expect(ctx, t, http.StatusCreated, "POST", "never-good", "", "web")
	etag := f.strict.expect(ctx, t, http.StatusCreated, "POST", "once-good", "", "web:80")
	f.lax.expect(ctx, t, http.StatusOK, "PUT", "once-good", etag, "web")

	f.strict.expect(ctx, t, http.StatusCreated, "POST", "third", "", "web:80")
	f.strict.expect(ctx, t, http.StatusForbidden, "POST", "fourth", "", "web:80")
}
