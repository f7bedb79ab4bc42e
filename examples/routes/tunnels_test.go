//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/typedfold/fold/examples/internal/exampletest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/foldhttp"
)

const asCommand = "ROUTES_TEST_AS_COMMAND"

// TestMain runs the command instead of the tests in a child process.
func TestMain(m *testing.M) {
	if os.Getenv(asCommand) == "" {
		os.Exit(m.Run())
	}
	main()
}

// process is the command in a process of its own. Stopping it sends SIGTERM.
type process struct {
	*exampletest.Command
	kill    func()
	started <-chan *os.Process
}

func startProcess(t *testing.T, socket *os.File, args ...string) process {
	killed, kill := context.WithCancel(context.Background())
	started := make(chan *os.Process, 1)
	c := exampletest.Start(t, func(ctx context.Context, stdout, stderr io.Writer) error {
		cmd := exec.CommandContext(killed, os.Args[0], args...)
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), asCommand+"=1", "TMPDIR="+t.TempDir()), stdout, stderr
		if socket != nil {
			cmd.ExtraFiles = []*os.File{socket}
		}
		if err := cmd.Start(); err != nil {
			return err
		}
		started <- cmd.Process
		defer context.AfterFunc(ctx, func() { _ = cmd.Process.Signal(syscall.SIGTERM) })()
		return cmd.Wait()
	})
	p := process{c, func() { kill(); _ = c.End(t) }, started}
	t.Cleanup(func() {
		p.kill()
		if t.Failed() {
			t.Logf("%q:\n%s%s", args, &c.Stdout, &c.Stderr)
		}
	})
	return p
}

// TestTunnels kills an edge node and the controller, and replaces the router, all under traffic in which no request may fail.
func TestTunnels(t *testing.T) {
	testkit.Long(t)
	t.TempDir() // its cleanup must follow those of the processes
	url := natstest.New(t).URL()
	node := func(role, name string, args ...string) process {
		return startProcess(t, nil, append([]string{role, "--server", url, "--name", name, "--ttl", "3s"}, args...)...)
	}
	red, blue, green := origin("red"), origin("blue"), origin("green")
	defer func() { red.Close(); blue.Close(); green.Close() }()
	e1 := node("edge", "e1", "web="+red.URL)
	// The TTL of e2 outlasts the test. So no stall ends its session, and only its clean stop can delete its tunnels.
	e2 := node("edge", "e2", "--ttl", "10m", "web="+blue.URL, "api="+green.URL)
	c1 := node("controller", "c1", "*.shop.example/=web", "*.shop.example/old=api")
	for _, p := range []process{e1, e2, c1} {
		p.Printed(t, regexp.MustCompile("registered|leads"))
	}
	c2 := node("controller", "c2", "*.shop.example/=web", "*.shop.example/api=api")
	c2.Printed(t, regexp.MustCompile("controller c2 stands by"))

	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	socket, err := l.File()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = socket.Close(), l.Close() }()
	startRouter := func() (_ process, dir string) {
		dir = t.TempDir()
		p := startProcess(t, socket, "serve", "--server", url, "--listen", "fd:3", "--admin", "127.0.0.1:0", "--tunnels", dir, "--grace", "25s")
		p.Printed(t, addresses)
		return p, dir
	}
	first, dir := startRouter()
	front := "http://" + l.Addr().String()
	served := startTraffic(t, front)
	reaches := func(path, want string) {
		t.Helper()
		testkit.Eventually(t, path+" reaches "+want, func() bool {
			_, body := exampletest.Fetch(t, front+path, "EU.shop.example:443")
			return regexp.MustCompile("^origin (" + want + ")").MatchString(body)
		})
	}
	reaches("/", "red")
	reaches("/", "blue")
	reaches("/old/cart", "green")

	e1.kill()
	red.Close()
	testkit.Eventually(t, "the dead node's tunnel is deleted", func() bool {
		tunnels := 0
		_, err := foldhttp.NewClient(filepath.Join(dir, "tunnels")).Rows(t.Context(), "tunnel.", func(foldhttp.Row) error { tunnels++; return nil })
		return err == nil && tunnels == 2
	})

	c1.kill()
	c2.Printed(t, regexp.MustCompile("leads"))
	reaches("/api/cart", "green")
	reaches("/old/cart", "blue")

	startRouter()
	if err := first.End(t); err != nil {
		t.Errorf("the old router ends with %v", err)
	}
	before := served.count.Load()
	testkit.Eventually(t, "the new router serves", func() bool { return served.count.Load() > before+100 })
	served.stop()

	if err := e2.End(t); err != nil {
		t.Errorf("the edge node ends with %v", err)
	}
	testkit.Eventually(t, "a clean stop deletes the tunnels", func() bool {
		code, _ := exampletest.Fetch(t, front, "eu.shop.example")
		return code == http.StatusServiceUnavailable
	})
}

func TestADrainingRouterIsNotReadyAndTakesNewConnections(t *testing.T) {
	testkit.Long(t)
	t.TempDir() // its cleanup must follow that of the process
	p := startProcess(t, nil, "serve", "--server", natstest.New(t).URL(),
		"--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--drain", "1h")
	at := p.Printed(t, addresses)
	p.Stop()
	testkit.Eventually(t, "the router warns its load balancer", func() bool {
		code, body := exampletest.Fetch(t, "http://"+at[2]+"/readyz", "")
		return code == http.StatusServiceUnavailable && body == "shutting down"
	})
	if code, _ := exampletest.Fetch(t, "http://"+at[1], "nobody.example"); code != http.StatusNotFound {
		t.Errorf("a request gets %d", code)
	}
}

func TestARouterSurvivesSIGHUP(t *testing.T) {
	testkit.Long(t)
	t.TempDir() // its cleanup must follow that of the process
	p := startProcess(t, nil, "serve", "--server", natstest.New(t).URL(),
		"--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--drain", "0")
	p.Printed(t, addresses)
	testkit.Must(t, testkit.Receive(t, "the process", p.started).Signal(syscall.SIGHUP))
	if err := p.End(t); err != nil {
		t.Errorf("after SIGHUP and SIGTERM: %v", err)
	}
}

type traffic struct {
	count atomic.Int64
	stop  func()
}

// startTraffic sends requests until stop, on new and on reused connections. One that fails fails the test.
func startTraffic(t *testing.T, url string) *traffic {
	var senders sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	tr := &traffic{stop: func() { cancel(); senders.Wait() }}
	t.Cleanup(tr.stop)
	for _, reuse := range []bool{true, false} {
		c := &http.Client{Transport: &http.Transport{DisableKeepAlives: !reuse}, Timeout: testkit.Patience}
		senders.Go(func() {
			defer c.CloseIdleConnections()
			for tick := time.Tick(2 * time.Millisecond); ctx.Err() == nil; <-tick {
				if err := fetchShop(c, url); err != nil {
					t.Errorf("after %d requests: %v", tr.count.Load(), err)
					return
				}
				tr.count.Add(1)
			}
		})
	}
	return tr
}

func fetchShop(c *http.Client, url string) error {
	req, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	req.Host = "eu.shop.example"
	res, err := c.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err == nil && !strings.HasPrefix(string(body), "origin ") {
		err = fmt.Errorf("%s: %s", res.Status, body)
	}
	return err
}
