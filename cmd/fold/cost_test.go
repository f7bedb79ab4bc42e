package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestASelectionDoesNotReadTheOtherRows(t *testing.T) {
	t.Parallel()
	for _, others := range []int{300, 3000} {
		w, ctx := newWorld(t, natskv.BucketConfig{}, natstest.Options{}), testkit.Context(t)
		env := map[string]string{
			"NATS_URL": w.srv.URL(), "FOLD_SCHEMA": "../../internal/testkit/foldtest/proto/foldtest/v1",
		}
		rows := []*foldtestv1.Route{{Tenant: "t", Domain: "foo", NodeId: "first"}}
		for i := range others {
			rows = append(rows, &foldtestv1.Route{Tenant: "other", Domain: fmt.Sprint("d", i)})
		}
		loaded := testkit.Value(testkit.Value(ft.NewRouteWriter(w.bucket).Plan(ctx, rows)).Apply(ctx))
		f, _, path := w.journaling(t, storeLog, t.TempDir())
		w.remove(t, "route.t.foo")
		w.put(t, "bar")
		w.awaitAll(t, f)

		sent := func() int64 { return testkit.Value(natstest.Raw(w.srv).Varz(nil)).OutMsgs }
		for _, c := range []struct{ command, want string }{
			{"get Route domain=bar", "bar"},
			{fmt.Sprint("revert DIR Route domain=foo --dry-run --to ", loaded), "Would write 1 row"},
			{fmt.Sprint("revert DIR Route tenant=t domain=bar --dry-run --to ", loaded), "Would write 1 row"},
			{"put-back DIR route.t. --yes", "1 has a value in the bucket"},
			{"restore-bucket DIR route.t. --yes", "1 needs no write"},
		} {
			before := sent()
			r := run(t, env, strings.Fields(strings.Replace(c.command, "DIR", path, 1))...)
			if r.code != cli.ExitOK || !strings.Contains(r.out, c.want) {
				t.Errorf("fold %s: code %d, want 0 and %q:\n%s%s", c.command, r.code, c.want, r.out, r.err)
			}
			if got := sent() - before; got > 100 {
				t.Errorf("fold %s beside %d other rows: got %d messages, want at most 100", c.command, others, got)
			}
		}
	}
}

func TestAWriteOfOneRowMakesFewRequests(t *testing.T) {
	f := newLossFleet(t, natskv.BucketConfig{}, natstest.Options{})
	f.add("a", "")
	for _, c := range []struct {
		args  []string
		limit int
	}{
		{[]string{"put", "Route", `{"tenant":"t","domain":"a"}`, "--wait"}, 24},
		{[]string{"edit", "Route", "tenant=t", "domain=a", "--set", "node_id=n"}, 5},
		{[]string{"apply", "--yes", "-f", routeFile(t)}, 9},
	} {
		relay := natstest.NewRelay(t, f.srv.Addr())
		meter := &natstest.Meter{Counts: func(string) bool { return true }}
		relay.Meter(meter)
		env := map[string]string{
			"NATS_URL": relay.URL(), "FOLD_SCHEMA": "../../internal/testkit/foldtest/proto/foldtest/v1",
		}
		r := run(t, env, c.args...)
		requests := meter.Take().Requests
		if r.code != cli.ExitOK || relay.Accepted() != 1 || len(requests) > c.limit {
			t.Errorf("fold %s: code %d, %d connections and %d requests, want 0, 1 and at most %d:\n%s%q",
				c.args[0], r.code, relay.Accepted(), len(requests), c.limit, r.err, requests)
		}
	}
}

func routeFile(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "route.yaml")
	testkit.Must(t, os.WriteFile(path, []byte("Route:\n- {tenant: t, domain: b}\n"), 0o600))
	return path
}
