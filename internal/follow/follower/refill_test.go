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
