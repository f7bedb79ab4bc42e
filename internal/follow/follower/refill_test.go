package follower

import (
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

func TestAMirrorIsRefilledOnlyOnceItHasCaughtUp(t *testing.T) {
	for _, c := range []struct {
		name string
		info kv.LogInfo
		want bool
	}{
		{"a plain bucket", kv.LogInfo{}, true},
		{"a mirror that is copying", kv.LogInfo{Mirror: true, Connected: true, Lag: 100}, false},
		{"a mirror that is cut off, and can't know its lag", kv.LogInfo{Mirror: true}, false},
		{"a mirror that has caught up", kv.LogInfo{Mirror: true, Connected: true}, true},
	} {
		c.info.Created = time.Unix(1, 0)
		c.info.Messages = 10
		c.info.Last = 10

		if got := notRunning(kv.Cursor{}).isRefilled(c.info); got != c.want {
			t.Errorf("%s: refilled is %v, want %v", c.name, got, c.want)
		}
	}
}

func TestARefillIsOverWithAllRowsOrAfterAPauseWithMost(t *testing.T) {
	for name, c := range map[string]struct {
		found []uint64 // of 10 rows, at intervals of 5 s
		want  bool
	}{
		"all rows":                    {[]uint64{10}, true},
		"one write":                   {[]uint64{1, 1, 1, 1}, false},
		"too few rows":                {[]uint64{6, 6, 6, 6}, false},
		"most rows, just now":         {[]uint64{1, 1, 1, 7}, false},
		"most rows and a short pause": {[]uint64{7, 7}, false},
		"most rows and a pause":       {[]uint64{7, 7, 7}, true},
		"a slow refill":               {[]uint64{7, 7, 8, 8, 9, 9}, false},
		"keys that come and go":       {[]uint64{8, 7, 8}, true},
		"keys that have gone":         {[]uint64{8, 6, 6}, false},
	} {
		var p refillProgress
		for i, found := range c.found {
			p = p.after(refillCount{found: found, rows: 10}, time.Unix(int64(5*i), 0))
		}
		if p.isOver != c.want {
			t.Errorf("%s: the refill is over: %v, want %v", name, p.isOver, c.want)
		}
	}
}
