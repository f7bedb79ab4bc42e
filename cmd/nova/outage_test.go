package main

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

const asProgram = "NOVA_TEST_AS_PROGRAM"

// TestMain makes this binary the program, for the tests that kill it.
func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

// TestSilentServer: if a server accepts connections and never answers, the command exits with 3 within --timeout, and the outcome
// of what it sent is unknown.
func TestSilentServer(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			defer c.Close()
		}
	}()
	w := &world{env: map[string]string{"NOVA_SERVER": "http://" + l.Addr().String()}}
	for outcome, all := range map[string][][]string{
		nova.OutcomeUnknown: {{"append", addr, "--match-seq-num", "0"}, {"fence", addr, "a"}, {"create", addr}, {"rm", addr}, {"trim", addr, "1"}},
		nova.NothingWritten: {{"append", addr}},
		"":                  {{"ls"}, {"token", addr}, {"read", addr}, {"tail", addr, "-f"}},
	} {
		for _, args := range all {
			fail := func(timeout time.Duration) failure {
				return w.fails(t, cli.ExitUnreachable, "x\n", append(args, "--timeout", timeout.String())...)
			}
			timeout := 100 * time.Millisecond
			f := fail(timeout)
			// A command that times out before it has sent its write says so. It runs again with twice the time.
			for outcome == nova.OutcomeUnknown && f.Outcome == nova.NothingWritten && timeout < testkit.Patience/4 {
				timeout *= 2
				f = fail(timeout)
			}
			if f.Outcome != outcome || !strings.Contains(f.Hint, "--timeout") {
				t.Errorf("%q: %+v", args, f)
			}
		}
	}
}

// TestKill: acknowledged records survive kill -9. An append to the killed server reports an unknown outcome, or that nothing was
// written.
func TestKill(t *testing.T) {
	testkit.Long(t)
	w := &world{dir: t.TempDir(), env: map[string]string{}}
	// The port of a stopped server stays reserved, so no other test can listen on it after the kill.
	reserved := natstest.New(t)
	reserved.Stop()
	cmd := exec.CommandContext(testkit.Context(t), os.Args[0], "serve", "--listen", reserved.Addr(), "--data", w.dir)
	cmd.Env, cmd.Stderr = append(os.Environ(), asProgram+"=1"), testkit.NewLog(t, "the killed nova serve")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	w.env["NOVA_SERVER"] = strings.TrimSpace(strings.TrimPrefix(line, "nova serves on "))
	w.ok(t, "", "create", addr)
	w.ok(t, "", "fence", addr, "gen-1")
	var in strings.Builder
	for i := range 500 {
		fmt.Fprintln(&in, i)
	}
	w.ok(t, in.String(), "append", addr, "--fencing-token", "gen-1")
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait() // it was killed
	if f := w.fails(t, cli.ExitUnreachable, "x\n", "append", addr, "--match-seq-num", "500"); f.Outcome != nova.NothingWritten {
		t.Errorf("%+v", f)
	}
	w.begin(t)
	if got := w.ok(t, "", "read", addr); got != in.String() {
		t.Errorf("after the kill there are %d bytes, not %d", len(got), in.Len())
	}
	w.fails(t, exitLost, "x\n", "append", addr, "--match-seq-num", "500")
	holds(t, w.ok(t, "x\n", "append", addr, "--match-seq-num", "500", "--fencing-token", "gen-1"), "1 record appended, 500")
}

// TestAFollowerReportsAnOutage: it prints a notice after a while, and continues when the server is back.
func TestAFollowerReportsAnOutage(t *testing.T) {
	t.Parallel()
	w := serve(t)
	w.ok(t, "", "create", addr)
	// The follower goes through a relay, since another process may take the port of a server that has ended.
	var at atomic.Value
	at.Store(w.env["NOVA_SERVER"])
	relay := testkit.Value(natstest.StartRelay(natstest.Quality{}, func() string { return strings.TrimPrefix(at.Load().(string), "http://") }))
	defer relay.Close()
	var out, errs output
	ctx, stop := context.WithCancel(testkit.Context(t))
	defer stop()
	p := &program{env: func(string) string { return "" }, Stdout: &out, Stderr: &errs, progressAfter: time.Millisecond}
	ended := make(chan int, 1)
	go func() { ended <- p.run(ctx, []string{"read", addr, "-f", "--server", "http://" + relay.Addr()}) }()
	w.ok(t, "a\n", "append", addr)
	testkit.Eventually(t, "read", func() bool { return out.String() == "a\n" })
	at.Store("")
	if code := w.served.end(t); code != cli.ExitOK {
		t.Fatalf("code %d: %s", code, &w.served.err)
	}
	testkit.Eventually(t, "told", func() bool {
		return strings.Contains(errs.String(), "nova: the read will resume when the server is back: ")
	})
	w.begin(t)
	at.Store(w.env["NOVA_SERVER"])
	w.ok(t, "b\n", "append", addr)
	testkit.Eventually(t, "read", func() bool { return out.String() == "a\nb\n" })
	stop()
	if code := testkit.Receive(t, "the follower ends", ended); code != cli.ExitOK {
		t.Errorf("code %d: %s", code, &errs)
	}
}
