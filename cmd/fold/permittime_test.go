package main

import (
	"log/slog"
	"testing"

	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/node/permit"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/repair"
)

// A node dates its safety copy by that time, so that a purge between the command and its start removes the copy.
func TestALateNodesPermitHasTheTimeOfTheCommand(t *testing.T) {
	for name, flags := range map[string][]string{"one store": {"-y"}, "the fleet": {"-y", "--fleet"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := abc(t)
			dir := t.TempDir()
			testkit.Must(t, w.node(t, dir).Close())
			w.replace(t)
			w.put(t, "a", "b", "c")
			serverTime := func() int64 { return testkit.Value(w.bucket.Info(testkit.Context(t))).ServerTime.UnixNano() }

			before := serverTime()
			w.expect(t, 0, append([]string{"adopt-log", dir}, flags...)...)
			after := serverTime()

			if name == "the fleet" {
				s := testkit.Value(kinds[storePebble](dir))
				f := w.serveStore(t, s, runtime.Options{KeepRetrying: true})
				dir = t.TempDir() // the fold would remove a permit in its store
				discard := slog.New(slog.DiscardHandler)
				permit.Obey(base.Config{JS: w.js, Bucket: "test", Log: w.bucket, Dir: dir, Logger: discard}, f, s)
			}

			var permit repair.Permit
			testkit.Eventually(t, "the node has a permit", func() bool {
				permit = testkit.Value(repair.ReadPermit(dir))
				return permit.ToLog != 0
			})
			if permit.ServerTime < before || permit.ServerTime > after {
				t.Errorf("the permit has the time %d, want one from %d to %d", permit.ServerTime, before, after)
			}
		})
	}
}
