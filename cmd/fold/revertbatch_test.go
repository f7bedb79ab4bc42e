package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// batchWorld is a bucket with the routes a, b and c, and a node with a journal.
type batchWorld struct {
	*world
	t      *testing.T
	node   *runtime.Fold
	routes ft.RouteTable
	path   string
}

func newBatchWorld(t *testing.T) *batchWorld {
	w := &batchWorld{world: abc(t), t: t}
	w.node, w.routes, w.path = w.journaling(t, storeLog, t.TempDir())
	return w
}

// commit points routes at a node in one batch, and returns its revision as text.
func (w *batchWorld) commit(token, node string, domains ...string) string {
	b, writer := runtime.NewBatch(w.bucket), ft.NewRouteWriter(w.bucket, runtime.WithFencingToken(token))
	for _, domain := range domains {
		writer.PutIn(b, &foldtestv1.Route{Tenant: "t", Domain: domain, NodeId: node})
	}
	testkit.Must(w.t, b.Commit(testkit.Context(w.t)))
	w.awaitAll(w.t, w.node)
	return fmt.Sprint(b.Revision().Seq())
}

func (w *batchWorld) wantRoutes(want string) {
	w.t.Helper()
	w.awaitAll(w.t, w.node)
	var got []string
	for row, err := range w.routes.List(testkit.Context(w.t), ft.RouteAll()) {
		testkit.Must(w.t, err)
		got = append(got, row.Key.Domain+"="+row.Value.NodeId)
	}
	if strings.Join(got, " ") != want {
		w.t.Fatalf("the routes are %v, want %s", got, want)
	}
}

// follow runs the command after "run " in a text.
func (w *batchWorld) follow(text string) {
	w.t.Helper()
	_, hint, _ := strings.Cut(text, ", run ")
	w.expect(w.t, 0, append(hinted(w.t, hint), "-y")...)
}

func TestRevertOfABatchUnderAFence(t *testing.T) {
	t.Parallel()
	w := newBatchWorld(t)
	testkit.Value(runtime.Fence(testkit.Context(t), w.bucket, "owner"))
	bad := w.commit("owner", "bad", "a", "b", "d")
	w.commit("owner", "good", "c")
	log := w.expect(t, 0, "log", w.path)
	if strings.Count(log, "\t\tbatch "+bad+"\n") != 3 || strings.Count(log, "batch") != 3 {
		t.Errorf("want three changes in batch %s, and no other batch:\n%s", bad, log)
	}
	holdsAll(t, w.expect(t, 0, "log", w.path, "--json"), `"batch":"`+bad+`"`)

	mistakes := []string{"--batch=0", "--batch=x", "--batch=5 --batch=6", "--batch=5 --to=3", "--to=3 --later-until=5"}
	for _, flags := range mistakes {
		w.expect(t, 2, append([]string{"revert", w.path, "-y"}, strings.Fields(flags)...)...)
	}
	holdsAll(t, w.expect(t, 1, "revert", w.path, "--batch=999", "-y"), "it has the changes after revision 3")
	holdsAll(t, w.expect(t, 1, "revert", w.path, "route.t.a", "--batch", bad, "--dry-run", "--json"),
		`"held"`, `"revision": "`+bad+`"`, "is not selected")

	holdsAll(t, w.expect(t, 0, "revert", w.path, "--batch", bad, "-y", "--fencing-token=owner"), "Wrote 3 rows")
	w.wantRoutes("a=n b=n c=good")

	// The revert's own batch has the fence's check besides its rows.
	undone := fmt.Sprint(w.node.Cursor().Revision())
	w.expect(t, 0, "revert", w.path, "--batch", undone, "-y", "--fencing-token=owner")
	w.wantRoutes("a=bad b=bad c=good d=bad")
}

func TestHintsOfARevertSpareOtherRows(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		later []string
		want  string
	}{
		"--later-until": {[]string{"b"}, "a=n b=n c=n new=n"},
		"--partial":     {[]string{"b", "c"}, "a=n b=later c=later new=n"},
	} {
		w := newBatchWorld(t)
		bad := w.commit("", "bad", "a", "b")
		w.commit("", "later", c.later...)
		w.commit("", "n", "new")
		out := w.expect(t, 1, "revert", w.path, "--to=3", "--until", bad, "-y")
		holdsAll(t, out, "Wrote 0 rows", "batch "+bad+" is left", name)
		w.follow(out)
		w.wantRoutes(c.want)
	}
}

func TestRevertOfABatchOnAMirror(t *testing.T) {
	t.Parallel()
	w, ctx := &batchWorld{world: abc(t), t: t}, testkit.Context(t)
	source := &jetstream.StreamSource{Name: w.bucket.Name()}
	testkit.Value(w.js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "copy", Mirror: source}))
	site := &world{bucket: testkit.Value(natskv.Open(ctx, w.js, "copy", natskv.BucketConfig{}))}
	w.node, w.routes, w.path = site.journaling(t, storeLog, t.TempDir())
	w.wantRoutes("a=n b=n c=n")

	bad := w.commit("", "bad", "a", "d")
	holdsAll(t, w.expect(t, 1, "revert", w.path, "route.t.a", "--to=3", "-y"), "--batch "+bad)
	w.expect(t, 0, "revert", w.path, "--batch", bad, "-y")
	w.wantRoutes("a=n b=n c=n")
}
