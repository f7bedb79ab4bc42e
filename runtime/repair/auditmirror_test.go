package repair

import (
	"errors"
	"testing"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// A mirror that copies revisions again lacks the keys that were overwritten meanwhile, until it has caught up.
func TestAuditWaitsForAMirror(t *testing.T) {
	eachStore(t, func(t *testing.T, backend string) {
		for _, c := range []struct {
			connected bool
			lag       uint64
			why       kv.AuditReason
			want      error
		}{
			{true, 5, kv.AuditMarkers, errMirrorLags},
			{false, 0, kv.AuditIdentity, errMirrorLags},
			{false, 0, kv.AuditMarkers, nil},
			{true, 0, kv.AuditIdentity, nil},
		} {
			g := newRig(t, backend, kvtest.Options{})
			gap(t, g, 30, 3)
			g.log.info = func(_ int, i kv.LogInfo) (kv.LogInfo, error) {
				i.Mirror, i.Connected, i.Lag = true, c.connected, c.lag
				return i, nil
			}
			q := g.auditRequest(t)
			q.Owed.Why = c.why
			if _, err := g.audit(t, q); !errors.Is(err, c.want) || (g.report.Deleted == 0) != (c.want != nil) {
				t.Errorf("%+v: the audit returns %v, and has deleted %d rows", c, err, g.report.Deleted)
			}
		}
	})
}
