package streamchaos

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
)

// TestMain makes the test binary one of a run's processes.
func TestMain(m *testing.M) {
	if child, err := Child(context.Background()); child {
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(2)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

func run(t *testing.T, o Options) *Report {
	t.Helper()
	ctx := testkit.Within(t, 3*testkit.Patience)            // for the start, the faults and the recovery
	o.Dir = testkit.Value(os.MkdirTemp("", "streamchaos-")) // t.TempDir is removed after a failure too
	t.Cleanup(func() {
		if t.Failed() {
			t.Log("histories, data and logs:", o.Dir)
			return
		}
		testkit.Must(t, os.RemoveAll(o.Dir))
	})
	o.Progress = func(p Progress) {
		t.Logf("%.0f s: %v, %d faults, last %s", p.Since.Seconds(), p.Calls, p.Faults, p.Last)
	}
	r, err := Run(ctx, o)
	t.Cleanup(func() {
		if !t.Failed() || r == nil {
			return
		}
		t.Log("replay:", r.Replay)
		logs, _ := filepath.Glob(filepath.Join(r.Dir, "*.log"))
		for _, file := range logs {
			t.Log(tailOf(file))
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	var text strings.Builder
	r.Write(&text)
	t.Logf("\n%s", &text)
	return r
}

// TestChaos injects every kind of fault for some seconds. make stream-chaos does the same for longer.
func TestChaos(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	r := run(t, Options{Duration: 9 * time.Second, Gap: 500 * time.Millisecond, Settle: 90 * time.Second})
	for _, f := range r.Findings {
		t.Error(f)
	}
	struck := map[Kind]bool{}
	for _, f := range r.Faults {
		struck[f.Kind] = true
	}
	for _, k := range Kinds() {
		if !struck[k] {
			t.Errorf("there was no %s", k)
		}
	}
	for _, s := range r.Streams {
		if s.Records == 0 || s.Reads < s.Records || s.Replicas != int(streamKinds[slices.IndexFunc(streamKinds, func(k streamKind) bool { return k.name == s.Name })].replicas) {
			t.Errorf("hardly anything was looked at: %+v", s)
		}
	}
	if len(r.Streams) != len(streamKinds) {
		t.Errorf("%d streams were judged", len(r.Streams))
	}
}

// TestAPlantedBugIsFound removes the chain and epoch checks from the nodes' writes. What a node sent before it was cut off then
// lands after its successor's frames.
func TestAPlantedBugIsFound(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	stalled := func(node int) fault { return fault{Kind: Stall, Target: node, Up: true, Hold: 6500 * time.Millisecond} }
	showsTheBug := func(f Finding) bool { return f.Rule == ruleLog || f.Rule == ruleStale || f.Rule == ruleLost }
	// The bug shows only if a successor writes during a stall. On a busy machine the stall may end first, so the search goes on.
	for searching := testkit.Within(t, 3*testkit.Patience); searching.Err() == nil; {
		r := run(t, Options{
			unchecked: []string{"Nats-Expected-Last-Sequence:", "Nats-Expected-Last-Subject-Sequence"},
			faults:    []fault{stalled(0), stalled(1)}, Settle: 15 * time.Second,
		})
		if i := slices.IndexFunc(r.Findings, showsTheBug); i >= 0 {
			history, err := os.ReadFile(filepath.Join(r.Dir, r.Findings[i].Stream+".history"))
			if len(history) == 0 {
				t.Errorf("got no history (%v), want one for %v", err, r.Findings[i])
			}
			return
		}
		t.Logf("this run found only %v", r.Findings)
	}
	t.Error("a log without its checks seems to be well")
}
