package follower

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/runtime/kv"
)

// fleetLog is a small log with a hundred nodes.
type fleetLog struct {
	kv.Watcher
	trim.Log
	limited bool
}

func (l fleetLog) Trimmer() trim.Log { return l }
func (l fleetLog) Unlimited() bool   { return !l.limited }

func (fleetLog) Info(context.Context) (kv.LogInfo, error) { return kv.LogInfo{Consumers: 100}, nil }

func TestWhichGapsOfAFilteredWatchAreChecked(t *testing.T) {
	for _, c := range []struct {
		quiet                      time.Duration
		limited, interrupted, want bool
	}{
		{quiet: time.Minute},
		{quiet: time.Hour, want: true},
		{quiet: time.Minute, limited: true, want: true},
		{quiet: time.Minute, interrupted: true, want: true},
	} {
		f := &Follower{cfg: Config{Watcher: fleetLog{limited: c.limited}}}
		ow := &openWatch{reading: &reading{at: time.Now().Add(-c.quiet)}, gaps: gapDetector{next: 9}, behind: c.interrupted}
		f.late.on = true
		f.log.latest.Store(ow.reading)
		f.observeLateGap(ow, &gapDetector{filtered: true, next: 5}, nil)
		if got := ow.misses.late.First == 5; got != c.want {
			t.Errorf("%+v: checked is %v", c, got)
		}
	}
}

func TestStartAuditWhileNodesJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &Follower{ctx: t.Context(), cfg: Config{Watcher: fleetLog{}}}
		f.log.latest.Store(&reading{info: kv.LogInfo{Consumers: 10, Subjects: 1 << 42}}) // so many that the wait does not time out
		done := make(chan struct{})
		go func() {
			defer close(done)
			f.askStartAudit()
		}()
		if !endsWithin(done, time.Second) {
			t.Error("the audit waits for the watches of other nodes")
		}
		if f.audits.awaited.Load() {
			t.Error("an audit that is no longer due was requested")
		}
	})
}
