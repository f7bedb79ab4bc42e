package fold_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestAWaitNamesALostConnection(t *testing.T) {
	t.Parallel()
	const brief = 50 * time.Millisecond
	s := natstest.New(t)
	nc := nodetest.Connect(t, s)
	db, err := fold.Open(testkit.Context(t), nc, t.TempDir(), naturalv1fold.Test, nodetest.Log(t), nodetest.Create)
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, db.Close()) })
	testkit.Must(t, db.Sync(testkit.Context(t)))
	never := kv.Revision(1000)
	err = db.WaitApplied(testkit.Within(t, brief), never)
	if err == nil || strings.Contains(err.Error(), "not connected") {
		t.Errorf("with a connection, WaitApplied returns %v, want only a timeout", err)
	}

	s.Stop()
	testkit.Eventually(t, "the client has failed to reconnect", func() bool { return natsdial.Failure(nc) != nil })
	for name, err := range map[string]error{
		"Sync":        db.Sync(testkit.Within(t, brief)),
		"WaitApplied": db.WaitApplied(testkit.Within(t, brief), never),
	} {
		matchesOnlyTimeout := errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, natskv.ErrNotConnected)
		if !matchesOnlyTimeout || !strings.Contains(err.Error(), "not connected") {
			t.Errorf("%s returns %v, want a timeout that names the lost connection", name, err)
		}
	}
}
