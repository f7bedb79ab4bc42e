package fold_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestAWaitNamesALostConnection(t *testing.T) {
	t.Parallel()
	const brief = 50 * time.Millisecond
	s := natstest.New(t)
	db := nodetest.Open(t, s, t.TempDir(), nodetest.Create)
	testkit.Must(t, db.Sync(testkit.Context(t)))
	never := kv.Revision(1000)
	err := db.WaitApplied(testkit.Within(t, brief), never)
	if err == nil || strings.Contains(err.Error(), "not connected") {
		t.Errorf("with a connection, WaitApplied returns %v, want only a timeout", err)
	}

	s.Stop()
	testkit.Eventually(t, "a write names the outage", func() bool {
		_, err := db.Tables.Site.Put(testkit.Within(t, brief), nodetest.Shop)
		return errors.Is(err, natskv.ErrNotConnected)
	})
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
