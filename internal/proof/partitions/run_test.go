package partitions

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// TestAnswersAreTrueWhilePartitionsHeal is a short make partitions. It does not require a window with two leaders,
// since a busy machine can miss each.
func TestAnswersAreTrueWhilePartitionsHeal(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	r, err := Run(testkit.Within(t, 10*testkit.Patience), Options{
		Seed: 1, Duration: 25 * time.Second, Progress: func(p Partition) { t.Log(p) },
	})
	if err != nil {
		t.Fatalf("%v\n%v", err, r)
	}
	if r.Failed() || len(r.Verdicts) != len(Workloads()) {
		t.Fatalf("want no anomaly in %d workloads, got:\n%v", len(Workloads()), r)
	}
	t.Log(r)
}

func TestASeedRepeatsItsFaults(t *testing.T) {
	one, again := plan(7, Heals()), plan(7, Heals())
	for round := range 3 {
		var heals []Heal
		for range Heals() {
			want := one()
			if got := again(); got != want {
				t.Errorf("the same seed gives %+v, want %+v", got, want)
			}
			heals = append(heals, want.heal)
		}
		if round == 0 && heals[0] != RaftLast {
			t.Errorf("the first heal is %s, want %s", heals[0], RaftLast)
		}
		if slices.ContainsFunc(Heals(), func(h Heal) bool { return !slices.Contains(heals, h) }) {
			t.Errorf("round %d has the heals %v, want each of %v", round, heals, Heals())
		}
	}
}

func TestBadOptionsAreRefused(t *testing.T) {
	for want, o := range map[string]Options{
		`no workload "bank"`:       {Workloads: []Workload{"bank"}},
		"named twice":              {Workloads: []Workload{Appends, Appends}},
		"needs nats-server 2.12":   {Workloads: []Workload{Fenced}, Server: natstest.Oldest},
		"needs nats-server 2.12.1": {Workloads: []Workload{Uniques}, Server: "2.12.0"},
		`no heal "never"`:          {Heals: []Heal{"never"}},
	} {
		if err := o.complete(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got the error %v, want one with %q", err, want)
		}
	}
}
