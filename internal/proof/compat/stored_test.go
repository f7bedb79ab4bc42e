package compat

import (
	"errors"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/proof/compat/testdata/old"
	"github.com/typedfold/fold/internal/proof/compat/testdata/old/oldfold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/objects/dir"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

func TestStoresAndArtifacts(t *testing.T) {
	for _, backend := range []string{"pebble", "log"} {
		for _, from := range []string{"store", "artifact", "published"} {
			t.Run(backend+"/"+from, func(t *testing.T) {
				fx, ctx := unpack(t), testkit.Context(t)
				objects := testkit.Value(dir.Open(filepath.Join(fx.dir, "published"), dir.Options{}))
				defer objects.Close()
				published := testkit.Value(transport.New(transport.Options{Store: objects, Key: backend}))
				equal(t, found(published.Pointer(ctx)).Manifest.Cursor.Revision(), 77)

				path := filepath.Join(fx.dir, "imported")
				o := artifact.Options{Kinds: []store.Kind{pebblestore.Kind(), logstore.Kind()}, Bucket: "edge"}
				switch from {
				case "store":
					path = filepath.Join(fx.dir, backend, "store")
				case "artifact":
					testkit.Value(artifact.Import(ctx, filepath.Join(fx.dir, backend, "artifact"), path, o))
				case "published":
					testkit.Value(published.Bootstrap(ctx, path, fx.bucket.Info, o))
				}
				checkStored(t, fx, openStore(t, backend, path))
				n := auditAndWrite(t, fx, openStore(t, backend, path))

				next := filepath.Join(fx.dir, "next")
				testkit.Value(published.Publish(ctx, next, testkit.Value(n.Export(ctx, next)), fx.bucket.Info))
				equal(t, found(published.Pointer(ctx)).Manifest.Cursor.Revision(), 78)
			})
		}
	}
}

// checkStored checks the contents of s and closes it. The bucket no longer has the values of the routes "missed" and
// "stale", so a fold that discarded the store and hydrated again would fail.
func checkStored(t *testing.T, fx fixture, s runtime.Store) {
	ctx := testkit.Context(t)
	equal(t, s.Cursor().Revision(), 77)
	n := start(t, fx.bucket, s, runtime.Options{Repair: runtime.RepairOptions{AuditEvery: -1}, Events: runtime.Events{
		Rebuild:       func(p runtime.RebuildProgress) { t.Errorf("rebuild: %+v", p) },
		RepairStarted: func(reason error) { t.Errorf("repair: %v", reason) },
	}})
	equal(t, n.Status().Updates, 0)
	equal(t, n.Status().Owed, "markers")
	equal(t, join(n.routes.List(ctx, oldfold.RouteAll()), route), "acme/a.com=n1@65, acme/missed=n1@67, acme/stale=n2@68, beta/é=n2@77")
	equal(t, join(n.routes.ListByNode(ctx, "n1"), route), "acme/a.com=n1@65, acme/missed=n1@67")
	equal(t, testkit.Value(n.routes.Count(ctx, oldfold.RouteAll())), 4)
	if stale := found(n.routes.GetRow(ctx, oldfold.RouteKey{Tenant: "acme", Domain: "stale"})).Stale; stale == nil || stale.Revision != 75 {
		t.Errorf("Stale = %v, want a rejection at revision 75", stale)
	}
	checkCommon(t, n)
	testkit.Must(t, n.Close())
}

// checkCommon checks what is the same in the bucket and in the stored folds.
func checkCommon(t *testing.T, n node) {
	ctx := testkit.Context(t)
	equalProto(t, found(n.routes.GetByCert(ctx, []byte{0xCA})).Value, &old.Route{Tenant: "acme", Domain: "a.com", Node: "n1", Cert: []byte{0xCA}})
	equal(t, join(n.routes.Rejected(ctx), func(r *runtime.Rejection) string {
		equal(t, r.Code, runtime.ValueDecode)
		return fmt.Sprintf("%s@%d", r.Key, r.Revision)
	}), "route.acme.bad@76, route.acme.stale@75")
	equal(t, n.Status().RejectedKeys, 2)
	checkOtherTables(t, n)
	testkit.Must(t, testkit.Value(n.VerifyIndexes(ctx)).Err())
}

// auditAndWrite lets the pending audit remove the route "missed", and replaces a rejected value.
func auditAndWrite(t *testing.T, fx fixture, s runtime.Store) node {
	ctx, audited := testkit.Context(t), make(chan struct{}, 1)
	n := start(t, fx.bucket, s, runtime.Options{Repair: runtime.RepairOptions{AuditEvery: time.Millisecond}, Events: runtime.Events{
		AuditDone: func(*runtime.RepairReport) {
			select {
			case audited <- struct{}{}:
			default:
			}
		},
	}})
	select {
	case <-audited:
	case <-ctx.Done():
		t.Fatalf("no audit: %+v", n.Status())
	}
	w := oldfold.NewRouteWriter(fx.bucket, runtime.WithFencingToken("gen-1"))
	testkit.Must(t, n.WaitApplied(ctx, testkit.Value(w.Put(ctx, &old.Route{Tenant: "acme", Domain: "stale", Node: "n1"}))))
	equal(t, join(n.routes.ListByNode(ctx, "n1"), route), "acme/a.com=n1@65, acme/stale=n1@78")
	equal(t, join(n.routes.ListByNode(ctx, "n2"), route), "beta/é=n2@77")
	equal(t, testkit.Value(n.routes.Count(ctx, oldfold.RouteAll())), 3)
	testkit.Eventually(t, "no audit is pending", func() bool { return n.Status().Owed == "" }) // a routine one may have come due
	equal(t, n.Status().RejectedKeys, 1)
	testkit.Must(t, testkit.Value(n.VerifyIndexes(ctx)).Err())
	equal(t, digest(t, n), digest(t, start(t, fx.bucket, emptyStore(t), runtime.Options{})))
	return n
}

func digest(t *testing.T, n node) runtime.Digest {
	s := testkit.Value(n.Snapshot())
	defer s.Close()
	return testkit.Value(s.Digest(testkit.Context(t)))
}

func TestFencedBucket(t *testing.T) {
	fx, ctx := unpack(t), testkit.Context(t)
	equal(t, fmt.Sprint(fx.bucket.Differences()), "[]")
	equal(t, testkit.Value(fx.bucket.FenceRecord(ctx)).Token, "gen-1")
	n := start(t, fx.bucket, emptyStore(t), runtime.Options{})
	equal(t, join(n.routes.List(ctx, oldfold.RouteAll()), route), "acme/a.com=n1@65, beta/é=n2@77")
	equal(t, fmt.Sprint(n.Status().Unmatched), "map[other:1]")
	checkCommon(t, n)

	onlyWriter := func(installed string) {
		for _, token := range []string{"", "gen-1", "gen-2"} {
			w := oldfold.NewRouteWriter(fx.bucket, runtime.WithFencingToken(token))
			rev, err := w.Create(ctx, &old.Route{Tenant: installed, Domain: token, Node: "n3"})
			if token == installed {
				testkit.Must(t, err)
				testkit.Must(t, n.WaitApplied(ctx, rev))
			} else if fenced, ok := errors.AsType[*runtime.FencedError](err); !ok || fenced.Installed != installed {
				t.Errorf("write with token %q under %q: %v", token, installed, err)
			}
		}
	}
	onlyWriter("gen-1")
	testkit.Value(runtime.Fence(ctx, fx.bucket, "gen-2"))
	onlyWriter("gen-2")
	equal(t, testkit.Value(n.routes.CountByNode(ctx, "n3")), 2)
}
