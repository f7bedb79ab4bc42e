package repair

import (
	"errors"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/protocol"
)

func TestAnOldLeadersAnswerStopsNothing(t *testing.T) {
	g := newRig(t, "logstore", kvtest.Options{})
	gap(t, g, 30, 3)
	g.log.info = func(_ int, i kv.LogInfo) (kv.LogInfo, error) { i.Last = 20; return i, nil }
	_, auditErr := g.audit(t, g.auditRequest(t))
	_, repairErr := g.repairer(g.store).Repair(testkit.Context(t), Request{Cause: protocol.CauseExpired, Cursor: g.store.Cursor()}, &g.report)
	for _, err := range []error{auditErr, repairErr} {
		if !errors.Is(err, errStaleAnswer) || isLogChanged(err) || errors.Is(err, ErrRefused) {
			t.Errorf("got %v, want an error that is retried", err)
		}
	}
}

func TestAuditNamesAnEmptyValueWithoutARow(t *testing.T) {
	g := newRig(t, "logstore", kvtest.Options{})
	apply(t, g.store, kv.CursorAt(g.sim.Set("deleted", "")))
	_, err := g.audit(t, g.auditRequest(t))
	if empty, ok := errors.AsType[*EmptyValueError](err); !ok || empty.Key != "deleted" || isLogChanged(err) {
		t.Errorf("got %v", err)
	}
}
