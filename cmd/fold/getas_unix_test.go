//go:build unix

package main

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
)

const firstPattern = `syntax = "proto3";
package edge.v1;
import "fold/v1/options.proto";
option (fold.v1.file) = {bucket: "test"};
message Route {
  option (fold.v1.table) = {key: "route.{host}" owner: "session"};
  string host = 1;
  string tenant = 2;
  string token = 3 [debug_redact = true];
  string session = 4;
  bool healthy = 5 [(fold.v1.field).status = true];
}
`

// newCopyWorld returns a world with rows of Route, and with the table that the guide adds. It also returns the guide's
// commands.
func newCopyWorld(t *testing.T) (w *applyWorld, commands []string) {
	w = newApplyWorld(t)
	guide := string(testkit.Value(os.ReadFile("../../docs/guides/schema-changes.md")))
	_, section, _ := strings.Cut(guide, "\n## Changing a key pattern\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, block := range regexp.MustCompile("(?s)```(\\w+)\n(.*?)```").FindAllStringSubmatch(section, -1) {
		if block[1] == "diff" {
			w.file("proto/a.proto", firstPattern+strings.ReplaceAll("\n"+block[2], "\n+", "\n"))
		} else {
			commands = append(commands, block[2])
		}
	}

	w.expect("bucket check test --fix --ttls --yes", cli.ExitOK)
	w.expect(`put Route {"host":"a","tenant":"acme","token":"s3cret","healthy":true}`, cli.ExitOK)
	w.expect(`put Route {"host":"b","tenant":"acme"} --ttl 1h`, cli.ExitOK)
	return w, commands
}

// shell runs a script in the world's folder, and checks its exit code and parts of its output. As in a user's shell,
// a failed command does not end the script.
func (w *applyWorld) shell(script string, code int, parts ...string) {
	w.t.Helper()
	define := fmt.Sprintf("fold() { %q -test.run='^TestApplyGuide$' -- \"$@\"; }\n", testkit.Value(os.Executable()))
	c := exec.CommandContext(testkit.Context(w.t), "sh", "-c", define+script)
	c.Dir = w.dir
	c.Env = append(os.Environ(), asProgram+"=1", "NATS_URL="+w.srv.URL(), "FOLD_SCHEMA="+w.dir+"/proto", "STORE=store")

	out, err := c.CombinedOutput()
	if c.ProcessState.ExitCode() != code || strings.Contains(string(out), "s3cret") {
		w.t.Fatalf("%s: %v, want the code %d and no secret:\n%s", script, err, code, out)
	}
	holdsAll(w.t, string(out), parts...)
}

// The shell blocks of the guide's recipe, in order.
const (
	recipeCopy = iota
	recipeCheck
	recipeDelete
	recipePurge
	recipeRollBack
)

func TestGuideChangesAKeyPattern(t *testing.T) {
	testkit.Long(t)
	w, commands := newCopyWorld(t)
	if len(commands) != recipeRollBack+1 {
		t.Fatalf("the guide has the commands %q, want %d", commands, recipeRollBack+1)
	}
	w.expect(`put Route {"host":"shop.example","tenant":"acme","token":"s3cret"}`, cli.ExitOK)

	// A failed get or apply fails the copy, and the later steps then refuse.
	const diffLacksAFile = 2
	w.raw("route.broken", "\xff")
	before := w.values()
	w.shell(strings.Replace(commands[recipeCopy], " --show-secrets", "", 1), cli.ExitUsage, "has secrets")
	w.shell(commands[recipeCopy], cli.ExitFailed, "tenant: missing")
	w.shell(commands[recipeCheck], diffLacksAFile)
	w.shell(commands[recipeDelete], diffLacksAFile)
	w.holds(before)
	w.remove(t, "route.broken")

	w.shell(commands[recipeCopy], cli.ExitOK, "3 to add", "leaves out the status fields")
	w.shell(commands[recipeCheck], cli.ExitOK)
	w.expect("get RouteV2 host=a --show-secrets", cli.ExitOK, `"token":"s3cret"`)
	if ttl := w.entry(t, "route.acme.b").TTL; ttl <= 0 || ttl > time.Hour {
		t.Errorf("the copy has the TTL %v, want the rest of 1h", ttl)
	}
	if mode := testkit.Value(os.Stat(w.dir + "/rows.jsonl")).Mode(); mode != 0o600 {
		t.Errorf("the file with the secrets has the mode %v, want 0600", mode)
	}

	// The check finds a write to either table, and a second copy catches up.
	w.remove(t, "route.acme.a")
	w.shell(commands[recipeCheck], exitDiffers)
	w.expect(`put Route {"host":"a","tenant":"acme","token":"rotated"}`, cli.ExitOK)
	w.shell(commands[recipeCheck], cli.ExitFailed)
	w.expect("delete Route host=b", cli.ExitOK)
	w.shell(commands[recipeCopy], cli.ExitOK, "1 to add, 0 to change, 1 to delete")
	w.shell(commands[recipeCheck], cli.ExitOK)

	// After the switch, only a write to the old table stops the delete.
	w.expect(`put RouteV2 {"host":"new","tenant":"acme"}`, cli.ExitOK)
	w.expect(`put Route {"host":"late","tenant":"acme"}`, cli.ExitOK)
	before = w.values()
	w.shell(commands[recipeDelete], cli.ExitFailed, `"late"`)
	w.holds(before)
	w.shell("mv now.jsonl copied.jsonl\n"+commands[recipeDelete], cli.ExitOK, "3 to delete")
	w.shell(strings.TrimSpace(commands[recipePurge])+" --force", cli.ExitOK, "purged") // the table has an owner
	w.shell(commands[recipeCopy], cli.ExitFailed, "refusing to prune")
	w.shell("fold apply -f undo.yaml --force --yes", cli.ExitFailed, "2 to add", "skipped") // the purged row
	w.shell("fold apply -f undo.yaml --force --yes --overwrite", cli.ExitOK, "1 to add")
	w.holds(before)

	w.shell(commands[recipeRollBack], cli.ExitOK, "1 to add, 0 to change, 1 to delete")
	w.expect("get Route host=new", cli.ExitOK)
}

func TestGuideMovesEvictedRows(t *testing.T) {
	testkit.Long(t)
	w, commands := newCopyWorld(t)
	guide := string(testkit.Value(os.ReadFile("../../docs/guides/schema-changes.md")))
	_, section, _ := strings.Cut(guide, "\n## Moving evicted rows\n")
	putBack := regexp.MustCompile("(?s)```sh\n(.*?)```").FindStringSubmatch(section)[1]

	w.node(t, w.dir+"/store")
	w.evictFirstRow()
	w.setMaxAge(t, time.Hour)
	w.shell(commands[recipeCopy], cli.ExitOK, "1 to add", "evicted")

	w.shell(putBack, cli.ExitOK, "Wrote 1 ")
	w.shell(commands[recipeCopy], cli.ExitOK, "1 to add")
	w.shell(commands[recipeCheck], cli.ExitOK)
	w.expect("get RouteV2 host=a --show-secrets", cli.ExitOK, `"token":"s3cret"`)
}

// evictFirstRow removes the first row of newCopyWorld without a marker, as a max age does.
func (w *applyWorld) evictFirstRow() {
	ctx := testkit.Context(w.t)
	stream := testkit.Value(w.js.Stream(ctx, "KV_test"))
	testkit.Must(w.t, stream.Purge(ctx, jetstream.WithPurgeSubject("$KV.test.route.a")))
}

func TestGetAsWarnsOnlyIfNodesMayKeepMoreRows(t *testing.T) {
	w, _ := newCopyWorld(t)
	check := func(when string, want bool) {
		t.Helper()
		out := w.world.expect(t, cli.ExitOK, "get", "Route", "--as=Route", "--show-secrets", "--schema", w.dir+"/proto")
		if got := strings.Contains(out, "`fold restore-bucket DIR route. --keep-later"); got != want {
			t.Errorf("%s: warned is %v, want %v:\n%s", when, got, want, out)
		}
	}

	check("before an eviction", false)
	w.evictFirstRow()
	check("in a bucket with only TTLs", false)
	w.setMaxAge(t, time.Hour)
	check("after an eviction", true)
	w.file("proto/a.proto", strings.Replace(firstPattern, `owner: "session"`, "on_age_out: ON_AGE_OUT_DROP", 1))
	check("for a table that drops", false)
}

func TestGetAsLosesNothingInSilence(t *testing.T) {
	w, _ := newCopyWorld(t)
	w.expect("get Route --as RouteV2", cli.ExitUsage, "has secrets", "add --show-secrets")
	w.expect("get Route --as RouteV2 --show-secrets --revisions", cli.ExitUsage, "contradicts")

	w.file("rows", w.expect("get Route", cli.ExitOK))
	w.expectNoWrite("put RouteV2 -f DIR/rows", cli.ExitFailed, "got one of Route", "`fold get Route --as RouteV2 ")

	w.expect(`put Route {"host":"c","session":"session-10-XQ3ZK7MJ2WPA5RTB6NCD"} --force`, cli.ExitOK)
	for _, format := range []string{"jsonl", "json", "yaml"} {
		command := "get Route --as RouteV2 --show-secrets -o " + format
		rows := w.expect(command, cli.ExitOK, "1 row that sessions own", "$ttl")
		w.file("rows", rows)
		w.expectNoWrite("apply -f DIR/rows --dry-run", exitDiffers, "2 to add", "+ RouteV2")
	}
}

func TestRemainingTTL(t *testing.T) {
	for age, want := range map[time.Duration]time.Duration{
		-time.Minute:            time.Hour,
		1200 * time.Millisecond: time.Hour - time.Second,
		time.Hour:               time.Second,
		2 * time.Hour:           time.Second,
	} {
		if got := remainingTTL(time.Hour, age); got != want {
			t.Errorf("at the age %v, 1h leaves %v, want %v", age, got, want)
		}
	}
}
