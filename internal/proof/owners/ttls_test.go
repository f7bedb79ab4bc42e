package owners

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func TestTTLsRaiseNoAlarmInATableOfSessions(t *testing.T) {
	for name, c := range map[string]struct {
		bucket string
		maxAge time.Duration
		alarms bool
	}{
		"sessions":     {bucket: "tunnels"},
		"a max age":    {bucket: "tunnels", maxAge: 24 * time.Hour, alarms: true},
		"lasting rows": {bucket: "control"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLog(c.bucket)
				l.SetLimits(kvtest.Limits{AllowTTL: true, MaxAge: c.maxAge})
				l.Set("tunnel.a", "")
				l.Remove("tunnel.a")
				n := startNode(t, l, runtime.Options{Repair: runtime.RepairOptions{Mode: runtime.RepairContinue}})

				for _, pause := range []time.Duration{time.Second, 2 * time.Hour} {
					time.Sleep(pause)
					alarms := false
					for _, state := range n.Status().Conditions(time.Now()) {
						alarms = alarms || state.Name == "audit_pending" && len(state.Findings) > 0
					}
					if alarms != c.alarms {
						t.Errorf("after %v: got alarm %t, want %t", pause, alarms, c.alarms)
					}
				}
			})
		})
	}
}
