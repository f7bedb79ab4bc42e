//go:build unix

package tutorial

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
)

const (
	page = "../../../docs/start.md"
	// folder is the one that the page's first command makes and goes to.
	folder = "edge"
	// shownAddr is where the router of the page listens.
	shownAddr = "127.0.0.1:18080"
	// shownNATS is the page's NATS server. It avoids the default port, where the reader may have a real one.
	shownNATS = "127.0.0.1:14222"
	// compiling and running bound one block. How long Go compiles says nothing of the product, so that bound only has to name
	// the block before make's timeout of 30 minutes ends the tests.
	compiling, running = 25 * time.Minute, 2 * time.Minute
)

func pageSteps(t *testing.T) []step {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	steps, err := parse(string(text))
	if err != nil {
		t.Fatalf("%s: %v", page, err)
	}
	if len(steps) < 15 {
		t.Fatalf("%s has %d steps", page, len(steps))
	}
	return steps
}

// TestTutorial runs the page.
func TestTutorial(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	sh := play(t, stableDir(t), pageSteps(t))

	// A tidy go.mod lists the modules that the reader's packages and tools import.
	ctx, cancel := context.WithTimeout(t.Context(), running)
	defer cancel()
	deps, err := sh.run(ctx, step{commands: "go list -deps ./... tool"})
	all := strings.Join(deps, "\n")
	if err != nil || !strings.Contains(all, module+"/cmd/protoc-gen-fold") {
		t.Fatalf("go list: %v\n%s\n%s", err, all, sh.errors())
	}
	if sdk := cloudSDK.FindString(all); sdk != "" {
		t.Errorf("the reader's module depends on %s", sdk)
	}
}

// play runs steps in a new shell in dir, with more variables in its environment.
func play(t *testing.T, dir string, steps []step, env ...string) *shell {
	t.Helper()
	sh := startShell(t, dir, env)
	for _, s := range steps {
		began := time.Now()
		bound := running
		if s.compiles() {
			bound = compiling
		}
		ctx, cancel := context.WithTimeout(t.Context(), bound)
		err := sh.do(ctx, dir, s)
		cancel()
		if err != nil {
			t.Fatalf("%s:%d: %v\nstandard error:\n%s", page, s.line, err, sh.errors())
		}
		t.Logf("line %d: %v", s.line, time.Since(began).Round(time.Millisecond))
	}
	if log, err := os.ReadFile(sh.stderr); err != nil || warning.Match(log) {
		t.Errorf("init or go generate printed %q: %v", warning.Find(log), err)
	}
	return sh
}

var warning = regexp.MustCompile("buf is not installed|too old for go generate")

var cloudSDK = regexp.MustCompile(`(?m)^(cloud\.google\.com|google\.golang\.org/api|github\.com/(aws|Azure)|gocloud\.dev)/.*`)

// TestAddresses checks the programs' default addresses, which TestTutorial overrides.
func TestAddresses(t *testing.T) {
	var all []string
	addr := regexp.MustCompile(`"\S*:\d+"`)
	for _, s := range pageSteps(t) {
		all = append(all, addr.FindAllString(s.text, -1)...)
	}
	want := fmt.Sprintf("%[1]q %[1]q %[2]q", "nats://"+shownNATS, shownAddr)
	if got := strings.Join(all, " "); got != want {
		t.Errorf("the programs use %s, want %s", got, want)
	}
}

// shell is a shell that is given one block after another.
type shell struct {
	stdin  io.Writer
	lines  chan string // of the standard output; closed at its end
	stderr string      // a file
	nats   string      // the file of the server's address
	router string      // the file of the router's address
	blocks int
}

func startShell(t *testing.T, dir string, env []string) *shell {
	t.Helper()
	sh := &shell{
		lines: make(chan string, 1000), stderr: filepath.Join(dir, "stderr"),
		nats: filepath.Join(dir, "nats.addr"), router: filepath.Join(dir, "router.addr"),
	}
	checkout, err := filepath.Abs(repository)
	if err != nil {
		t.Fatal(err)
	}
	stderr, err := os.Create(sh.stderr)
	if err != nil {
		t.Fatal(err)
	}
	defer stderr.Close()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	goPath := t.TempDir()           // for go install
	cmd := exec.Command("sh", "-e") // the first command that fails ends it
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, w, stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Env = append(os.Environ(),
		"PATH="+standIns(t)+string(os.PathListSeparator)+os.Getenv("PATH"), "GOWORK=off",
		"EDGE_NATS=nats://"+startProxy(t, sh.nats), "EDGE_LISTEN=127.0.0.1:0",
		envRepository+"="+checkout, envNATS+"="+sh.nats, envRouter+"="+sh.router,
		"GOPATH="+goPath, "GOBIN="+filepath.Join(goPath, "bin"), "GOMODCACHE="+goOutput(t, "env", "GOMODCACHE"),
		testkit.GoFlags("-ldflags=-w"), // linking is faster without debug information
		"GOPROXY="+goProxy(t), "GOSUMDB=off")
	cmd.Env = append(cmd.Env, env...)
	if sh.stdin, err = cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(cmd.Start(), w.Close()); err != nil {
		t.Fatal(err)
	}
	read := make(chan struct{})
	go func() {
		defer close(read)
		sh.read(t.Context(), r)
	}()
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // what it started in the background, too
		_ = cmd.Wait()
		<-read
		_ = r.Close()
	})
	return sh
}

// standIns is a folder in which the test binary has the names of commands.
func standIns(t *testing.T) string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for _, name := range []string{"nats-server", "curl"} {
		if err := os.Symlink(self, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink(pinnedBuf(t), filepath.Join(dir, "buf")); err != nil {
		t.Fatal(err)
	}
	return dir
}

// read notes where the router listens, and passes its line on as the page has it. It reads to the end, whether there is
// still somebody to pass lines on to or not.
func (sh *shell) read(ctx context.Context, r io.Reader) {
	defer close(sh.lines)
	for lines := bufio.NewScanner(r); lines.Scan(); {
		line := lines.Text()
		if addr, ok := strings.CutPrefix(line, "serving on http://"); ok {
			if err := writeWhole(sh.router, addr); err != nil {
				line = err.Error()
			} else {
				line = strings.Replace(line, addr, shownAddr, 1)
			}
		}
		select {
		case sh.lines <- line:
		case <-ctx.Done():
		}
	}
}

func (sh *shell) do(ctx context.Context, dir string, s step) error {
	if s.file != "" {
		file := filepath.Join(dir, folder, filepath.FromSlash(s.file))
		if s.fromInit {
			text, err := os.ReadFile(file)
			if err == nil && string(text) != s.text {
				err = fmt.Errorf("init wrote another %s than the page shows:\n%s", s.file, text)
			}
			return err
		}
		if _, err := os.Stat(filepath.Dir(file)); err != nil {
			return fmt.Errorf("no command has made the folder of %s: %w", s.file, err)
		}
		return os.WriteFile(file, []byte(s.text), 0o600)
	}
	var err error
	_ = testkit.Poll(ctx, func() bool { // err says more than the end of ctx
		var have []string
		if have, err = sh.run(ctx, s); err != nil {
			return true
		}
		err = differ(s.prints, have)
		return err == nil || !s.asksOnly() // what a step asks for may become so a moment later
	})
	if err == nil && s.startsServer() {
		return sh.waitForServer(ctx)
	}
	return err
}

// run gives the shell one block, and waits until it is done and has printed as many lines as the page has. Those of a
// program in the background may come later.
func (sh *shell) run(ctx context.Context, s step) (have []string, err error) {
	sh.blocks++
	done := fmt.Sprintf("block %d is done", sh.blocks)
	if _, err := fmt.Fprintf(sh.stdin, "%s\necho '%s'\n", s.commands, done); err != nil {
		return nil, err
	}
	for ended := false; !ended || len(have) < len(s.prints) && !s.asksOnly(); {
		select {
		case line, ok := <-sh.lines:
			switch {
			case !ok:
				return nil, fmt.Errorf("a command fails; until then it prints\n%s", strings.Join(have, "\n"))
			case line == done:
				ended = true
			default:
				have = append(have, line)
			}
		case <-ctx.Done():
			return nil, fmt.Errorf("%w; until then it prints\n%s", ctx.Err(), strings.Join(have, "\n"))
		}
	}
	return have, nil
}

func (sh *shell) waitForServer(ctx context.Context) error {
	err := testkit.Poll(ctx, func() bool {
		_, err := os.Stat(sh.nats)
		return err == nil
	})
	if err != nil {
		return fmt.Errorf("the server does not start: %w", err)
	}
	return nil
}

// errors is the end of what was printed on the standard error.
func (sh *shell) errors() string {
	text, err := os.ReadFile(sh.stderr)
	if err != nil {
		return err.Error()
	}
	return string(text[max(0, len(text)-8000):])
}

// startProxy leads to the server whose address is in a file, and to none while there is no file.
func startProxy(t *testing.T, file string) (addr string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
		all.Wait()
	})
	all.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			all.Go(func() { forward(client, file) })
		}
	})
	return l.Addr().String()
}

// forward carries bytes both ways until one side has ended.
func forward(client net.Conn, file string) {
	defer client.Close()
	addr, err := os.ReadFile(file)
	if err != nil {
		return
	}
	server, err := net.DialTimeout("tcp", string(addr), time.Minute)
	if err != nil {
		return
	}
	defer server.Close()
	ended := make(chan struct{}, 2)
	carry := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		ended <- struct{}{}
	}
	go carry(server, client)
	go carry(client, server)
	<-ended
}
