package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/testkit"
)

const addr = "nova://demo/events"

// closedPort returns an address that refuses connections. It is the local end of a connection that the test holds, so the
// port is not handed to another process.
func closedPort(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}}
	c, err := d.DialContext(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c.LocalAddr().String()
}

// result is one run of the command.
type result struct {
	code     int
	out, err string
}

// output collects what a running command has printed so far.
type output struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(b)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

// running is a command that runs until it is stopped.
type running struct {
	out, err output
	stop     func()
	ended    chan struct{}
	code     int
}

func start(t *testing.T, env map[string]string, in io.Reader, args ...string) *running {
	t.Helper()
	return startReporting(t, testkit.Patience, env, in, args...)
}

// startReporting is start for a command that begins to report its progress after the given time.
func startReporting(t *testing.T, after time.Duration, env map[string]string, in io.Reader, args ...string) *running {
	t.Helper()
	ctx, cancel := context.WithCancel(testkit.Context(t))
	r := &running{stop: cancel, ended: make(chan struct{})}
	p := &program{env: func(name string) string { return env[name] }, in: in, Stdout: &r.out, Stderr: &r.err, progressAfter: after}
	go func() {
		defer close(r.ended)
		r.code = p.run(ctx, args)
	}()
	t.Cleanup(func() { r.end(t) })
	return r
}

// logOnFailure prints the command's standard error if the test fails.
func (r *running) logOnFailure(t *testing.T) {
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the log of nova serve:\n%s", &r.err)
		}
	})
}

// end stops the command and waits for it.
func (r *running) end(t *testing.T) int {
	t.Helper()
	r.stop()
	return r.wait(t)
}

func (r *running) wait(t *testing.T) int {
	t.Helper()
	select {
	case <-r.ended:
	case <-time.After(testkit.Patience):
		t.Fatalf("the command is still running: %s%s", &r.out, &r.err)
	}
	return r.code
}

// printed waits until the output matches.
func (r *running) printed(t *testing.T, pattern string) []string {
	t.Helper()
	re := regexp.MustCompile(pattern)
	testkit.Eventually(t, "printed "+pattern, func() bool {
		select {
		case <-r.ended:
			if !re.MatchString(r.out.String()) {
				t.Fatalf("it ended with %d: %s%s", r.code, &r.out, &r.err)
			}
		default:
		}
		return re.MatchString(r.out.String())
	})
	return re.FindStringSubmatch(r.out.String())
}

// reported waits until the standard error has the text.
func (r *running) reported(t *testing.T, text string) {
	t.Helper()
	testkit.Eventually(t, "reported "+text, func() bool { return strings.Contains(r.err.String(), text) })
}

// world is a nova serve, and what its clients have in their environment.
type world struct {
	env    map[string]string
	served *running
	dir    string
}

// serve runs nova serve with a log of its own. Unless args say otherwise, its writes do not wait for the disk.
func serve(t *testing.T, args ...string) *world {
	t.Helper()
	w := &world{dir: filepath.Join(t.TempDir(), "data"), env: map[string]string{}}
	w.begin(t, args...)
	return w
}

func (w *world) begin(t *testing.T, args ...string) {
	t.Helper()
	args = append([]string{"--data", w.dir, "--sync", "2m", "--log-level", "warn"}, args...)
	args = append([]string{"serve", "--listen", "127.0.0.1:0"}, args...)
	w.served = start(t, nil, nil, args...)
	w.served.logOnFailure(t)
	w.env["NOVA_SERVER"] = w.served.printed(t, `nova serves on (\S+)\n`)[1]
}

// run runs the command with an input.
func (w *world) run(t *testing.T, in string, args ...string) result {
	t.Helper()
	r := start(t, w.env, strings.NewReader(in), args...)
	r.wait(t)
	return result{r.code, r.out.String(), r.err.String()}
}

// ok runs a command that must succeed with nothing on the standard error.
func (w *world) ok(t *testing.T, in string, args ...string) string {
	t.Helper()
	r := w.run(t, in, args...)
	if r.code != cli.ExitOK || r.err != "" {
		t.Fatalf("%q: code %d: %s%s", args, r.code, r.out, r.err)
	}
	return r.out
}

// fails runs a command that must exit with code, with and without --json, and returns the failure.
func (w *world) fails(t *testing.T, code int, in string, args ...string) failure {
	t.Helper()
	r := w.run(t, in, args...)
	if r.code != code || r.out != "" || !strings.HasPrefix(r.err, "nova: ") {
		t.Errorf("%q: code %d, not %d: %q and %q", args, r.code, code, r.out, r.err)
	}
	r = w.run(t, in, append(args, "--json")...)
	var f failure
	d := json.NewDecoder(strings.NewReader(r.out))
	d.DisallowUnknownFields()
	if err := d.Decode(&f); err != nil || d.More() || r.code != code || f.Code != code || f.Error == "" || r.err != "" {
		t.Errorf("%q as JSON: code %d, not %d, %v: %q and %q", args, r.code, code, err, r.out, r.err)
	}
	return f
}

// object runs a command that must succeed with --json, and decodes its output.
func (w *world) object(t *testing.T, in string, args ...string) map[string]any {
	t.Helper()
	out := w.ok(t, in, append(args, "--json")...)
	var v map[string]any
	d := json.NewDecoder(strings.NewReader(out))
	if err := d.Decode(&v); err != nil || d.More() {
		t.Fatalf("%q prints no single object: %v: %s", args, err, out)
	}
	return v
}

func holds(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is not in %q", part, text)
		}
	}
}

// TestUsage: a usage error exits with 2, and prints one object with --json.
func TestUsage(t *testing.T) {
	w := &world{env: map[string]string{"NOVA_SERVER": "http://" + closedPort(t)}}
	for _, args := range [][]string{
		{"create"}, {"create", addr, "more"}, {"rm"}, {"fence"}, {"fence", addr, ""}, {"fence", addr, "a", "b"}, {"token"}, {"read"}, {"tail", addr, "5"}, {"trim", addr},
		{"trim", addr, "many"}, {"append"}, {"append", addr, "--format", "xml"}, {"append", addr, "--match-seq-num", "-1"}, {"append", addr, "-i", "no/such"},
		{"append", addr, "--linger", "-1s"}, {"read", addr, "--seq-num", "1", "--tail-offset", "1"}, {"read", addr, "--since", "soon"},
		{"read", addr, "--format", "xml"}, {"ls", "a", "b"}, {"ls", "--bogus"}, {"ls", "--timeout", "0s"}, {"ls", "--ca", "no/such"}, {"ls", "--token-file", "no/such"},
		{"bench", "--per-batch", "1001"}, {"bench", "--in-flight", "0"}, {"mend"},
		{"serve", "x"}, {"serve", "--tls-cert", "a"}, {"serve", "--nats", "nats://h", "--data", "d"}, {"serve", "--creds", "c"}, {"serve", "--log-format", "xml"},
		{"serve", "--log-level", "loud"}, {"serve", "--drain", "0s"}, {"serve", "--sync", "never"}, {"serve", "--nats-listen", "0.0.0.0:4222"},
		{"serve", "--listen", "0.0.0.0:0"}, {"serve", "--auth", "no/such"}, {"serve", "--tls-cert", "no/such", "--tls-key", "no/such"},
	} {
		if f := w.fails(t, cli.ExitUsage, "", args...); strings.Contains(f.Error, "strconv") {
			t.Errorf("%q: %s", args, f.Error)
		}
	}
	for want, args := range map[string][]string{
		"non-negative": {"append", addr, "--match-seq-num", "-1"},
		"too large":    {"create", addr, "--replicas", "99999999999"},
		"a whole":      {"bench", "--size", "x"},
		"--format":     {"read", addr, "--json", "--format", "text"},
		"base64":       {"tail", addr, "--json", "--format", "base64"},
		"true or":      {"ls", "--json=maybe"},
	} {
		if r := w.run(t, "", args...); r.code != cli.ExitUsage || strings.Contains(r.out+r.err, "strconv") || !strings.Contains(r.out+r.err, want) {
			t.Errorf("%q: code %d, %s%s", args, r.code, r.out, r.err)
		}
	}
	if r := w.run(t, "", "ls", "--", "x", "--json"); r.code != cli.ExitUsage || r.out != "" {
		t.Errorf("two arguments, one of them --json: code %d, %q", r.code, r.out)
	}
}

// TestSecretsAreNotShown: neither the bearer token nor a password of a URL is in any output.
func TestSecretsAreNotShown(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte("geheim\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	table := filepath.Join(t.TempDir(), "auth.json")
	if err := os.WriteFile(table, []byte(`{"grants":[{"name":"a","token":"geheim","verbs":1}]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		code int
		args []string
	}{
		{cli.ExitUsage, []string{"ls", "--server", "http://me:geheim@" + closedPort(t)}},
		{cli.ExitUsage, []string{"ls", "--server", "ftp://me:geheim@" + closedPort(t)}},
		{cli.ExitUsage, []string{"ls", "--server", "http://me:geheim@127.0.0.1:port"}},
		{cli.ExitUsage, []string{"serve", "--listen", "127.0.0.1:0", "--nats", "nats://me:geheim@127.0.0.1:port"}},
		{cli.ExitUsage, []string{"serve", "--listen", "127.0.0.1:0", "--nats", `"nats://me:geheim@` + closedPort(t) + `"`}},
		{cli.ExitUsage, []string{"serve", "--listen", "127.0.0.1:0", "--nats", closedPort(t), "--creds", file + ".absent"}},
		{cli.ExitUsage, []string{"serve", "--listen", "127.0.0.1:0", "--nats", closedPort(t), "--creds", file}},
		{cli.ExitUsage, []string{"serve", "--listen", "127.0.0.1:0", "--nats", closedPort(t), "--nats-ca", file}},
		{cli.ExitUnreachable, []string{"serve", "--listen", "127.0.0.1:0", "--nats", "nats://me:geheim@" + closedPort(t)}},
		{cli.ExitUsage, []string{"serve", "--listen", "127.0.0.1:0", "--auth", table}},
		{cli.ExitUnreachable, []string{"ls", "--server", "http://" + closedPort(t), "--token-file", file}},
	} {
		for _, args := range [][]string{c.args, append(c.args, "--json")} {
			w := &world{env: map[string]string{"NOVA_TOKEN": "geheim"}}
			if r := w.run(t, "", args...); r.code != c.code || strings.Contains(r.out+r.err, "geheim") {
				t.Errorf("%q: code %d: %s%s", args, r.code, r.out, r.err)
			}
		}
	}
}

// TestUnreachable: if the server is down, the exit code is 3 and nothing was written.
func TestUnreachable(t *testing.T) {
	w := &world{env: map[string]string{"NOVA_SERVER": "http://" + closedPort(t)}}
	for _, args := range [][]string{
		{"create", addr}, {"ls"}, {"describe", addr}, {"rm", addr}, {"append", addr}, {"append", addr, "--match-seq-num", "0"}, {"fence", addr, "a"},
		{"token", addr}, {"read", addr}, {"read", addr, "--follow"}, {"tail", addr}, {"trim", addr, "1"}, {"bench"}, {"bench", addr},
	} {
		f := w.fails(t, cli.ExitUnreachable, "x\n", args...)
		if r := w.run(t, "x\n", args...); !strings.Contains(r.err, "nothing was ") && args[0] == "append" {
			t.Errorf("%q: %s", args, r.err)
		}
		if f.Outcome != nova.NothingWritten || !strings.Contains(f.Hint, "NOVA_SERVER") {
			t.Errorf("%q: %+v", args, f)
		}
	}
}

// sink is an output that fails after a number of bytes.
type sink struct{ left int }

var errGone = errors.New("the reader is gone")

func (s *sink) Write(b []byte) (int, error) {
	if s.left -= len(b); s.left < 0 {
		return 0, errGone
	}
	return len(b), nil
}

// TestBrokenPipe: a closed pipe ends the command with an error, even with --follow.
func TestBrokenPipe(t *testing.T) {
	t.Parallel()
	w := serve(t)
	w.ok(t, "", "create", addr)
	w.ok(t, strings.Repeat("a line of text\n", 10_000), "append", addr)
	for _, args := range [][]string{{"read", addr}, {"read", addr, "--follow"}, {"tail", addr, "-f"}, {"ls"}, {"token", addr}, {"read", addr, "--json"}} {
		var errs bytes.Buffer
		p := &program{env: func(name string) string { return w.env[name] }, Stdout: &sink{}, Stderr: &errs, progressAfter: testkit.Patience}
		if code := p.run(testkit.Context(t), args); code != cli.ExitFailed {
			t.Errorf("%q: code %d: %s", args, code, &errs)
		}
		holds(t, errs.String(), "print: the reader is gone")
	}
}

func copyOf(env map[string]string, name, value string) map[string]string {
	env = maps.Clone(env)
	env[name] = value
	return env
}

func TestMistypedVerbGetsASuggestion(t *testing.T) {
	for word, verb := range map[string]string{"apend": "append", "raed": "read", "list": "ls"} {
		var out bytes.Buffer
		p := &program{Stdout: &out, Stderr: &out}
		code := p.run(t.Context(), []string{word, addr, "--timeout", "1s"})
		if code != cli.ExitUsage || !strings.Contains(out.String(), "hint: did you mean nova "+verb+"?") {
			t.Errorf("nova %s: code %d\n%s", word, code, &out)
		}
	}
}

func TestAnUnsetVariableChangesNothing(t *testing.T) {
	w := serve(t)
	w.ok(t, "", "create", addr)
	w.ok(t, "", "fence", addr, "gen-1")
	for want, args := range map[string][]string{
		"--server is empty":              {"fence", addr, "gen-2", "--server="},
		"the token is missing":           {"fence", addr},
		"the token is empty":             {"fence", addr, ""},
		"a token conflicts with --clear": {"fence", addr, "gen-2", "--clear"},
		"--nats is empty":                {"serve", "--listen=127.0.0.1:0", "--data", t.TempDir(), "--nats="},
	} {
		holds(t, w.fails(t, cli.ExitUsage, "", args...).Error, want)
	}
	holds(t, w.ok(t, "", "token", addr), "gen-1")

	hint := w.fails(t, cli.ExitUsage, "", "fence", addr).Hint
	holds(t, w.ok(t, "", strings.Fields(strings.Split(hint, "`")[1])[1:]...), "no fencing token")
}
