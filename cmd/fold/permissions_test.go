package main

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/natsperm"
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
	table := func(rights []natsperm.Right) string {
		text := "|---|\n"
		for _, r := range rights {
			text += fmt.Sprintf("| `%s` | %s | %s |\n", r.Subject, strings.NewReplacer("[", "", "]", "", " ", ", ").Replace(fmt.Sprint(r.Roles)), r.Purpose)
		}
		return text + "\n"
	}
	for _, want := range []string{
		table(natsperm.Rights("edge")), table(natsperm.FleetRights("edge")), table(natsperm.HealRights("edge")),
		table(natsperm.HeartbeatRights("edge")),
		printedPermissions(t, "edge", "reader"), printedPermissions(t, "edge", "fencer", "--format", "nsc"),
	} {
		if !strings.Contains(string(page), want) {
			t.Errorf("docs/reference/permissions.md does not show\n%s", want)
		}
	}
	for _, r := range natsperm.SetupRights("edge") {
		row := fmt.Sprintf("| `%s` | %s |", r.Subject, r.Purpose)
		forAll := regexp.MustCompile(`(KV|OBJ)_edge-\w+`).ReplaceAllString(row, "SIDE")
		if !strings.Contains(string(page), row) && !strings.Contains(string(page), forAll) {
			t.Errorf("docs/reference/permissions.md does not show\n%s", row)
		}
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
