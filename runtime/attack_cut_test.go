package fold_test

import (
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// TestMarkerGoneWhileAScopeWasCutOff: the connection is back before the watch gives up, so only the cut itself shows that a
// delete in scope may have been missed.
func TestMarkerGoneWhileAScopeWasCutOff(t *testing.T) {
	l := newLive(t, backends[0], natskv.BucketConfig{})
	link := natstest.NewRelay(t, l.srv.Addr())
	far := openBucket(t, connect(t, link.URL(), natskv.ConnectOptions{}), l.cfg)
	for _, domain := range []string{"long-lived", "zombie", "last"} {
		l.put(t, domain, "1")
	}
	scope, err := fold.Prefixes("route.t.")
	if err != nil {
		t.Fatal(err)
	}
	b := fold.NewBuilder(far, l.store(t, "node"), fold.Options{Scope: scope, Repair: fold.RepairOptions{AuditEvery: -1}, Logger: quiet})
	routes, err := ft.RegisterRoute(b)
	if err != nil {
		t.Fatal(err)
	}
	f, err := b.Start(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	tb := &tables{f: f, routes: routes}
	tb.hydrated(t)
	link.Set(natstest.Refusing)
	l.del(t, "zombie")
	l.purgeMarkers(t)
	rev := l.put(t, "c", "1")
	link.Set(natstest.Carrying)
	applied(t, tb, fold.Seq(rev))
	wantRoute(t, tb, "t", "zombie", "1")
	if st := f.Status(); st.Owed != "markers" {
		t.Errorf("pending audit %q", st.Owed)
	}
}
