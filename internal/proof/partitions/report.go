package partitions

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/proof/partitions/judge"
)

// Report is the result of a run.
type Report struct {
	Options           // with the defaults filled in
	Dir        string // has the histories and logs, or is "" if they were removed
	Partitions []Partition
	Verdicts   []Verdict
}

// Verdict is the result of one workload.
type Verdict struct {
	Workload Workload
	Outcomes map[judge.Outcome]int // of the calls
	Entries  int
	Findings []judge.Finding
}

// Failed reports whether the judge has found anything.
func (r *Report) Failed() bool {
	return slices.ContainsFunc(r.Verdicts, func(v Verdict) bool { return len(v.Findings) > 0 })
}

// Replay returns the command that repeats the run.
func (r *Report) Replay() string {
	return fmt.Sprintf("make partitions SEED=%d TIME=%v WORKLOAD=%s HEAL=%s SERVER=%s",
		r.Seed, r.Duration, commas(r.Workloads), commas(r.Heals), r.Server)
}

func commas[S ~string](list []S) string {
	var all []string
	for _, s := range list {
		all = append(all, string(s))
	}
	return strings.Join(all, ",")
}

// examples is how many findings of one rule and workload the summary shows.
const examples = 3

// String returns the summary.
func (r *Report) String() string {
	var b strings.Builder
	deposed, windows := 0, 0
	for _, p := range r.Partitions {
		deposed, windows = deposed+len(p.Deposed), windows+len(p.Windows)
	}
	fmt.Fprintf(&b, "seed %d, nats-server %s: %d partitions, %d stream leaders deposed, %d windows with two leaders\n",
		r.Seed, r.Server, len(r.Partitions), deposed, windows)
	for _, v := range r.Verdicts {
		var calls []string
		for _, o := range slices.Sorted(maps.Keys(v.Outcomes)) {
			calls = append(calls, fmt.Sprint(v.Outcomes[o], " ", o))
		}
		fmt.Fprintf(&b, "%s: %d anomalies; %d entries; calls: %s\n", v.Workload, len(v.Findings), v.Entries,
			strings.Join(calls, ", "))
		byRule := map[judge.Rule][]string{}
		for _, f := range v.Findings {
			byRule[f.Rule] = append(byRule[f.Rule], f.Detail)
		}
		for _, rule := range slices.Sorted(maps.Keys(byRule)) {
			details := byRule[rule]
			fmt.Fprintf(&b, "  %s: %d\n", rule, len(details))
			for _, detail := range details[:min(examples, len(details))] {
				fmt.Fprintf(&b, "    %s\n", detail)
			}
		}
	}
	if r.Dir != "" {
		fmt.Fprintf(&b, "histories and logs: %s\nreplay: %s\n", r.Dir, r.Replay())
	}
	return b.String()
}
