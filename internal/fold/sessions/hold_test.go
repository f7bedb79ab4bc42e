package sessions

import (
	"context"
	"errors"
	"testing"
	"time"
)

func TestARegistrationEndsBeforeALateTimerFires(t *testing.T) {
	h := &hold{ttl: time.Hour}
	h.end(ErrNotHeld)
	defer h.close()
	h.extend(receipt{sent: time.Now()})
	ctx, cancel := h.child()
	defer cancel(nil)
	if err := ctx.Err(); err != nil {
		t.Fatalf("after a heartbeat: %v", err)
	}

	h.last.sent = h.last.sent.Add(-h.ttl) // as after a pause of the process
	if ctx.Err() == nil || !errors.Is(context.Cause(ctx), ErrNotHeld) {
		t.Errorf("a TTL later, the cause is %v", context.Cause(ctx))
	}
}
