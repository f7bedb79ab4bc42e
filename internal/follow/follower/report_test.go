package follower

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/typedfold/fold/runtime/repair"
)

func TestAnAuditLogsItsDecisionsOnlyAtTheDebugLevel(t *testing.T) {
	for count, r := range map[string]repair.Report{
		"rows=7":             {},
		"deleted_rows=1":     {Deleted: 1},
		"written_rows=1":     {Put: 1},
		"unconfirmed_rows=1": {Unconfirmed: 1},
	} {
		r.Plan = "relist"
		r.Rows = 7
		r.Decisions = []repair.Decision{{Kernel: "SomeCheck"}}

		for level, want := range map[slog.Level]string{slog.LevelInfo: count, slog.LevelDebug: "SomeCheck"} {
			var log strings.Builder
			f := new(Follower)
			f.cfg.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: level}))
			f.logReport(&f.draft.Audit, &r, func(*repair.Report) {}, "audit", nil)

			got := log.String()
			if !strings.Contains(got, want) {
				t.Errorf("at level %v: got %q, want %q in it", level, got, want)
			}
			if level == slog.LevelInfo && strings.Contains(got, "SomeCheck") {
				t.Errorf("at level %v: got %q, want no decision in it", level, got)
			}
			if len(f.draft.Audit.Decisions) != 1 {
				t.Errorf("the status has %+v, want one decision", f.draft.Audit)
			}
		}
	}
}
