package fleet

import (
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestNoRemovedNodeIsBackAfterAServersCrash(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		w.node("missing", nodeConfig{}).kill(t)
		for range 4 { // the server brings back what was overwritten
			for _, e := range []entry{{Name: "left"}, {Name: "forgotten"}, {Name: "expired", ForgetAfter: time.Minute}} {
				testkit.Must(t, w.enter(e, false))
			}
		}
		testkit.Must(t, w.node("left", nodeConfig{}).Close())
		testkit.Must(t, w.Forget(w.ctx, "forgotten"))
		w.sweepAt(time.Hour, 1)
		for crash := range 2 {
			testkit.Must(t, w.srv.Crash())
			w.js = w.connect()
			w.create(natskv.BucketConfig{})
			if got := w.listed(); !slices.Equal(got, []string{"missing"}) {
				t.Fatalf("after crash %d the roster has %v", crash, got)
			}
			w.sweepAt(time.Second, 1)
			info, err := w.roster.Info(w.ctx)
			testkit.Must(t, err)
			if info.Messages != 1 {
				t.Fatalf("after crash %d a sweep has left %d messages for one node", crash, info.Messages)
			}
		}
	})
}
