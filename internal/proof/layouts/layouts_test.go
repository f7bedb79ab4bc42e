package layouts

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

var update = flag.Bool("update", false, "record the costs that have changed in "+costsFile)

const root = "../../.."

// layout is an arrangement of servers, and the kind of node that runs on it.
type layout struct {
	name   string
	column string // in the manual's table
	// start runs the servers.
	start func(*world)
	// degrade, if not nil, takes something away once the buckets exist and the steps are prepared.
	degrade func(*world)

	version natstest.Version // the newest by default
	flags   []string         // for fold bucket create, of the bucket edge
	options []fold.Option    // for every node
	only    []string         // the steps to run; by default, all but those on request
}

var layouts = []layout{
	{name: "single", column: "One server", start: oneServer},
	{name: "replicas", column: "Three replicas", start: threeServers},
	{name: "down", column: "One of three down", start: threeServers, degrade: stopFollower},
	{name: "leaf", column: "Leaf", start: leaf},
	{name: "mirror", column: "Site", start: site},
	{name: "cutoff", column: "Site, cut off", start: site, degrade: cutLink},
	{name: "account", column: "Other account", start: twoAccounts},

	{name: "down-20s", column: "One of three down", start: threeServers, degrade: stopFollower,
		flags: []string{"--max-age", "20s"}, only: writeSteps},
	{name: "leaf-nojs", column: "Leaf", start: leafWithoutJetStream, only: []string{"append", "read", "large-append"}},
	{name: "leaf-leader", column: "Leaf", start: leaderAtLeaf, only: []string{"first-elect"}},
	{name: "single-2.10", column: "One server", start: oneServer, version: natstest.Oldest},
	{name: "down-2.10", column: "One of three down", start: threeServers, degrade: stopFollower,
		version: natstest.Oldest, only: writeSteps},
	{name: "mirror-2.10", column: "Site", start: site, version: natstest.Oldest},
}

var writeSteps = []string{"put", "create", "update", "mutate", "delete", "conflict", "decline", "race", "batch", "sync"}

func (l layout) steps() []step {
	return slices.DeleteFunc(slices.Clone(steps), func(s step) bool {
		isLimited := l.only != nil || s.onRequest
		return isLimited && !slices.Contains(l.only, s.name)
	})
}

func TestLayouts(t *testing.T) {
	testkit.Long(t)
	manual, costs := readManual(t), readCosts(t)
	command := buildCommand(t)
	for _, l := range layouts {
		t.Run(l.name, func(t *testing.T) {
			t.Parallel()
			if *update {
				defer costs.write(t)
			}
			w := newWorld(t, l, command)
			todo := slices.DeleteFunc(l.steps(), func(s step) bool { return manual.outcome(l, s) == unsupported })
			for _, s := range todo {
				if s.prepare != nil {
					r := w.newRun(t, s, testkit.Patience)
					testkit.Must(t, errors.Join(s.prepare(r), r.close()))
				}
			}
			if l.degrade != nil {
				l.degrade(w)
			}
			for _, s := range todo {
				t.Run(s.name, func(t *testing.T) { w.check(t, s, manual.outcome(l, s), costs) })
			}
		})
	}
}

// check runs a step, and compares its outcome with the manual and its cost with the table.
func (w *world) check(t *testing.T, s step, want outcome, costs *costTable) {
	at := cell{s.name, w.name}
	bound := testkit.Patience
	if want == fails || want == waits {
		bound = shortBound
	}
	r := w.newRun(t, s, bound)
	if slices.Contains(w.flags, "--max-age") {
		r.giveUpEvictedRows()
	}
	defer func() {
		if err := r.close(); err != nil {
			t.Error(err)
		}
	}()
	err := r.judge(want)
	// A write that is sent again and again can't know its outcome if its deadline comes just before a reply.
	for try := 1; try < maxTries && want == fails && endedInFlight(err); try++ {
		err = r.judge(want)
	}
	switch {
	case err != nil:
		t.Fatal(err)
	case r.measured == nil || want != works:
		if costs.set(at, nil) && !*update {
			t.Errorf("%s has a cost for this step, which measures none; %s", costsFile, howToUpdate)
		}
	default:
		costs.check(t, at, r)
	}
}

func endedInFlight(err error) bool {
	return errors.Is(err, fold.ErrOutcomeUnknown) && errors.Is(err, context.DeadlineExceeded)
}

// buildCommand returns the path of the fold command.
func buildCommand(t *testing.T) string {
	binary := filepath.Join(t.TempDir(), "fold")
	ctx := testkit.Within(t, 10*testkit.Patience)
	build := exec.CommandContext(ctx, "go", "build", "-tags", "s3only,pebblegozstd", "-buildvcs=false",
		"-ldflags=-s -w", "-o", binary, root+"/cmd/fold")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return binary
}

// fold runs the command, and returns its output. args must name the server.
func (w *world) fold(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, w.command, args...)
	schema := root + "/internal/testkit/foldtest/proto/lb/v1/lb.proto"
	cmd.Env = []string{"HOME=" + w.home, "TMPDIR=" + os.TempDir(), "NATS_TIMEOUT=1m", "FOLD_SCHEMA=" + schema}
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("fold %s: %w: %.2000s", strings.Join(args, " "), err, out)
	}
	return string(out), nil
}

// together calls f with each number below n at the same time, and returns the results.
func together(n int, f func(i int) error) []error {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { errs[i] = f(i) })
	}
	wg.Wait()
	return errs
}
