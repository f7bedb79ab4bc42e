package main

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/fleet"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// fleetNode is a joined fold. Its log may be read once it is closed.
type fleetNode struct {
	*runtime.Fold
	nc    *nats.Conn
	store store.Store
	log   strings.Builder
}

func joinedNode(t *testing.T, js jetstream.JetStream, bucket, name string, labels map[string]string) *fleetNode {
	t.Helper()
	ctx, n := testkit.Context(t), &fleetNode{nc: js.Conn()}
	b, err := natskv.Bind(ctx, js, bucket, natskv.BucketConfig{})
	if err == nil {
		n.store, err = logstore.Open(filepath.Join(t.TempDir(), "fold"), logstore.Options{})
	}
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.NewTextHandler(&n.log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	noAudits := runtime.RepairOptions{AuditEvery: -1} // one would stop a node whose store a test has changed
	builder := runtime.NewBuilder(b, n.store, runtime.Options{Bucket: "test", Logger: log, Repair: noAudits})
	if _, err = ft.RegisterRoute(builder); err == nil {
		n.Fold, err = builder.Start(ctx)
	}
	if err == nil {
		t.Cleanup(func() { _ = n.Close() })
		err = n.WaitHydrated(ctx)
	}
	if err == nil {
		err = fleet.Join(ctx, js, bucket, n.Fold, fleet.Member{Name: name, Labels: labels, Logger: log})
	}
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func TestFleetCommands(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	expect := func(command string, code int, want string) string {
		t.Helper()
		r := run(t, nil, append(strings.Fields(command), "--bucket", "test", "--server", w.srv.URL())...)
		if r.code != code || !strings.Contains(r.out+r.err, want) || strings.Contains(r.out, "\x1b") {
			t.Errorf("fold %s: code %d, want %d and %q:\n%s%s", command, r.code, code, want, r.out, r.err)
		}
		return r.out
	}
	w.put(t, "a")
	expect("wait 1", cli.ExitFailed, "no nodes")
	expect("wait", cli.ExitFailed, "no nodes")
	expect("wait --since=", cli.ExitUsage, "empty mark")
	expect("top", cli.ExitFailed, "run: fold bucket create ")
	var nodes []*fleetNode
	for _, name := range []string{"a", "b", "c"} {
		nc, err := w.srv.Connect()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(nc.Close)
		js, _ := jetstream.New(nc)
		nodes = append(nodes, joinedNode(t, js, "test", name, map[string]string{"id": name, "version": "v1\x1b[2J\n"}))
	}
	mark := strings.TrimSpace(expect("wait --mark", cli.ExitOK, "1@"))
	w.put(t, "a", "b")
	expect("wait --since "+mark, cli.ExitOK, "2 writes: 3 applied\n")
	expect("wait", cli.ExitOK, "up to revision 3: 3 applied\n")
	expect("wait --json", cli.ExitOK, `"head": "3"`)
	expect("wait 3 --where id=b --json", cli.ExitOK, `"served": true`)
	for _, command := range []string{"wait", "top", "verify --fleet"} {
		for _, filter := range []string{"id!=b", "id==b", "id=b,version=v1"} {
			expect(command+" --where "+filter, cli.ExitUsage, "was read as plain text")
		}
	}
	expect("wait 3 --where id:=b", cli.ExitOK, "1 applied")
	expect("wait --current --since 0"+mark[1:], cli.ExitOK, "2 writes: 3 applied\n")
	expect("wait --since 0"+mark[1:], exitSuperseded, "2 writes: 3 applied\n1 write superseded, the first at revision 1\n")
	expect("wait 3", cli.ExitOK, "route.t.b: 3 applied\n  revision 3, written at 2")
	expect("wait 1", exitSuperseded, "1 write superseded")
	expect("verify --fleet", cli.ExitOK, "The rows of 3 nodes agree.")

	lost := &store.Batch{Updates: []kv.Update{{Key: "route.t.b", Op: kv.OpDelete}}}
	if err := nodes[1].store.Apply(testkit.Context(t), lost, nodes[1].Cursor()); err != nil {
		t.Fatal(err)
	}
	expect("verify --fleet", cli.ExitFailed, "route.t.b: no row instead of revision 3, on b\n")
	if _, err := w.bucket.Put(testkit.Context(t), "route.t.b", []byte("\xff"), kv.PutOptions{}); err != nil {
		t.Fatal(err)
	}
	const why = "proto: cannot parse invalid wire-format data\n"
	expect("wait 4", cli.ExitFailed, "rejected route.t.b (VALUE_DECODE): a, b, c\n    "+why)
	expect("wait", cli.ExitFailed, "up to revision 4: 0 applied, 3 rejected\n  rejected route.t.b (VALUE_DECODE): a, b, c\n    "+why+"hint")
	expect("top", cli.ExitOK, "rejected: VALUE_DECODE in route.t.b\n  "+why)
	expect("verify --fleet", cli.ExitFailed, "no row instead of revision 3, on b\n    the newest value is rejected: VALUE_DECODE: "+why)

	nodes[2].nc.Close()
	testkit.Eventually(t, "a wait times out because of c", func() bool { // one may time out before it has read the roster
		r := w.on(t, "wait", "2", "--timeout", "1s", "--bucket", "test")
		if r.code != cli.ExitUnreachable {
			t.Fatalf("a wait for a missing node: code %d\n%s%s", r.code, r.out, r.err)
		}
		return strings.Contains(r.out+r.err, "missing: c\n")
	})
	expect("top", cli.ExitOK, "test: 1 not strictly ready, 2 with problems, 0 fine; revision 4\n")
	expect("fleet forget a", cli.ExitFailed, "is running")
	expect("fleet forget --missing", cli.ExitOK, "Forgot 1 node: c\n")
	expect("wait 2", cli.ExitOK, "route.t.a: 2 applied\n")
	if _, err := w.bucket.Put(testkit.Context(t), "route.t.c", []byte("\xff"), kv.PutOptions{}); err != nil {
		t.Fatal(err)
	}
	expect("wait", cli.ExitFailed, "up to 2 keys, such as:\n    route.t.b\n    route.t.c\n")
	for _, bad := range []string{"wait 0", "wait x", "wait 1 --mark", "wait 1 --current", "wait 1 --where x", "top dir", "verify dir", "verify --fleet dir", "verify --fleet --replay", "fleet forget", "fleet forget a --missing"} {
		expect(bad, cli.ExitUsage, "hint")
	}
}

// frameOf500 has 500 nodes with several causes.
func frameOf500() fleetFrame {
	f := fleetFrame{Bucket: "edge", Time: time.Now()}
	for i := range 500 {
		n := fleet.Node{Name: fmt.Sprintf("edge-%03d", i), Version: "v1.4.2", State: runtime.StateLive, Applied: 1204331, Rows: new(uint64(84210)), Heartbeat: f.Time}
		switch {
		case i%170 == 17:
			n = fleet.Node{Name: n.Name, Version: n.Version, Missing: true, Heartbeat: f.Time.Add(-time.Duration(i) * 3 * time.Second)}
		case i >= 300 && i < 340:
			n.State, n.Problems, n.Applied, n.Rows = runtime.StateWaiting, []string{"FoldWatchDown"}, n.Applied-uint64(i), new(uint64(84190+i%9))
		case i >= 480:
			n.Version, n.Problems, n.Key, n.Code = "v1.5.0", []string{"FoldRejected"}, "route.acme.shop", "VALIDATION"
			n.Detail = "origin: value is required"
		case i == 88:
			n.State, n.Applied, n.Rows = runtime.StateHydrating, 511002, new(uint64(31007))
		}
		f.Nodes = append(f.Nodes, n)
	}
	return f
}

func TestTopFits500NodesOnAScreen(t *testing.T) {
	f := frameOf500()
	lines, _ := f.lines(lineWidth)
	guide, err := os.ReadFile("../../docs/guides/fleet.md")
	if text := strings.Join(lines, "\n"); err != nil || !strings.Contains(string(guide), text) {
		t.Errorf("docs/guides/fleet.md does not show (%v)\n%s", err, text)
	}
	for i := range f.Nodes {
		n := &f.Nodes[i]
		n.Name, n.Version, n.Key = strings.Repeat("界\x1b]0;\n", 9)+n.Name, fmt.Sprint("v0.0.0-20260102030405-\u202e", i%7), "\x1b[2J"
	}
	if piped, _ := f.lines(0); !strings.Contains(strings.Join(piped, "\n"), cli.Cell(f.Nodes[88].Name)) {
		t.Errorf("a pipe does not get a whole name:\n%s", strings.Join(piped, "\n"))
	}
	m := &fleetModel{}
	m.Update(f)
	m.Update(tea.WindowSizeMsg{Width: 80, Height: 24})
	lines, _ = f.lines(lineWidth)
	for _, line := range lines {
		if ansi.StringWidth(line) > 80 || cli.Cell(line) != line {
			t.Errorf("too wide, or not text: %q", line)
		}
	}
	if screen := ansi.Strip(m.View().Content); screen != strings.Join(lines, "\n")+"\nq: quit" {
		t.Errorf("the screen is\n%s", screen)
	}
}

// Each role of a fleet does its work with exactly the printed permissions, and names the subject if one is missing.
func TestServersRunEachFleetRole(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		users, entries := fleetUsers(t)
		p := natstest.NewProcess(t, v, "jetstream {domain: hub}\nauthorization {users: [\n{user: admin, password: p}\n"+entries+"]}")
		for _, u := range users {
			t.Run(strings.TrimSpace(u.name+" "+u.without), func(t *testing.T) {
				t.Parallel()
				work := map[bool]func(*testing.T, *natstest.Process) string{true: u.join, false: u.askFleet}[u.role == "reader,node"]
				got := work(t, p)
				if u.without == "" && got != "" || u.without != "" && strings.Count(got, `to \"`+strings.TrimRight(u.without, "*>")) != 1 {
					t.Errorf("got %s", got)
				}
			})
		}
	})
}

// fleetUsers returns a user for each role, and one for each subject that the role could lack.
func fleetUsers(t *testing.T) (users []roleUser, entries string) {
	for i, u := range []roleUser{{role: "reader,node"}, {role: "observer"}, {role: "operator"}, {role: "reader,node", domain: "hub"}, {role: "operator", domain: "hub"}} {
		var allow natsperm.Permissions
		if err := json.Unmarshal([]byte(printedPermissions(t, "BUCKET", u.role, "--json")), &allow); err != nil {
			t.Fatal(err)
		}
		for j, subject := range slices.Concat([]string{""}, allow.Publish, allow.Subscribe) {
			bestEffort := strings.Contains(subject, "CONSUMER.") || isForKeptRows(subject)
			tested := u.role == "reader,node" && !strings.Contains(subject, "-fleet") && !strings.HasPrefix(subject, "_FOLD") || // with the reader
				u.role == "operator" && !strings.Contains(subject, "PURGE") || subject == "_INBOX.>" // with the observer
			if subject != "" && (bestEffort || tested || u.domain != "") {
				continue
			}
			u.name, u.inbox = fmt.Sprintf("u%d_%d", i, j), "_INBOX"
			u.without = strings.Replace(subject, "BUCKET", u.name, 1)
			publish, subscribe, _ := strings.Cut(printedPermissions(t, u.name, u.role, "--domain", u.domain), "subscribe")
			list := map[bool]*string{true: &publish, false: &subscribe}[j <= len(allow.Publish)]
			*list = strings.Replace(*list, strconv.Quote(u.without), `"none"`, 1)
			users, entries = append(users, u), entries+fmt.Sprintf("{user: %s, password: p, %ssubscribe%s}\n", u.name, publish, subscribe)
		}
	}
	return users, entries
}

// command runs a command on the user's bucket as another user.
func (u roleUser) command(t *testing.T, p *natstest.Process, as roleUser, command string) result {
	return run(t, map[string]string{"NATS_PASSWORD": "p"}, append(strings.Fields(command), "--bucket", u.name, "--server", p.URL(), "--user", as.name, "--domain", as.domain)...)
}

var adminUser = roleUser{name: "admin", inbox: "_INBOX"}

// prepareFleet creates the user's bucket with one row, and its roster.
func (u roleUser) prepareFleet(t *testing.T, p *natstest.Process) {
	b, err := natskv.Open(testkit.Context(t), adminUser.connect(t, p), u.name, natskv.BucketConfig{})
	if err == nil {
		_, err = b.Put(testkit.Context(t), "route.t.a", []byte("\x0a\x01t\x12\x01a"), kv.PutOptions{})
	}
	if r := u.command(t, p, adminUser, "fleet create"); err != nil || r.code != cli.ExitOK {
		t.Fatal(err, r.err)
	}
}

// join runs a node that replaces a dead one and leaves again, and returns its log.
func (u roleUser) join(t *testing.T, p *natstest.Process) string {
	u.prepareFleet(t, p)
	joinedNode(t, adminUser.connect(t, p), u.name, "a", nil).nc.Close()
	js := u.connect(t, p)
	n := joinedNode(t, js, u.name, "a", nil)
	if u.without == "" {
		if r := u.command(t, p, adminUser, "wait 1"); r.code != cli.ExitOK || n.nc.LastError() != nil {
			t.Errorf("%+v, %v", r, n.nc.LastError())
		}
	}
	if err := n.Status().Ready(); err != nil || n.Close() != nil {
		t.Errorf("the fold does not run on: %v", err)
	}
	if u.without == "" {
		u.checkFleetLimits(t, js)
	}
	return n.log.String()
}

// askFleet runs the role's commands, and returns the first error.
func (u roleUser) askFleet(t *testing.T, p *natstest.Process) string {
	u.prepareFleet(t, p)
	joinedNode(t, adminUser.connect(t, p), u.name, "a", nil)
	joinedNode(t, adminUser.connect(t, p), u.name, "b", nil)
	commands := []string{"wait", "wait 1", "top", "verify --fleet"}
	if u.role == "operator" {
		joinedNode(t, adminUser.connect(t, p), u.name, "dead", nil).nc.Close()
		commands = append([]string{"fleet forget dead"}, commands...)
	}
	for _, command := range commands {
		if r := u.command(t, p, u, command+" --json"); r.code != cli.ExitOK {
			return r.out
		}
	}
	u.checkFleetLimits(t, u.connect(t, p))
	return ""
}

// checkFleetLimits checks that the role can't change the bucket or create a stream.
func (u roleUser) checkFleetLimits(t *testing.T, js jetstream.JetStream) {
	for _, subject := range []string{"$KV.%s.row", "$JS.API.STREAM.PURGE.KV_%s", "$JS.API.STREAM.CREATE.KV_%s-fleet", "$JS.API.STREAM.UPDATE.KV_%s-fleet"} {
		if _, err := natsperm.Request(testkit.Context(t), js.Conn(), nats.NewMsg(fmt.Sprintf(subject, u.name))); !strings.Contains(fmt.Sprint(err), "no permission") {
			t.Errorf("%s: %v", subject, err)
		}
	}
}
