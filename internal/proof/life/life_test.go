package life

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/proof/life/judge"
	nodeprogram "github.com/typedfold/fold/internal/proof/life/node"
	"github.com/typedfold/fold/internal/proof/life/trial"
	"github.com/typedfold/fold/internal/testkit"
)

// TestMain makes the test binary a node or a trial of a life, if it was started as one.
func TestMain(m *testing.M) {
	isChild, err := nodeprogram.Main()
	if !isChild {
		isChild, err = trial.Main()
	}
	switch {
	case !isChild:
		os.Exit(m.Run())
	case err != nil:
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// TestShortLife plays each event once. It shares the machine with other tests, so the world gets longer to settle.
func TestShortLife(t *testing.T) {
	testkit.Long(t)
	options := Options{Seed: 1, Settle: 3 * time.Minute, Small: raceDetector, Progress: t.Output()}
	report, err := Run(t.Context(), options)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("\n%v", report)
	if report.Failed() {
		t.Fail()
	}
}

func TestReportSaysWhyALifeFailed(t *testing.T) {
	good := Report{Seed: 7, Time: time.Minute, Results: []judge.Result{{Cases: 1}}}
	if good.Failed() {
		t.Errorf("this has failed:\n%v", &good)
	}
	for want, spoil := range map[string]func(*Report){
		"a stale read": func(r *Report) { r.Results = []judge.Result{{Cases: 1, Findings: []string{"a stale read"}}} },
		"no case":      func(r *Report) { r.Results = []judge.Result{{}} },
		"no leader":    func(r *Report) { r.Unsettled = []string{"no leader"} },
		"a crash":      func(r *Report) { r.Err = errors.New("a crash") },
	} {
		r := good
		spoil(&r)
		if text := r.String(); !r.Failed() || !strings.Contains(text, want) || !strings.Contains(text, "make life SEED=7 TIME=1m0s") {
			t.Errorf("want a failure with %q and the command to replay it:\n%s", want, text)
		}
	}
}
