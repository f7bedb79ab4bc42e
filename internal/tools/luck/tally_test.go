package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestTally(t *testing.T) {
	const cutOff = " (1 cut off by a crash or the timeout)\n"
	for name, c := range map[string]struct {
		events string // each is an action, and perhaps a test and its output
		want   string
		fails  bool
	}{
		"all pass": {events: "run A, output A noise, pass A, run A, pass A, run B, skip B, pass", want: "no failure in 2 runs of tests and subtests; 1 skipped\n"},
		"two of three fail": {
			events: "run A, output A first., fail A, run A, pass A, run A, output A second., fail A, run B, pass B, fail",
			want:   "first.failed 2 of 3: p A\n", fails: true,
		},
		"a test hangs": {events: "run A, pass A, run A, output A stacks., fail", want: "stacks.failed 1 of 2: p A" + cutOff, fails: true},
		"a hang follows a failure, and a third test waits": {
			events: "run A, pause A, run B, fail B, run C, pause C, cont C, fail",
			want:   "failed 1 of 1: p B\nfailed 1 of 1: p C" + cutOff, fails: true,
		},
		"the build fails":   {events: "fail", want: "failed 1 of 1: p\n", fails: true},
		"nothing but skips": {events: "run A, skip A, pass", fails: true},
	} {
		t.Run(name, func(t *testing.T) {
			var in, out strings.Builder
			for text := range strings.SplitSeq(c.events, ", ") {
				words := append(strings.Fields(text), "", "")
				testkit.Must(t, json.NewEncoder(&in).Encode(event{Action: words[0], Package: "p", Test: words[1], Output: words[2]}))
			}
			tally := newTally(&out)
			testkit.Must(t, tally.read(strings.NewReader(in.String())))
			if err := tally.report(); out.String() != c.want || (err != nil) != c.fails {
				t.Errorf("printed %q and returned %v; want %q", &out, err, c.want)
			}
		})
	}
}
