package main

import (
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestAdoptLogWarnsIfMostRowsWouldGo(t *testing.T) {
	t.Parallel()
	const warning = "fold: warning: this removes more than half of the node's rows"
	w, dir := abc(t), t.TempDir()
	w.put(t, "d")
	testkit.Must(t, w.node(t, dir).Close())
	w.replace(t)
	w.put(t, "a")

	forms := [][]string{{"adopt-log", dir}, {"adopt-log", dir, "--fleet"}}
	for _, form := range forms {
		holdsAll(t, w.expect(t, 0, append(form, "--dry-run")...), warning, "lacks 3 of 4\n")
		holdsAll(t, w.expect(t, 2, form...), warning, "lacks 3 of 4\n") // it stops at the question
		holdsAll(t, w.expect(t, 0, append(form, "--yes")...), warning, "going on because of --yes", "will switch")
	}

	w.put(t, "b")
	for _, form := range forms {
		holdsNone(t, w.expect(t, 0, append(form, "--yes")...), warning)
	}
}
