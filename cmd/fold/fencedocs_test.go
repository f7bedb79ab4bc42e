package main

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// TestDocumentOfFences: the document shows what the verbs for fences print.
func TestDocumentOfFences(t *testing.T) {
	t.Parallel()
	text := reference(t)
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	for _, more := range [][]string{nil, {"--json"}} {
		w.replace(t)
		w.put(t, "a", "b")
		for _, args := range [][]string{{"fence", "test", "gen-42"}, {"token", "test"}} {
			shows(t, text, w.ok(t, append(args, more...)...), `"test"`, `"edge"`)
		}
	}
}

// handOver passes the example's bucket from one writer to the next. A line may end with its expected output, or with
// "refused" if it must fail.
const handOver = `fold fence edge gen-1
go run ./examples/routes put --server $NATS_URL --fencing-token gen-1 acme www.example.com 127.0.0.1:9000
fold fence edge gen-2     # take over
fold token edge           # gen-2
go run ./examples/routes put --server $NATS_URL --fencing-token gen-1 acme www.example.com 127.0.0.1:9001 # refused
go run ./examples/routes put --server $NATS_URL --fencing-token gen-2 acme www.example.com 127.0.0.1:9002
fold fence edge --clear   # no holder
go run ./examples/routes put --server $NATS_URL --fencing-token gen-2 acme www.example.com 127.0.0.1:9003 # refused
go run ./examples/routes put --server $NATS_URL acme www.example.com 127.0.0.1:9004
`

func TestHandOverFromTheShell(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	routes := filepath.Join(t.TempDir(), "routes")
	build, cancel := context.WithTimeout(t.Context(), 10*time.Minute) // the build cache may be cold
	defer cancel()
	if out, err := exec.CommandContext(build, "go", "build", "-ldflags=-s -w", "-o", routes, "../../examples/routes").CombinedOutput(); err != nil {
		t.Fatalf("build the example: %v\n%s", err, out)
	}
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	if _, err := natskv.Open(testkit.Context(t), w.js, "edge", natskv.BucketConfig{}); err != nil {
		t.Fatal(err)
	}
	refusals, ran := 0, map[string]int{}
	for line := range strings.Lines(handOver) {
		command, remark, _ := strings.Cut(strings.TrimSpace(line), "#")
		remark = strings.TrimSpace(remark)
		words := strings.Fields(strings.ReplaceAll(command, "$NATS_URL", w.srv.URL()))
		switch {
		case len(words) > 2 && words[0] == "fold":
			if out := w.ok(t, words[1:]...); words[1] == "token" && out != remark+"\n" {
				t.Errorf("%s: prints %q", line, out)
			}
			ran["fold "+words[1]]++
		case strings.HasPrefix(command, "go run ./examples/routes "):
			out, err := exec.CommandContext(testkit.Context(t), routes, words[3:]...).CombinedOutput()
			if refused := remark == "refused"; (err != nil) != refused || refused && !(strings.Contains(string(out), "fenced out") && strings.Contains(string(out), "hint: ")) {
				t.Errorf("%s: %v\n%s", line, err, out)
			} else if refused {
				refusals++
			}
			ran[words[3]]++
		default:
			t.Errorf("unknown command: %q", line)
		}
	}
	if ran["fold fence"] < 3 || ran["fold token"] < 1 || ran["put"] < 4 || refusals < 2 {
		t.Errorf("it ran %v, of which %d were refused", ran, refusals)
	}
}
