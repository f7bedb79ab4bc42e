package fleet

import (
	"testing"
	"time"
)

// A node that was killed leaves its last heartbeat behind, and a wait goes on until it is back or removed.
func TestAWaitGivesUpOnlyOnANodeThatOutlivesAQuestion(t *testing.T) {
	w := &waiter{report: new(Report)}
	for round, c := range []struct {
		heartbeat int64
		want      bool
	}{{1, false}, {1, false}, {1, false}, {2, false}, {2, true}} {
		w.report.Unreachable = []Node{{instance: "a", Heartbeat: time.Unix(c.heartbeat, 0)}}
		if got := w.outlivesQuestions(); got != c.want {
			t.Errorf("round %d, with the heartbeat of second %d: got %v, want %v", round, c.heartbeat, got, c.want)
		}
	}
}
