package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
)

func printedPermissions(t *testing.T, bucket, role string, flags ...string) string {
	t.Helper()
	r := run(t, nil, append([]string{"permissions", "--bucket", bucket, "--role", role}, flags...)...)
	if r.code != cli.ExitOK {
		t.Fatalf("code %d: %s", r.code, r.err)
	}
	return r.out
}

func TestPermissionsPage(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/permissions.md")
	if err != nil {
		t.Fatal(err)
	}
	if want := printedPermissions(t, "edge", "reader"); !strings.Contains(string(page), want) {
		t.Errorf("docs/reference/permissions.md does not show\n%s", want)
	}
}

func TestPermissionsForNSCSurviveTheShell(t *testing.T) {
	const name = `o'neil "$HOME"`
	command := printedPermissions(t, "a,b", "reader,fencer", "--format", "nsc", "--user", name)
	out, err := exec.CommandContext(testkit.Context(t), "sh", "-c", `nsc() { printf '%s|' "$@"; }; `+command).CombinedOutput()
	for _, want := range []string{"edit|user|--name|" + name + "|", "|$KV.a._fold.>|", "|$JS.API.CONSUMER.CREATE.KV_b.>|", "|--allow-sub|_INBOX.>|"} {
		if err != nil || strings.Count(string(out), want) != 1 {
			t.Errorf("%v: %s, want %s once", err, out, want)
		}
	}
}
