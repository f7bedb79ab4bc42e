package main

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"connectrpc.com/connect"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/gen/go/nova/v1/novav1connect"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/testkit"
)

// runShell runs a command line in which nova is this program, and NOVA_SERVER does not answer.
func runShell(t *testing.T, line string) string {
	t.Helper()
	cmd := exec.CommandContext(testkit.Context(t), "sh", "-c", `nova() { "$PROGRAM" "$@"; }; `+line)
	cmd.Env = append(os.Environ(), asProgram+"=1", "PROGRAM="+os.Args[0], "NOVA_SERVER=http://"+closedPort(t))
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", line, err, out)
	}
	return string(out)
}

func TestHintsWorkAsTyped(t *testing.T) {
	testkit.Long(t)
	w := serve(t)
	commands := regexp.MustCompile("`(nova [^`]+)`")
	typeCommands := func(code int, args ...string) (out string) {
		t.Helper()
		hint := w.fails(t, code, "x\n", append(args, "--server", w.env["NOVA_SERVER"])...).Hint
		for _, m := range commands.FindAllStringSubmatch(hint, -1) {
			out += runShell(t, m[1])
		}
		return out
	}
	flag := regexp.MustCompile(`--[a-z-]+( \d+| text)?`)
	addFlag := func(code int, args ...string) {
		t.Helper()
		w.ok(t, "x\n", append(args, strings.Fields(flag.FindString(w.fails(t, code, "x\n", args...).Hint))...)...)
	}
	typeCommands(cli.ExitFailed, "append", addr)
	addFlag(cli.ExitFailed, "create", addr)
	addFlag(cli.ExitUsage, "create", "nova://demo/copies", "--replicas", "3")
	addFlag(exitLost, "append", addr, "--match-seq-num", "7")
	addFlag(cli.ExitUsage, "append", addr, "--format", "json")
	addFlag(cli.ExitFailed, "read", addr, "--seq-num", "7")
	const token = "-it's $mine"
	typeCommands(exitLost, "append", addr, "--fencing-token", token)
	w.ok(t, "x\n", "append", addr, "--fencing-token", token)
	holds(t, typeCommands(exitLost, "append", addr), token)
}

func TestReadIntoHead(t *testing.T) {
	testkit.Long(t)
	w := serve(t)
	w.ok(t, "", "create", addr)
	w.ok(t, strings.Repeat(strings.Repeat("x", 1000)+"\n", 2000), "append", addr)
	for _, verb := range []string{"read", "read --json", "tail -f -n 2000"} {
		command := "nova " + verb + " " + addr + " --server " + w.env["NOVA_SERVER"]
		if got := runShell(t, "{ "+command+"; echo $? >&2; } | head -n 1 >/dev/null"); got != "0\n" {
			t.Errorf("%s: %q", verb, got)
		}
	}
}

// stalled accepts writes and never answers them.
type stalled struct {
	novav1connect.UnimplementedDataPlaneServiceHandler
	got chan struct{}
}

func (s stalled) stall(ctx context.Context) error {
	s.got <- struct{}{}
	<-ctx.Done()
	return ctx.Err()
}

func (s stalled) Append(ctx context.Context, _ *connect.Request[novav1.AppendRequest]) (*connect.Response[novav1.AppendResponse], error) {
	return nil, s.stall(ctx)
}

func (s stalled) Fence(ctx context.Context, _ *connect.Request[novav1.FenceRequest]) (*connect.Response[novav1.FenceResponse], error) {
	return nil, s.stall(ctx)
}

func (s stalled) AppendSession(ctx context.Context, c *connect.BidiStream[novav1.AppendSessionRequest, novav1.AppendSessionResponse]) error {
	_, _ = c.Receive()
	_ = c.Send(&novav1.AppendSessionResponse{Message: &novav1.AppendSessionResponse_Opened_{Opened: &novav1.AppendSessionResponse_Opened{}}})
	_, _ = c.Receive()
	return s.stall(ctx)
}

func TestASignalEndsAWriteThatWaits(t *testing.T) {
	t.Parallel()
	s := stalled{got: make(chan struct{}, 1)}
	_, h := novav1connect.NewDataPlaneServiceHandler(s)
	web := httptest.NewUnstartedServer(h)
	web.Config.Protocols = new(http.Protocols)
	web.Config.Protocols.SetUnencryptedHTTP2(true)
	web.Start()
	defer web.Close()
	defer web.CloseClientConnections()
	in := strings.Repeat(strings.Repeat("x", 100_000)+"\n", 60) // more than flow control lets through
	for _, args := range [][]string{{"append", addr}, {"append", addr, "--match-seq-num", "0"}, {"fence", addr, "t"}} {
		r := start(t, nil, strings.NewReader(in), append(args, "--server", web.URL, "--timeout", "1h", "--json")...)
		select {
		case <-s.got:
		case <-r.ended:
		}
		r.end(t)
		holds(t, r.out.String(), `"error": "interrupted`, `"code": 1`, `"outcome": "unknown"`)
	}
}

func TestBehindAnHTTP1Proxy(t *testing.T) {
	t.Parallel()
	w := serve(t)
	behind, err := url.Parse(w.env["NOVA_SERVER"])
	if err != nil {
		t.Fatal(err)
	}
	for _, front := range []string{"plain", "tls", "h2"} {
		t.Run(front, func(t *testing.T) {
			proxy := httputil.NewSingleHostReverseProxy(behind)
			proxy.ErrorLog = log.New(io.Discard, "", 0)
			web := httptest.NewUnstartedServer(proxy)
			defer web.Close()
			flags := []string{"nova://demo/" + front}
			web.EnableHTTP2 = front == "h2"
			if front == "plain" {
				web.Start()
			} else {
				web.StartTLS()
				ca := filepath.Join(t.TempDir(), "ca.pem")
				write(t, ca, &pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw})
				flags = append(flags, "--ca", ca)
			}
			with := func(args ...string) []string { return append(append(args, flags...), "--server", web.URL) }
			large := strings.Repeat("x", 900_000) + "\n"
			w.ok(t, "", with("create")...)
			w.ok(t, large, with("append", "--match-seq-num", "0")...)
			w.ok(t, "a\n"+large+"b\n", with("append")...)
			if got := w.ok(t, "", with("read")...); got != large+"a\n"+large+"b\n" {
				t.Errorf("read %d bytes", len(got))
			}
			if f := w.fails(t, cli.ExitUnreachable, "", with("bench")...); !strings.Contains(f.Error, "needs HTTP/2") || f.Outcome != nova.NothingWritten {
				t.Errorf("%+v", f)
			}
		})
	}
}

func TestTheHintForARefusedHost(t *testing.T) {
	get := func(w *world, label, path string) (int, string) {
		t.Helper()
		q, err := http.NewRequestWithContext(testkit.Context(t), http.MethodGet, w.served.printed(t, label+` (\S+)\n`)[1]+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		q.Host, q.Close = "nova.test:8080", true
		a, err := new(http.Transport).RoundTrip(q)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = a.Body.Close() }()
		var problem struct{ Message string }
		_ = json.NewDecoder(a.Body).Decode(&problem) // the metrics are not JSON
		return a.StatusCode, problem.Message
	}
	args := []string{"--metrics", "127.0.0.1:0"}
	for _, want := range []int{http.StatusForbidden, http.StatusOK} {
		w := serve(t, args...)
		status, message := get(w, "serves on", "/v1")
		if metrics, _ := get(w, "metrics:", ""); status != want || metrics != want {
			t.Fatalf("%q: %d and %d, want %d", args, status, metrics, want)
		}
		_, flags, _ := strings.Cut(message, "start it with ")
		args = append(args, strings.Fields(runShell(t, "echo "+flags))...)
	}
}
