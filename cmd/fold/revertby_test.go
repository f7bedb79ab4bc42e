package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime"
)

// putAs writes a route with an author's label.
func (w *world) putAs(t *testing.T, author, domain, node string) {
	env := map[string]string{"NATS_URL": w.srv.URL(), "FOLD_SCHEMA": schemaFile(t, &foldtestv1.Route{})}
	row := fmt.Sprintf("{tenant: t, domain: %s, node_id: %s}", domain, node)
	succeeds(t, env, "put", "Route", row, "--author", author)
}

func TestRevertByOneWriter(t *testing.T) {
	t.Parallel()
	w, ctx := abc(t), testkit.Context(t)
	f, table, path := w.journaling(t, storeLog, t.TempDir())
	for _, write := range []string{
		"job-1 a bad", "job-2 a worse", // revisions 4 and 5
		"ann b good", "job-1 b bad",
		"job-1 c bad", "ann c mended",
		"job-1 d bad",
		"ann e good",
		"job-1 f bad", "ann f good", "job-1 f bad",
	} {
		words := strings.Fields(write)
		w.putAs(t, words[0], words[1], words[2])
		w.awaitAll(t, f)
	}
	if got := w.expect(t, 0, "log", path, "--since=3", "--by=ann"); strings.Count(got, "route.t.") != 4 {
		t.Errorf("log --by prints this, want the 4 changes of ann:\n%s", got)
	}

	holdsAll(t, w.expect(t, 0, "revert", path, "--to=3", "--author=job", "--dry-run"),
		`"job-1" (5 rows), "ann" (4 rows), "job-2" (1 row)`, "warning: --author only labels", "--by")
	for _, args := range [][]string{{}, {"--author=undo"}, {"--author=job-2", "--by=job"}} {
		got := w.expect(t, 0, append([]string{"revert", path, "--to=3", "--dry-run"}, args...)...)
		if strings.Contains(got, "warning") {
			t.Errorf("with %v, got a warning and want none:\n%s", args, got)
		}
	}
	w.expect(t, 2, "revert", path, "--to=3", "-y", "--by=")
	w.expect(t, 2, "revert", path, "--to=3", "-y", "--by=job", "--purged")
	holdsAll(t, w.expect(t, 1, "revert", path, "--to=3", "-y", "--by=nobody"), `author contains "nobody"`)

	for until, want := range map[runtime.Seq]string{0: "3 1 1", 4: "0 0 1", 7: "2 0 0"} {
		o := runtime.RevertOptions{ToRevision: 3, Until: until, By: "job", DryRun: true}
		r, err := table.Revert(ctx, ft.RouteAll(), o)
		if got := fmt.Sprint(len(r.Restored), len(r.Deleted), len(r.Later)); err != nil || got != want {
			t.Errorf("until %d: restored, deleted and later are %s (%v), want %s", until, got, err, want)
		}
	}

	holdsAll(t, w.expect(t, 0, "revert", path, "--to=3", "-y", "--by=job"), "Wrote 4 rows", "later: route.t.c\n")
	w.awaitAll(t, f)
	nodes := map[string]string{"a": "n", "b": "good", "c": "mended", "d": "", "e": "good", "f": "good"}
	for domain, want := range nodes {
		row, _, err := table.Get(ctx, ft.RouteKey{Tenant: "t", Domain: domain})
		if err != nil || row.GetNodeId() != want {
			t.Errorf("route %s is %v (%v), want %q", domain, row, err, want)
		}
	}
	holdsAll(t, w.expect(t, 0, "revert", path, "--to=3", "-y", "--by=job"), "Wrote 0 rows")
}

func TestRevertByOneWriterNamesSkippedWrites(t *testing.T) {
	t.Parallel()
	w, dir := abc(t), t.TempDir()
	f, _, path := w.journaling(t, storeLog, dir)
	testkit.Must(t, f.Close())
	w.putAs(t, "ann", "a", "skipped")
	w.putAs(t, "job", "a", "bad")
	f, _, _ = w.journaling(t, storeLog, dir)
	w.awaitAll(t, f)
	holdsAll(t, w.expect(t, 0, "revert", path, "--to=3", "--by=job", "--dry-run"), "may lose another writer's change")
}

func TestByPrefersAnExactAuthor(t *testing.T) {
	t.Parallel()
	w := abc(t)
	f, _, path := w.journaling(t, storeLog, t.TempDir())
	w.putAs(t, "edge-1", "d", "bad") // revision 4
	w.putAs(t, "edge-12", "e", "good")
	w.awaitAll(t, f)

	for by, want := range map[string]int{"edge-1": 1, "edge-12": 1, "edge-": 2} {
		if got := w.expect(t, 0, "log", path, "--by", by); strings.Count(got, "route.t.") != want {
			t.Errorf("log --by %s prints this, want %d changes:\n%s", by, want, got)
		}
	}
	// The author counts even if the selection has none of its changes.
	holdsAll(t, w.expect(t, 1, "revert", path, "--to=4", "-y", "--by=edge-1"), `author is "edge-1"`)
	holdsAll(t, w.expect(t, 0, "revert", path, "--to=3", "-y", "--by=edge-1"), "Wrote 1 row")
	holdsAll(t, w.expect(t, 0, "revert", path, "--to=3", "-y", "--by=edge-12"), "Wrote 1 row")
}
