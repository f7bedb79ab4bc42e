//go:build unix

package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// paste has a shell split a printed command, runs it with more arguments, and returns its output. The command must succeed.
func paste(t *testing.T, env map[string]string, command string, more ...string) string {
	t.Helper()
	words, err := exec.CommandContext(testkit.Context(t), "sh", "-uc", `fold() { printf '%s\n' "$@"; }; `+command).Output()
	testkit.Must(t, err)
	r := run(t, env, append(strings.Split(strings.TrimSpace(string(words)), "\n"), more...)...)
	if r.code != cli.ExitOK {
		t.Fatalf("%s: code %d\n%s%s", command, r.code, r.out, r.err)
	}
	return r.out
}

// commandsIn returns the n commands that an output must have.
func commandsIn(t *testing.T, output string, n int) []string {
	t.Helper()
	commands := printedCommands(output)
	if len(commands) != n {
		t.Fatalf("want %d commands, got %q in\n%s", n, commands, output)
	}
	return commands
}

func TestPastedCommandsGoWhereTheFirstWent(t *testing.T) {
	staging := newRowWorld(t)
	production := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	before := production.state(t)
	dir := filepath.Join(t.TempDir(), "it's $a; `b`")
	testkit.Must(t, os.Rename(staging.env["FOLD_SCHEMA"], dir))
	env := map[string]string{"NATS_URL": production.srv.URL(), "TMPDIR": dir, "EDITOR": "sed -i.bak s/first/mine/"}
	onCanary := func(args ...string) string {
		r := run(t, env, append(args, "--server", staging.srv.URL(), "--bucket", "canary", "--schema", dir)...)
		return r.out + r.err
	}
	follow := func(output string, more ...string) string {
		t.Helper()
		return paste(t, env, commandsIn(t, output, 1)[0], more...)
	}
	const row = "{tenant: t, domain: a b, node_id: first}"
	follow(onCanary("get", "Route"), "--with", "none")
	holdsAll(t, onCanary("put", "Route", row, "--token", "x"), "run the command without one")
	holdsAll(t, onCanary("put", "Route", row), "created")
	holdsAll(t, follow(onCanary("get", "Route", "tenant=t", "domain=none", "--json")), "first")
	holdsAll(t, follow(onCanary("put", "Route", row, "--if-revision", "9")), "first", "$revision")
	holdsAll(t, follow(onCanary("put", "Route", row, "--wait")), "canary") // the library's hint for a missing roster

	file := filepath.Join(dir, "rows.yaml")
	testkit.Must(t, os.WriteFile(file, []byte("Route:\n- {tenant: t, domain: a b, node_id: trial}\n"), 0o600))
	holdsAll(t, onCanary("apply", "-f", file, "--yes", "--token", "x"), "run the command without one")
	staging.expect("fence canary job", 0)
	holdsAll(t, follow(onCanary("apply", "-f", file, "--yes", "--json")), "job")
	follow(onCanary("apply", "-f", file, "--yes", "--fencing-token", "job", "--undo", filepath.Join(dir, "undo.yaml")), "--yes")
	holdsAll(t, onCanary("get", "Route"), "first")

	refused := commandsIn(t, onCanary("edit", "Route", "tenant=t", "domain=a b"), 2)
	paste(t, env, refused[1], "--yes", "--fencing-token", strings.TrimSpace(paste(t, env, refused[0])))
	holdsAll(t, onCanary("get", "Route"), "mine")

	checked := run(t, env, "bucket", "check", "canary", "--history", "5", "--json", "--server", staging.srv.URL())
	for _, command := range printedCommands(checked.out) {
		paste(t, env, command)
	}
	staging.expect("bucket check canary --history 5", 0)
	if now := production.state(t); now != before {
		t.Errorf("production was %s, and is %s", before, now)
	}
}

func TestPrefixThatTakesANeighbourIsRefused(t *testing.T) {
	for _, verb := range []string{"revert --to 3", "put-back", "restore-bucket --overwrite"} {
		t.Run(strings.Fields(verb)[0], func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
			env := map[string]string{"NATS_URL": w.srv.URL()}
			w.put(t, "foo", "foobar", "food")
			f, _, path := w.journaling(t, storeLog, t.TempDir())
			if !strings.HasPrefix(verb, "revert") {
				path, _ = w.fold(t, storeLog)
			}
			w.remove(t, "route.t.foo", "route.t.foobar")
			w.awaitAll(t, f)
			args := append(strings.Fields(verb), "--yes", path)
			w.expect(t, 0, slices.Concat(args, []string{"route.t", "--dry-run"})...)
			meanings := commandsIn(t, w.expect(t, cli.ExitUsage, append(args, "route.t.foo")...), 2)
			for i, key := range []string{"route.t.foo", "route.t.foobar"} {
				if e := w.entry(t, key); !e.IsTombstone() {
					t.Fatalf("%s is back before %s", key, meanings[i])
				}
				holdsAll(t, paste(t, env, meanings[i]), "Wrote 1 ")
				if e := w.entry(t, key); e.IsTombstone() {
					t.Fatalf("%s is not back after %s", key, meanings[i])
				}
				w.awaitAll(t, f)
			}
		})
	}
}

func TestRevertOfOneTenantAndItsUndo(t *testing.T) {
	t.Parallel()
	w := abc(t)
	env := map[string]string{"NATS_URL": w.srv.URL()}
	f, _, path := w.journaling(t, storeLog, t.TempDir())
	w.route(t, "a", "bad")
	w.raw(t, "route.t2.a", "\xff")
	w.awaitAll(t, f)
	holdsAll(t, paste(t, env, commandsIn(t, w.expect(t, 1, "revert", path, "--to=99"), 1)[0]), "bad")
	narrow := commandsIn(t, w.expect(t, cli.ExitUsage, "revert", path, "route.t", "--to=3", "-y"), 2)[0]
	holdsAll(t, narrow, " route.t. ")
	reverted := paste(t, env, narrow)
	holdsAll(t, reverted, "Wrote 1 row")
	w.awaitAll(t, f)
	paste(t, env, commandsIn(t, reverted, 1)[0], "--yes")
	holdsAll(t, string(w.entry(t, "route.t.a").Value), "bad")
}

func TestRevertNamesDeletedRowsBeforeItAsks(t *testing.T) {
	t.Parallel()
	w := abc(t)
	f, _, path := w.journaling(t, storeLog, t.TempDir())
	for i := range revertExamples { // these fill the difference that is shown
		w.route(t, fmt.Sprint("a", i), "bad")
	}
	w.route(t, "a", "bad")
	w.remove(t, "route.t.b", "route.t.c")
	w.awaitAll(t, f)
	var out bytes.Buffer
	p := &program{env: func(string) string { return "" }, Stdout: &out, Stderr: &out, progressAfter: time.Hour}
	p.keyboard = strings.NewReader("n\n")
	p.run(testkit.Context(t), []string{"revert", path, "--to=3", "--server", w.srv.URL()})
	holdsAll(t, out.String(), "2 deleted rows come back: route.t.b, route.t.c\n", "not confirmed")
}

func TestTheHintOfAFailedEditKeepsTheStatusAndTheTTL(t *testing.T) {
	w := newApplyWorld(t)
	w.site("", siteFields)
	w.configure(func(c *jetstream.StreamConfig) { c.AllowMsgTTL = true })
	w.putSite("{id: a, origin: first, state: up, $ttl: 1h}")
	env := map[string]string{"NATS_URL": w.srv.URL(), "FOLD_SCHEMA": w.dir + "/proto", "TMPDIR": w.dir, "EDITOR": "sed -i.bak s/first/mine/"}
	failed := run(t, env, "edit", "Site", "id=a", "--token", "wrong")
	holdsAll(t, paste(t, env, commandsIn(t, failed.err, 1)[0]), "edited", "expires at")
	w.expect("get Site", cli.ExitOK, `"origin":"mine","state":"up"`)
}

func TestATimeFromTheLogIncludesItsWrite(t *testing.T) {
	t.Parallel()
	w := abc(t)
	f, _, path := w.journaling(t, storeLog, t.TempDir())
	w.route(t, "a", "good")
	w.awaitAll(t, f) // the bucket keeps only the last value, so the node could miss this one
	w.route(t, "a", "bad")
	w.awaitAll(t, f)
	good, _, _ := strings.Cut(w.expect(t, 0, "log", path, "route.t.a"), "\t")
	w.expect(t, 0, "revert", path, "--to", good, "--yes")
	holdsAll(t, string(w.entry(t, "route.t.a").Value), "good")
}

func TestATableIsNotTakenForAPrefix(t *testing.T) {
	t.Parallel()
	w := abc(t)
	_, _, path := w.journaling(t, storeLog, t.TempDir())
	holdsAll(t, w.expect(t, cli.ExitUsage, "put-back", path, "Route", "--yes"), `no key begins with "Route"`)
	holdsAll(t, w.expect(t, cli.ExitFailed, "restore-bucket", path, "Route", "--yes"), `begins with "Route"`)
	holdsAll(t, run(t, map[string]string{"FOLD_SCHEMA": t.TempDir()}, "log", path, "Route").err, "proto")
}
