//go:build unix

package main

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
)

func TestServeTakesAChangedAuthFile(t *testing.T) {
	t.Parallel()
	secret := t.TempDir()
	update := func(text string) { // as the kubelet does
		dir := t.TempDir()
		testkit.Must(t, os.WriteFile(filepath.Join(dir, "auth.json"), []byte(text), 0o600))
		testkit.Must(t, os.Symlink(dir, filepath.Join(secret, "..next")))
		testkit.Must(t, os.Rename(filepath.Join(secret, "..next"), filepath.Join(secret, "..data")))
	}
	grants := func(token string) string {
		return `{"grants":[{"name":"ingest","token":"` + token + `","namespaces":{"*":["read","append","admin"]}}]}`
	}
	update(grants("leaked"))
	testkit.Must(t, os.Symlink("..data/auth.json", filepath.Join(secret, "auth.json")))
	w := serve(t, "--auth", filepath.Join(secret, "auth.json"), "--log-level", "info")
	w.env["NOVA_TOKEN"] = "leaked"
	w.ok(t, "", "create", addr)
	w.ok(t, "a\n", "append", addr)
	follow := start(t, maps.Clone(w.env), nil, "tail", addr, "-f")
	follow.printed(t, `^a\n$`)

	update(strings.Replace(grants("leaked"), `"leaked"`, "leaked", 1))
	testkit.Eventually(t, "the broken file is logged", func() bool {
		return strings.Contains(w.served.err.String(), "--auth file is unusable")
	})
	w.ok(t, "b\n", "append", addr)
	follow.printed(t, `^a\nb\n$`)

	update(strings.Replace(grants("renewed"), `}]}`, `},]}`, 1))
	if code := follow.wait(t); code != cli.ExitUnreachable {
		t.Errorf("the follower exited with %d, want %d: %s", code, cli.ExitUnreachable, &follow.err)
	}
	holds(t, follow.err.String(), "a known bearer token is needed")
	w.fails(t, cli.ExitUnreachable, "c\n", "append", addr)
	testkit.Eventually(t, "the revoked grant is logged", func() bool {
		return strings.Contains(w.served.err.String(), `no longer grants to [\"ingest\"]`)
	})

	update(grants("renewed"))
	testkit.Eventually(t, "the corrected file is loaded", func() bool {
		return strings.Contains(w.served.err.String(), "loaded the changed --auth file")
	})
	w.env["NOVA_TOKEN"] = "renewed"
	w.ok(t, "c\n", "append", addr)
	if log := w.served.err.String(); strings.Contains(log, "leaked") || strings.Contains(log, "renewed") {
		t.Errorf("the log has a token:\n%s", log)
	}
}
