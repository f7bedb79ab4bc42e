package follower

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/typedfold/fold/runtime/repair"
)

func TestOnlyAnAuditWithFindingsLogsItsDecisions(t *testing.T) {
	for i, r := range []repair.Report{{}, {Deleted: 1}, {Put: 1}, {Unconfirmed: 1}} {
		r.Plan, r.Rows, r.Decisions = "relist", 7, []repair.Decision{{Kernel: "SomeCheck"}}
		var log strings.Builder
		f := new(Follower)
		f.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		f.logReport(&f.draft.Audit, &r, func(*repair.Report) {}, "audit", nil)
		line, hasFindings := log.String(), i > 0
		if strings.Contains(line, "SomeCheck") != hasFindings || !strings.Contains(line, "rows=7") {
			t.Errorf("%+v logs %s", r, line)
		}
		if len(f.draft.Audit.Decisions) != 1 {
			t.Errorf("the status has %+v", f.draft.Audit)
		}
	}
}
