//go:build unix

package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestApplyWhatGetPrints(t *testing.T) {
	w := newApplyWorld(t)
	w.raw("note.a", `{"text": "no", "theirs": 1}`)
	w.raw("note.broken", "{")
	for _, format := range []string{"", "-o yaml", "--json"} {
		w.raw("note.010", `{"text": "old"}`)
		printed := run(t, nil, append([]string{"get", "Note", "--schema", w.dir + "/proto", "--server", w.srv.URL()}, strings.Fields(format)...)...)
		w.file("notes", strings.Replace(printed.out, `old`, `new`, 1))
		w.expect("apply -f DIR/notes --prune Note --yes", cli.ExitOK, "~ Note 010   text: old -> new\n", "Wrote 1 of 1")
		w.expectNoWrite("apply -f DIR/notes --prune Note", cli.ExitOK, "3 unchanged")
	}
}

// TestApplyGuide runs the commands of docs/guides/git.md in a shell, in which fold is this test.
// Before it reverts the rollout, it runs the sections of other guides that build on it.
func TestApplyGuide(t *testing.T) {
	if os.Getenv(asProgram) != "" {
		os.Args = append([]string{"fold"}, flag.Args()...)
		main()
	}
	testkit.Long(t)
	w := newApplyWorld(t)
	revert := sectionOfGuide(t, "git.md", "Revert it")
	rollout, _, _ := strings.Cut(string(testkit.Value(os.ReadFile("../../docs/guides/git.md"))), revert)
	guide := rollout +
		sectionOfGuide(t, "proxies.md", "Deploy to proxies") +
		sectionOfGuide(t, "controllers.md", "Status fields") +
		revert
	schema, err := filepath.Abs("../../examples/routes/proto")
	testkit.Must(w.t, err)
	self, err := os.Executable()
	testkit.Must(w.t, err)
	shell := func(script string, code int) string {
		t.Helper()
		c := exec.CommandContext(testkit.Context(t), "sh", "-ec", fmt.Sprintf("fold() { %q -test.run='^TestApplyGuide$' -- \"$@\"; }\n%s", self, script))
		c.Dir, c.Env = w.dir, append(os.Environ(), asProgram+"=1", "NATS_URL="+w.srv.URL(), "FOLD_SCHEMA="+schema)
		var errs strings.Builder
		c.Stderr = &errs
		out, err := c.Output()
		if c.ProcessState.ExitCode() != code {
			t.Fatalf("%s: %v\n%s%s", script, err, out, &errs)
		}
		return string(out)
	}
	w.file("first", "Route:\n- {tenant: acme, domain: shop.example, origin: 10.0.0.7:80}\n"+
		"- {tenant: acme, domain: old.example}\n")
	for _, name := range []string{"edge-canary", "edge"} {
		w.bucket, err = natskv.Open(testkit.Context(t), w.js, name, natskv.BucketConfig{})
		testkit.Must(w.t, err)
		joinedNode(t, w.js, name, "a", nil)
		shell("fold apply -f first --yes --bucket "+name, 0)
	}
	shell("fold put Route '{tenant: acme, domain: shop.example, origin: 10.0.0.7:80, healthy: true}'", 0) // a status
	// The reader has the schema of Getting started, whose Route has fewer fields than the example's.
	start := testkit.Value(os.ReadFile("../../docs/start.md"))
	w.file("start/routes.proto", string(regexp.MustCompile("(?s)```proto\n(.*?)```").FindSubmatch(start)[1]))
	files := regexp.MustCompile("(?s)```json\n(.*?)```").FindStringSubmatch(sectionOfGuide(t, "git.md", "Files"))
	w.file("lines.jsonl", files[1])
	shell("fold apply -f lines.jsonl --check --schema start", 0)
	before, last := w.values(), ""
	for _, block := range regexp.MustCompile("(?s)```(\\w+)\n(.*?)```").FindAllStringSubmatch(guide, -1) {
		switch language, text := block[1], block[2]; {
		case language == "yaml":
			w.file("routes/acme.yaml", text)
			shell("fold apply -f routes/ --check --schema start", 0)
		case language == "protobuf":
			example, err := os.ReadFile(filepath.Join(schema, "routes/v1/routes.proto"))
			testkit.Must(w.t, err)
			holdsAll(t, string(example), text)
		case language == "go", language == "output": // package samples runs them
		case language == "text":
			holdsAll(t, last, text)
		case strings.Contains(text, "--min-nodes"):
			deployToProxies(t, w, func() string { return shell(text, 1) })
			// An undo that fails, as an incomplete one does, gives the job another exit code.
			const failing = `fold() { echo '"render_failed":'; return 1; }` + "\n"
			holdsAll(t, shell(failing+text, 2), "the rollback has failed")
			// The proxies have stopped, so the wait times out. That reverts nothing.
			good := string(testkit.Value(os.ReadFile(filepath.Join(w.dir, "routes/acme.yaml"))))
			w.file("routes/acme.yaml", strings.Replace(good, "10.0.0.8:80", "10.0.0.10:80", 1))
			shell("rm undo.yaml\n"+strings.Replace(text, "--wait ", "--wait --wait-timeout 2s ", 1), 1)
			holdsAll(t, shell("fold get Route tenant=acme --bucket edge -o yaml", 0), "10.0.0.10:80")
			shell("fold apply -f undo.yaml --force --yes", 0)
			w.file("routes/acme.yaml", good)
		case strings.Contains(text, "smoke-test"):
			w.file("smoke-test.sh", "exit 9\n")
			shell(text, 9)
			w.holds(before)
			w.file("smoke-test.sh", "")
			holdsAll(t, shell(text, 0), "edge-canary: 0 to add", "edge: 1 to add", "1 applied")
		default:
			last = shell(text, 0)
		}
	}
	holdsAll(t, last, "edge-canary: 1 to add, 1 to change, 1 to delete")
	w.holds(before)
}

// sectionOfGuide returns the text under a second-level heading of a page in docs/guides.
func sectionOfGuide(t *testing.T, page, heading string) string {
	t.Helper()
	text := string(testkit.Value(os.ReadFile("../../docs/guides/" + page)))
	_, rest, ok := strings.Cut(text, "\n## "+heading+"\n")
	if !ok {
		t.Fatalf("%s has no heading %q", page, heading)
	}

	body, _, _ := strings.Cut(rest, "\n## ")
	return body
}

// deployToProxies runs a job that two proxies refuse, and checks that it has reverted the rows.
func deployToProxies(t *testing.T, w *applyWorld, job func() string) {
	const bad = "no.such.host:80"
	ctx, before := testkit.Context(t), w.values()
	for _, name := range []string{"proxy-1", "proxy-2"} {
		n, called := joinedNode(t, w.js, "edge", name, nil), make(chan struct{})
		defer func() { testkit.Must(t, n.Close()) }()
		first := sync.OnceFunc(func() { close(called) })
		go n.Render(ctx, func(context.Context, *runtime.Snapshot) error {
			first()
			row, err := n.Held("route.acme.shop/2Eexample")
			if bytes.Contains(row.Value, []byte(bad)) {
				return fmt.Errorf("nginx -t: host not found in upstream %q", bad)
			}
			return err
		})
		testkit.Receive(t, "the first call", called)
	}
	good := testkit.Value(os.ReadFile(filepath.Join(w.dir, "routes/acme.yaml")))
	w.file("routes/acme.yaml", strings.Replace(string(good), "10.0.0.8:80", bad, 1))
	holdsAll(t, job(), "render_failed", "nginx -t: host not found in upstream")
	w.holds(before)
	w.file("routes/acme.yaml", string(good))
}
