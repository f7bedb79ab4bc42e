package follower

import (
	"testing"

	"github.com/typedfold/fold/internal/kv/trim"
)

func TestIsFull(t *testing.T) {
	for name, c := range map[string]struct {
		used     float64
		messages uint64
		want     bool
	}{
		"no limit":                     {0, 1000, false},
		"a registry before a cleaning": {0.91, 1000, false},
		"a registry of 4 GB":           {0.984, 20e6, false},
		"a full bucket of 4 GB":        {0.999, 20e6, true},
		"small values":                 {0.96, 1000, true},
		"room for a large value":       {0.85, 6, false},
		"no room for a large value":    {0.88, 6, true},
		"a single large value":         {0.6, 1, false},
	} {
		if got := isFull(c.used, trim.Size{Bytes: 200 * c.messages, Messages: c.messages}); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
