//go:build unix

package main

import (
	"encoding/base64"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
)

// expectHidden is expect for a command that must not print the planted secret.
func (w *rowWorld) expectHidden(command string, code int, parts ...string) string {
	w.t.Helper()
	out := w.expect(command, code, parts...)
	if leaks(out) {
		w.t.Errorf("fold %s prints the secret:\n%s", command, out)
	}
	return out
}

func TestSecretsInFlagsAreNotPrinted(t *testing.T) {
	w := newRowWorld(t)
	w.expect("put Route {tenant: t, domain: a}", cli.ExitOK)
	w.file("rows.yaml", "Route: {tenant: t, domain: b}")
	w.sed("s/^domain: a/&\\\nnode_id: b/")
	apply := "apply -y -f " + filepath.Join(w.env["FOLD_SCHEMA"], "rows.yaml") + " FLAG"
	each := func(flag string, code int, parts ...string) {
		for _, command := range []string{
			"put Route FLAG {tenant: t, domain: b}", "edit Route tenant=t domain=a FLAG", "delete Route tenant=t domain=a FLAG", apply, apply + " --json",
		} {
			w.expectHidden(strings.Replace(command, "FLAG", flag+planted, 1), code, parts...)
		}
	}
	each("--token ", cli.ExitFailed, "NATS_TOKEN")
	testkit.Value(w.bucket.InstallFence(testkit.Context(t), "job"))
	each("--token=", cli.ExitFailed, "give --fencing-token")
	for _, flag := range []string{"-token=", "---token=", "--password=", "--creds=-----BEGIN", "--nkey=-----BEGIN", "--tlscert=c --tlskey=-----BEGIN"} {
		each(flag, cli.ExitUsage)
	}
	w.expectHidden("token nats://user:"+planted+"@host", cli.ExitFailed, "nats://***@host")
}

func TestSecretsInAnUnknownAnyAreHidden(t *testing.T) {
	w := newRowWorld(t)
	w.file("proto/rows/v1/rows.proto", rowSchema+`
message Filter { option (fold.v1.table) = {key: "filter.{id}"}; string id = 1; repeated google.protobuf.Any steps = 2; }`)
	field := func(tag byte, value string) string { return string([]byte{tag, byte(len(value))}) + value }
	apply := "apply -f " + filepath.Join(w.env["FOLD_SCHEMA"], "rows.yaml")
	for _, c := range []struct{ table, id, key, value string }{
		{"Filter", "a", "filter.a", field(0x0a, "a") + field(0x12, field(0x0a, "x/Unknown")+field(0x12, field(0x0a, planted)))},
		{"Flag", "1", "flag.a1", `{"extra":{"@type":"x/Unknown","word":"` + planted + `"}}`},
	} {
		w.raw(c.key, c.value)
		w.expect("get --show-secrets "+c.table, cli.ExitOK, base64.StdEncoding.EncodeToString([]byte(c.value)))
		w.expectHidden("get -o table "+c.table, cli.ExitOK, "[REDACTED]")
		w.expectHidden("get "+c.table, cli.ExitOK, `"$raw":"[REDACTED]"`, "no backup", "--show-secrets")
		w.env["EDITOR"] = "grep -q REDACTED"
		w.expectHidden("edit "+c.table+" id="+c.id, cli.ExitOK)

		w.file("rows.yaml", run(t, w.env, "get", c.table, "-o", "yaml").out)
		w.expectHidden(apply+" -y", cli.ExitOK, "1 unchanged")
		w.holds(c.key, c.value)
		w.file("rows.yaml", c.table+": {id: "+c.id+"}")
		w.expectHidden(apply+" -y --force", cli.ExitOK, "can't be decoded")
		if out := w.expect("get "+c.table, cli.ExitOK); strings.Contains(out, "no backup") {
			t.Errorf("a warning, though nothing is hidden:\n%s", out)
		}
	}
}
