package rounds

import (
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

func TestOverwritesPutNoYoungArtifactAtRisk(t *testing.T) {
	written := time.Unix(1000, 0)
	s := &Scheduler{has: true, o: SchedulerOptions{Least: time.Minute, Most: time.Hour}}
	s.newest.Manifest.Cursor = kv.Cursor{Version: kv.Revision(7), WrittenAt: uint64(written.UnixMilli())}
	s.newest.Manifest.Log.AgeLimit = time.Hour.Nanoseconds()
	s.info = kv.LogInfo{First: 20, Last: 20}
	s.info.Retention = kv.Retention{EvictsCurrentValues: true, MaxAge: time.Hour, AgeLimit: time.Hour}

	for _, c := range []struct {
		age, lasts time.Duration
		risk       bool
	}{
		{17 * time.Minute, 30 * time.Minute, false},
		{23 * time.Minute, 30 * time.Minute, true},
		{31 * time.Minute, 31 * time.Minute, true},
	} {
		s.info.ServerTime = written.Add(c.age)
		out := s.outlook()
		if lasts, risk := out.ImpossibleAt.Sub(written), s.atRisk(out); lasts != c.lasts || risk != c.risk {
			t.Errorf("at the age of %v: lasts %v, at risk %t; want %v, %t", c.age, lasts, risk, c.lasts, c.risk)
		}
	}
}
