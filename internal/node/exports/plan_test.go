package exports

import (
	"slices"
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

// planFault returns the property of a plan that is broken, or "".
func planFault(all, remove []stored, short, left space, limit worth) string {
	best := short
	for _, a := range all {
		if a.worth <= limit && a.worth != needed {
			best = best.minus(a.size)
		}
	}
	for _, a := range remove {
		short = short.minus(a.size)
	}
	couldStay := func(a stored) bool { return !(space{left.files + a.size.files, left.keys + a.size.keys}).positive() }
	switch {
	case slices.ContainsFunc(remove, func(a stored) bool { return a.worth > limit || a.worth == needed }):
		return "removes an artifact that is worth too much"
	case left != short:
		return "miscounts"
	case left.positive() && !best.positive():
		return "misses room that it could free"
	case slices.ContainsFunc(remove, couldStay):
		return "removes an artifact that could stay"
	}
	return ""
}

// firstPlanFault tries a planner on all sets of three artifacts of three sizes.
func firstPlanFault(planner func([]stored, space, worth) ([]stored, space)) string {
	var kinds []stored
	for w := range needed + 1 {
		for _, size := range []space{{1, 0}, {0, 1}, {2, 1}} {
			kinds = append(kinds, stored{worth: w, size: size})
		}
	}
	n := len(kinds)
	for i := range n * n * n {
		all := []stored{kinds[i%n], kinds[i/n%n], kinds[i/n/n]}
		for _, short := range []space{{0, 0}, {1, 0}, {-1, 2}, {3, 1}} {
			for limit := range needed + 1 {
				remove, left := planner(all, short, limit)
				if fault := planFault(all, remove, short, left, limit); fault != "" {
					return fault
				}
			}
		}
	}
	return ""
}

func TestPlanOfEverySmallStore(t *testing.T) {
	if fault := firstPlanFault(plan); fault != "" {
		t.Errorf("plan %s", fault)
	}
	for limit, want := range map[worth]string{needed: "removes an artifact that is worth too much", spare: "misses room that it could free"} {
		got := firstPlanFault(func(all []stored, short space, _ worth) ([]stored, space) { return plan(all, short, limit) })
		if got != want {
			t.Errorf("a plan that always has limit %d: got fault %q, want %q", limit, got, want)
		}
	}
}
