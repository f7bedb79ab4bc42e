//go:build unix

package tutorial

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

var (
	// afterCopy is what init --example prints.
	afterCopy = []string{"Next, run go test . in the copy..."}
	// testCopy generates a copy's code anew, and runs its tests.
	testCopy = step{commands: "find . -name '*.pb.go' -delete\nbuf generate\ngo test -vet=off . >&2"}
)

// TestTunnelRouterIsCopied follows the small router's README in a module of its own.
// It also types what the demo prints.
func TestTunnelRouterIsCopied(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	steps, err := parse(string(testkit.Value(os.ReadFile(repository + "/examples/routes/tunnel/README.md"))))
	if err != nil || len(steps) != 5 {
		t.Fatalf("the README has %d blocks, want 5: %v", len(steps), err)
	}
	copyIt, startRouter, startAgent, deleteRoute := steps[1], steps[2], steps[3], steps[4]
	copyIt.prints = afterCopy
	sh := play(t, stableDir(t), []step{
		{commands: `go install -C "$FOLD" -tags s3only ./cmd/fold; export PATH="$GOBIN:$PATH"`},
		copyIt,
		testCopy,
	}, "TMPDIR="+t.TempDir())

	// The demo's commands leave the URL of its NATS server in the shell, for the README's router.
	answers := typeLines(t, sh, startUntil(t, sh, "bin/tunnel &", "Press Ctrl-C", `(?m)^  .*\n`))
	const hello = "200 the service got shop.example/hello"
	if want := []string{hello, "503 no agent is connected", hello}; !slices.Equal(answers, want) {
		t.Fatalf("the demo's requests get %q, want %q", answers, want)
	}

	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "hello from ", r.Host)
	}))
	defer service.Close()
	const shownRouter, shownService = "127.0.0.1:8080", "127.0.0.1:3000"
	onFreePort := strings.ReplaceAll(startRouter.commands, shownRouter, "127.0.0.1:0")
	router := startUntil(t, sh, onFreePort, "routing on", `127\.0\.0\.1:\d+`)
	addresses := strings.NewReplacer(shownRouter, router, shownService, service.Listener.Addr().String())
	answers = typeLines(t, sh, addresses.Replace(startAgent.commands)+deleteRoute.commands)
	answers = append(answers, askHost(t, "http://"+router, "app.example"))
	if want := []string{"200 hello from app.example", "404 no route for this host"}; !slices.Equal(answers, want) {
		t.Errorf("the README's requests get %q, want %q", answers, want)
	}
}

// TestFlagServiceIsCopied follows the guide to pods without a volume, in a module of its own.
func TestFlagServiceIsCopied(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	steps := copySteps(t, "docs/guides/stateless.md", 3)
	steps[0].prints = afterCopy
	prepare, args, _ := strings.Cut(steps[1].commands, "\nflags ")
	turnOff, url, _ := strings.Cut(steps[2].commands, "curl ")
	sh := play(t, stableDir(t), []step{
		{commands: "export NATS_URL=" + natstest.New(t).URL()},
		steps[0],
		testCopy,
		{commands: `cmp flags.yaml "$FOLD/deploy/kubernetes/flags.yaml"`},
	})
	typeLines(t, sh, prepare)
	start := "flags " + strings.NewReplacer(":8080", ":0", ":8081", ":0").Replace(args)
	service := strings.TrimSuffix(startUntil(t, sh, start, "requests on", `127\.0\.0\.1:\d+, admin`), ", admin")
	typeLines(t, sh, turnOff)
	url = strings.Replace(strings.TrimSpace(url), "127.0.0.1:8080", service, 1)
	if got, want := askHost(t, url, ""), `200 {"enabled":false,"percent":0}`; got != want {
		t.Errorf("the guide's request gets %s, want %s", got, want)
	}
}

func TestHashRingIsCopied(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	steps := copySteps(t, "examples/hashring/README.md", 1)
	steps[0].prints = []string{"Next, run go test..."}
	play(t, stableDir(t), append(steps,
		testCopy,
		step{commands: "go test -vet=off ./ring >&2"},
		step{commands: `cmp README.md "$FOLD/examples/hashring/COPY.md"`},
	))
}

func TestLargerRouterIsCopied(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	steps := copySteps(t, "examples/routes/README.md", 1)
	steps[0].prints = []string{"The buf files have all that fold needs.", "To declare a table..."}
	play(t, stableDir(t), append(steps, step{commands: "test -x bin/routes"}))
}

// copySteps returns the blocks of a document's section "Copy it".
func copySteps(t *testing.T, file string, want int) []step {
	t.Helper()
	_, section, _ := strings.Cut(string(testkit.Value(os.ReadFile(repository+"/"+file))), "\n## Copy it\n")
	section, _, _ = strings.Cut(section, "\n## ")
	steps, err := parse(section)
	if err != nil || len(steps) != want {
		t.Fatalf("the section has %d blocks, want %d: %v", len(steps), want, err)
	}
	return steps
}

// startUntil starts a program and reads its output up to the line that has last. It returns what matches a pattern.
func startUntil(t *testing.T, sh *shell, command, last, pattern string) string {
	t.Helper()
	testkit.Value(fmt.Fprintln(sh.stdin, command))
	var printed string
	for !strings.Contains(printed, last) {
		line := testkit.Receive(t, "the output of "+command, sh.lines)
		if line == "" {
			t.Fatalf("%s prints only\n%s%s", command, printed, sh.errors())
		}
		printed += line + "\n"
	}
	return strings.Join(regexp.MustCompile(pattern).FindAllString(printed, -1), "")
}

var curlWithHost = regexp.MustCompile(`^ *curl -H 'Host: (\S+)' (\S+)( --fail --retry \d+)?\n`)

// typeLines gives each line to the shell. It sends the requests of curl itself, and returns their answers.
func typeLines(t *testing.T, sh *shell, lines string) (answers []string) {
	t.Helper()
	for line := range strings.Lines(lines) {
		m := curlWithHost.FindStringSubmatch(line)
		if m == nil {
			if _, err := sh.run(testkit.Context(t), step{commands: line}); err != nil {
				t.Fatalf("%s%v\n%s", line, err, sh.errors())
			}
			continue
		}
		host, url, retries := m[1], m[2], m[3] != ""
		var answer string
		testkit.Eventually(t, line, func() bool {
			answer = askHost(t, url, host)
			return !retries || !strings.HasPrefix(answer, "503")
		})
		answers = append(answers, answer)
	}
	return answers
}

// askHost returns the status and the body of a request with a Host header.
func askHost(t *testing.T, url, host string) string {
	t.Helper()
	req := testkit.Value(http.NewRequestWithContext(testkit.Context(t), http.MethodGet, url, nil))
	req.Host = host
	resp, err := http.DefaultClient.Do(req)
	testkit.Must(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	testkit.Must(t, err)
	return strings.TrimSpace(fmt.Sprintf("%d %s", resp.StatusCode, body))
}
