//go:build unix

package drill

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

const (
	root = "../../.."
	// slack is added to every limit, for a loaded machine.
	slack = time.Minute
)

// bin is the whole PATH of the runbook's commands.
var bin string

func TestMain(m *testing.M) {
	program := map[string]func() error{"router": router, "systemctl": systemctl}[filepath.Base(os.Args[0])]
	if program == nil {
		program = func() (err error) {
			if bin, err = os.MkdirTemp("", "drill"); err != nil {
				return err
			}
			m.Run()
			return os.RemoveAll(bin)
		}
	}
	if err := program(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func buildProgram(args ...string) error {
	build := exec.Command("go", append([]string{"build", "-buildvcs=false", "-ldflags=-s -w", "-o", bin}, args...)...)
	build.Dir = root
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// installFold is the part of install that builds only the command.
var installFold = sync.OnceValue(func() error { return buildProgram("./cmd/fold") })

var install = sync.OnceValue(func() error {
	if err := installFold(); err != nil {
		return err
	}
	if err := buildProgram("-modfile=tools/go.mod", "github.com/nats-io/natscli/nats"); err != nil {
		return err
	}
	self, err := os.Executable()
	err = errors.Join(err, os.Symlink(self, filepath.Join(bin, "router")), os.Symlink(self, filepath.Join(bin, "systemctl")))
	for _, name := range []string{"mv", "date", "df", "chown", "stat", "sh", "cp", "rm", "mkdir", "diff", "wc"} {
		path, lookErr := exec.LookPath(name)
		err = errors.Join(err, lookErr, os.Symlink(path, filepath.Join(bin, name)))
	}
	return err
})

// site is a NATS server with the bucket "edge", and a place for backups.
type site struct {
	*testing.T
	srv    *natstest.Server
	js     jetstream.JetStream
	bucket *natskv.Bucket
	shared string
}

func newSite(t *testing.T) *site {
	t.Parallel()
	s := &site{T: t}
	testkit.Must(s, install())
	s.connect(natstest.New(t, natstest.Options{StartTimeout: slack}))
	return s
}

// connect makes srv the site's server, and creates the bucket on it.
func (s *site) connect(srv *natstest.Server) {
	s.srv, s.shared = srv, s.TempDir()
	nc, err := s.srv.Connect(nats.Timeout(slack), nats.MaxReconnects(-1))
	testkit.Must(s, err)
	s.Cleanup(nc.Close)
	s.js, err = jetstream.New(nc)
	testkit.Must(s, err)
	s.createBucket()
}

func (s *site) ctx() context.Context {
	ctx, cancel := context.WithTimeout(s.Context(), 3*slack)
	s.Cleanup(cancel)
	return ctx
}

func (s *site) createBucket() {
	var err error
	s.bucket, err = natskv.Open(s.ctx(), s.js, "edge", natskv.BucketConfig{})
	testkit.Must(s, err)
}

func (s *site) put(origin string, domains ...string) {
	w, ctx := routesv1fold.NewRouteWriter(s.bucket), s.ctx()
	for _, d := range domains {
		_, err := w.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: d, Origin: origin})
		testkit.Must(s, err)
	}
}

func (s *site) remove(domains ...string) {
	w, ctx := routesv1fold.NewRouteWriter(s.bucket), s.ctx()
	for _, d := range domains {
		testkit.Must(s, w.Delete(ctx, routesv1fold.RouteKey{Tenant: "acme", Domain: d}))
	}
}

func (s *site) await(what string, limit time.Duration, done func() bool) {
	s.Helper()
	testkit.EventuallyWithin(s, limit+slack, what, done)
}

// node is a host with a router.
type node struct {
	*site
	dir string
	env []string

	mu  sync.Mutex
	cmd *exec.Cmd
	url string
}

func (s *site) newNode(env ...string) *node {
	n := &node{site: s, dir: s.TempDir()}
	supervisor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := errors.Join(r.ParseForm(), n.systemctl(strings.Join(r.Form["arg"], " "))); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}))
	n.env = []string{
		"PATH=" + bin, "HOME=" + n.dir, "DRILL_SUPERVISOR=" + supervisor.URL, "NATS_URL=" + s.srv.URL(), "NATS_TIMEOUT=1m",
		"STORE=" + filepath.Join(n.dir, "it's a fold"), "BACKUP=" + s.shared, "ARTIFACTS=file://" + filepath.Join(s.shared, "artifacts"),
	}
	n.env = append(n.env, env...)
	s.Cleanup(func() {
		supervisor.Close()
		_ = n.systemctl("kill --signal=QUIT router")
		if s.Failed() {
			log, _, _ := strings.Cut(n.log(), "SIGQUIT")
			s.Logf("log of the router:\n%s", log)
		}
	})
	testkit.Must(s, n.systemctl("start router"))
	n.sh(`fold status --wait 2m "$STORE"`)
	return n
}

func (n *node) systemctl(args string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch args {
	case "start router":
		return n.start()
	case "stop router":
		return n.stop(syscall.SIGTERM)
	case "restart router":
		return errors.Join(n.stop(syscall.SIGTERM), n.start())
	case "kill --signal=QUIT router":
		_ = n.stop(syscall.SIGQUIT) // it exits with 2
		return nil
	}
	return fmt.Errorf("unexpected: systemctl %s", args)
}

func (n *node) start() error {
	log, err := os.OpenFile(filepath.Join(n.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(filepath.Join(bin, "router"))
	cmd.Dir, cmd.Env, cmd.Stderr = n.dir, n.env, log
	_, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return err
	}
	defer time.AfterFunc(slack, func() { _ = cmd.Process.Kill() }).Stop()
	addr, err := bufio.NewReader(out).ReadString('\n')
	n.cmd, n.url = cmd, "http://"+strings.TrimSpace(addr)
	return err
}

func (n *node) stop(signal os.Signal) error {
	cmd := n.cmd
	n.cmd, n.url = nil, ""
	if cmd == nil {
		return nil
	}
	defer time.AfterFunc(slack, func() { _ = cmd.Process.Kill() }).Stop()
	return errors.Join(cmd.Process.Signal(signal), cmd.Wait())
}

func (n *node) log() string {
	b, _ := os.ReadFile(filepath.Join(n.dir, "log"))
	return string(b)
}

func (n *node) address() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.url
}

func (n *node) get(path string) string {
	n.Helper()
	body, err := n.fetch(path)
	testkit.Must(n, err)
	return body
}

func (n *node) fetch(path string) (string, error) {
	r, err := (&http.Client{Timeout: slack}).Get(n.address() + path)
	if err != nil {
		return "", err
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	return string(b), err
}

// serves waits until the router sends the domains to the origin; "" is no route.
func (n *node) serves(origin string, domains ...string) {
	n.Helper()
	for _, d := range domains {
		n.await(fmt.Sprintf("%s goes to %q", d, origin), 0, func() bool { return n.get("/origin/"+d) == origin })
	}
}

// holds evaluates a condition such as `fold_state{state="live"} == 1` on the router's metrics.
func (n *node) holds(condition string) bool {
	c := regexp.MustCompile(`^(\w+)(?:\{(.*)\})? (==|>|<) (\S+)$`).FindStringSubmatch(condition)
	m := regexp.MustCompile(`(?m)^` + c[1] + `\{.*` + c[2] + `.*\} (\S+)$`).FindStringSubmatch(n.get("/metrics"))
	if m == nil {
		return false
	}
	have, err1 := strconv.ParseFloat(m[1], 64)
	want, err2 := strconv.ParseFloat(c[4], 64)
	testkit.Must(n, errors.Join(err1, err2))
	return map[string]bool{"==": have == want, ">": have > want, "<": have < want}[c[3]]
}

// incident runs cause, and waits for the metric and the log line that the guide gives under the alert's heading. Neither may
// be there before. It returns the output of fold status, which must link to that heading.
func (n *node) incident(alert string, within time.Duration, cause func()) string {
	n.Helper()
	signal := regexp.MustCompile("Metric: `(.*?)`. Log: `(.*?)`").FindStringSubmatch(n.section(alert))
	if signal == nil || n.holds(signal[1]) || strings.Contains(n.log(), signal[2]) {
		n.Fatalf("%s: the signal %q is not in the guide, or is there before the incident", alert, signal)
	}
	cause()
	began := time.Now()
	n.await(signal[0], within, func() bool { return n.holds(signal[1]) && strings.Contains(n.log(), signal[2]) })
	n.Logf("%s: signal after %.1f s, expected within %v", alert, time.Since(began).Seconds(), within)
	status := n.sh(`fold status --timeout 1m "$STORE" || [ $? = 1 ]`)
	n.contains(status, "operating.md#"+strings.ToLower(alert))
	return status
}

func (s *site) contains(text string, parts ...string) {
	s.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			s.Errorf("no %q in:\n%s", part, text)
		}
	}
}

var shellBlock = regexp.MustCompile("(?s)```sh\n(.*?)```")

// runbookPages lists the runbook and the guides that hold its longer procedures.
var runbookPages = []string{"operating.md", "lost-bucket.md", "backups.md", "sites.md", "repair.md"}

// section returns the runbook's text from a heading to the next.
func (s *site) section(heading string) string {
	s.Helper()

	for _, file := range runbookPages {
		guide, err := os.ReadFile(root + "/docs/guides/" + file)
		testkit.Must(s, err)
		if strings.Contains(string(guide), "## "+heading+"\n") {
			return s.sectionOf(file, heading)
		}
	}

	s.Fatalf("none of %v has the heading %q", runbookPages, heading)
	return ""
}

// sectionOf is section for any guide.
func (s *site) sectionOf(file, heading string) string {
	s.Helper()
	guide, err := os.ReadFile(root + "/docs/guides/" + file)
	testkit.Must(s, err)
	_, text, ok := strings.Cut(string(guide), "## "+heading+"\n")
	if !ok {
		s.Fatalf("the guide has no heading %q", heading)
	}
	text, _, _ = strings.Cut(text, "\n##")
	return text
}

// runbook runs shell block i under a heading of the guide, and returns its output.
func (n *node) runbook(heading string, i int) string {
	n.Helper()
	return n.runbookWith(heading, i, "", 0)
}

// runbookWith is runbook with the assignment of a variable, if any, and the exit code to expect.
func (n *node) runbookWith(heading string, i int, assignment string, code int) string {
	n.Helper()
	blocks := shellBlock.FindAllStringSubmatch(n.section(heading), -1)
	if i >= len(blocks) {
		n.Fatalf("%q has only %d shell blocks", heading, len(blocks))
	}
	if code != 0 {
		return n.sh(fmt.Sprintf("%s\n(%s) && exit 1 || [ $? = %d ]", assignment, blocks[i][1], code))
	}
	return n.sh(strings.TrimSpace(assignment + "\n" + blocks[i][1]))
}

func (n *node) sh(script string) string {
	n.Helper()
	out, err := n.try(script)
	testkit.Must(n, err)
	return out
}

// try is sh for a script that may fail.
func (n *node) try(script string) (string, error) {
	n.Helper()
	cmd := exec.CommandContext(n.ctx(), "/bin/sh", "-ec", script)
	cmd.Dir, cmd.Env, cmd.WaitDelay = n.dir, append([]string{"NODES=" + n.address()}, n.env...), slack
	out, err := cmd.CombinedOutput()
	n.Logf("$ %s\n%s", script, out)
	return string(out), err
}
