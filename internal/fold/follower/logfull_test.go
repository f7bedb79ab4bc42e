package follower

import "testing"

func TestIsFull(t *testing.T) {
	for name, c := range map[string]struct {
		used     float64
		messages uint64
		want     bool
	}{
		"no limit":                     {0, 1000, false},
		"a registry before a cleaning": {0.91, 1000, false},
		"small values":                 {0.96, 1000, true},
		"room for a large value":       {0.85, 6, false},
		"no room for a large value":    {0.88, 6, true},
		"a single large value":         {0.6, 1, false},
	} {
		if got := isFull(c.used, c.messages); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
