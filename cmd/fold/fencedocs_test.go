package main

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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

// TestDocumentOfWriters runs the shell commands of docs/guides/writers.md with the example's program. A line may end with its
// expected output, or with "refused" if it must fail.
func TestDocumentOfWriters(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	text, err := os.ReadFile("../../docs/guides/writers.md")
	if err != nil {
		t.Fatal(err)
	}
	block := regexp.MustCompile("(?s)\n```sh\n(.*?)```\n").FindSubmatch(text)
	if block == nil {
		t.Fatal("docs/guides/writers.md has no commands")
	}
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
	for line := range strings.Lines(string(block[1])) {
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
