package main

import (
	"testing"

	fold "github.com/typedfold/fold/runtime"
)

func TestPutBackFailsWhileARejectedValueStays(t *testing.T) {
	t.Parallel()
	w := abc(t)
	f, path := w.serve(t, storeLog, t.TempDir(), fold.Options{})
	w.raw(t, "route.t.a", "\xff")
	must(t, f.WaitApplied(bounded(t), w.raw(t, "route.t.new", "\xff")))
	must(t, f.Close())
	putBack := func(code int, args ...string) string {
		t.Helper()
		return w.expect(t, code, append([]string{"put-back", path, "--rejected", "--yes"}, args...)...)
	}
	holdsAll(t, putBack(1, "--dry-run"), "Would write 1 of", "1 rejected value", "route.t.new")
	holdsAll(t, putBack(1), "Wrote 1 of", "route.t.new")
	holdsAll(t, putBack(1, "--json"), `"written": 0`, `"still_rejected": 1`, `"incomplete"`)
	putBack(0, "route.t.a")
	w.remove(t, "route.t.new")
	putBack(0)
}
