package heal

import (
	"testing"
	"time"
)

func TestPlanRemovesOnlyWhatItMust(t *testing.T) {
	all := []stored{
		{name: "n", worth: needed, size: space{100, 100}},
		{name: "o", worth: orphaned, size: space{50, 1}},
		{name: "r", worth: replaceable, size: space{10, 1}},
		{name: "2", worth: spare, size: space{10, 1}, written: time.Unix(2, 0)},
		{name: "1", worth: spare, size: space{10, 1}, written: time.Unix(1, 0)},
	}
	for _, c := range []struct {
		short space
		limit worth
		want  string
		fits  bool
	}{
		{space{}, orphaned, "", true},
		{space{10, 0}, orphaned, "1", true},
		{space{0, 2}, orphaned, "12", true},
		{space{21, 0}, spare, "12", false},
		{space{21, 0}, orphaned, "12r", true},
		{space{55, 0}, orphaned, "1o", true},
		{space{81, 0}, needed, "12ro", false},
	} {
		remove, left := plan(all, c.short, c.limit)
		got := ""
		for _, a := range remove {
			got += a.name
		}
		if got != c.want || left.positive() == c.fits {
			t.Errorf("%+v: removes %q, and %v is left", c, got, left)
		}
	}
}
