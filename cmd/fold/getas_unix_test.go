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

func TestGuideChangesAKeyPattern(t *testing.T) {
	testkit.Long(t)
	w, commands := newCopyWorld(t)
	if len(commands) != 3 {
		t.Fatalf("the guide has the commands %q, want one each to copy, to purge and to delete", commands)
	}
	shell := func(script string, code int, parts ...string) {
		t.Helper()
		define := fmt.Sprintf("fold() { %q -test.run='^TestApplyGuide$' -- \"$@\"; }\n", testkit.Value(os.Executable()))
		c := exec.CommandContext(testkit.Context(t), "sh", "-ec", define+script)
		c.Env = append(os.Environ(), asProgram+"=1", "NATS_URL="+w.srv.URL(), "FOLD_SCHEMA="+w.dir+"/proto")
		out, err := c.CombinedOutput()
		if c.ProcessState.ExitCode() != code || strings.Contains(string(out), "s3cret") {
			t.Fatalf("%s: %v, want the code %d and no secret:\n%s", script, err, code, out)
		}
		holdsAll(t, string(out), parts...)
	}

	shell(commands[0], cli.ExitOK, "2 to add", "leaves out the status fields")
	w.expect("get RouteV2 host=a --show-secrets", cli.ExitOK, `"token":"s3cret"`)
	if ttl := testkit.Value(w.bucket.Get(testkit.Context(t), "route.acme.b")).TTL; ttl <= 0 || ttl > time.Hour {
		t.Errorf("the copy has the TTL %v, want the rest of 1h", ttl)
	}

	// A second copy catches up with the writers.
	w.expect(`put Route {"host":"a","tenant":"acme","token":"rotated"}`, cli.ExitOK)
	w.expect("delete Route host=b", cli.ExitOK)
	shell(commands[0], cli.ExitOK, "1 to change, 1 to delete")
	want := map[string]string{"route.acme.a": w.values()["route.a"]}

	w.raw("route.broken", "\xff")
	shell(commands[0], cli.ExitFailed, "tenant: missing")

	w.expect(`put Route {"host":"shop.example","tenant":"acme","token":"s3cret"}`, cli.ExitOK)
	shell(commands[1], cli.ExitOK, "purged")
	shell(commands[2], cli.ExitOK, "2 to delete")
	w.holds(want)
	shell(commands[0], cli.ExitFailed, "refusing to prune")
	w.holds(want)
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
