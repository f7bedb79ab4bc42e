package heal

import (
	"slices"
	"testing"
	"time"
)

func TestOnlyOldHandOversBeyondTheLatestThreeAreSurplus(t *testing.T) {
	now := time.Unix(1000, 0)
	for _, c := range []struct {
		ages map[string]int // in seconds
		want []string
	}{
		{map[string]int{"a": 500, "b": 400, "c": 300}, nil},
		{map[string]int{"a": 100, "b": 200, "c": 300, "d": 400, "e": 500}, []string{"e", "d"}},
		{map[string]int{"a": 10, "b": 20, "c": 30, "d": 59, "e": 60}, []string{"e"}},
	} {
		began := map[string]time.Time{}
		for name, age := range c.ages {
			began[name] = now.Add(-time.Duration(age) * time.Second)
		}
		if got := surplusHandOvers(began, now); !slices.Equal(got, c.want) {
			t.Errorf("ages %v: got %v, want %v", c.ages, got, c.want)
		}
	}
}
