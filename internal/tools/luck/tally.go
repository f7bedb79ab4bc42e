package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// event is a line of go test -json.
type event struct{ Action, Package, Test, Output string }

// record is what is known of a test, or of a package as a whole.
type record struct {
	pkg            string
	runs, failures int
	cutOff         int // of the failures
	running        bool
	output         strings.Builder // of the current run
}

// tally counts the runs and failures of each test.
type tally struct {
	out     io.Writer
	skips   int
	records map[string]*record // by package and test
	blamed  map[string]bool    // the packages in whose current run a test has failed
}

func newTally(out io.Writer) *tally {
	return &tally{out: out, records: map[string]*record{}, blamed: map[string]bool{}}
}

// read counts the events of one run. It prints the output of each test's first failure.
func (t *tally) read(events io.Reader) error {
	clear(t.blamed)
	for d := json.NewDecoder(events); ; {
		var e event
		if err := d.Decode(&e); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("read the output of go test: %w", err)
		}
		t.add(e)
	}
}

func (t *tally) add(e event) {
	name := strings.TrimSpace(e.Package + " " + e.Test)
	r := t.records[name]
	if r == nil {
		r = &record{pkg: e.Package}
		t.records[name] = r
	}
	switch e.Action {
	case "build-output":
		fmt.Fprint(t.out, e.Output)
	case "run", "cont":
		r.running = true
	case "pause":
		r.running = false
	case "output":
		r.output.WriteString(e.Output)
	case "skip":
		if e.Test != "" {
			t.skips++
		}
		r.running = false
		r.output.Reset()
	case "pass":
		t.end(r, false)
	case "fail":
		if e.Test == "" {
			t.endPackage(r)
		} else {
			t.end(r, true)
		}
	}
}

func (t *tally) end(r *record, failed bool) {
	r.runs++
	if failed {
		t.blamed[r.pkg] = true
		if r.failures++; r.failures == 1 {
			fmt.Fprint(t.out, r.output.String())
		}
	}
	r.running = false
	r.output.Reset()
}

// endPackage counts the tests that a crash or the timeout has cut off. Some of those may only have run beside the cause.
// The package itself counts as failed only if no test is to blame.
func (t *tally) endPackage(p *record) {
	for _, r := range t.records {
		if r.pkg == p.pkg && r.running {
			r.cutOff++
			t.end(r, true)
		}
	}
	if t.blamed[p.pkg] {
		fmt.Fprint(t.out, p.output.String())
	}
	t.end(p, !t.blamed[p.pkg])
}

// report prints the rates. It returns an error if anything failed, or if no test ran.
func (t *tally) report() error {
	runs, failed := 0, false
	for _, name := range slices.Sorted(maps.Keys(t.records)) {
		r := t.records[name]
		if name != r.pkg {
			runs += r.runs
		}
		if r.failures > 0 {
			failed = true
			if r.cutOff > 0 {
				name += fmt.Sprintf(" (%d cut off by a crash or the timeout)", r.cutOff)
			}
			fmt.Fprintf(t.out, "failed %d of %d: %s\n", r.failures, r.runs, name)
		}
	}
	switch {
	case failed:
		return errors.New("some tests failed")
	case runs == 0:
		return errors.New("no test ran")
	}
	fmt.Fprintf(t.out, "no failure in %d runs of tests and subtests; %d skipped\n", runs, t.skips)
	return nil
}
