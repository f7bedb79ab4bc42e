//go:build unix

package main

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestATableAndItsFieldsSelectTheRowsOfAStore(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	env := map[string]string{"NATS_URL": w.srv.URL(), "FOLD_SCHEMA": "../../internal/testkit/foldtest/proto/foldtest/v1"}
	w.put(t, "foo", "foobar")
	f, _, path := w.journaling(t, storeLog, t.TempDir())
	w.awaitAll(t, f)
	expect := func(command string, code int, want string) string {
		t.Helper()
		r := run(t, env, strings.Fields(strings.Replace(command, "DIR", path, 1))...)
		if r.code != code || !strings.Contains(r.out+r.err, want) || strings.Contains(r.out, "foobar") != strings.Contains(want, "foobar") {
			t.Fatalf("fold %s: code %d, want %d and %q:\n%s%s", command, r.code, code, want, r.out, r.err)
		}
		return r.out
	}
	expect("rows DIR Route", cli.ExitOK, `"domain":"foobar"`)
	expect("rows DIR Route domain=foo", cli.ExitOK, `"domain":"foo"`)
	expect("rows DIR route.", cli.ExitOK, `\x06foobar`)
	expect("rows DIR Rout", cli.ExitUsage, "did you mean Route")
	expect("rows DIR Settings", cli.ExitUsage, "the store has no table")
	expect("rows DIR other.v1.Route", cli.ExitUsage, "no table")
	holdsAll(t, run(t, env, "rows", path, "settings").err, `no NATS key in the store begins with "settings"`)
	expect("repair --explain DIR", cli.ExitOK, "resume")

	w.remove(t, "route.t.foo", "route.t.foobar")
	w.awaitAll(t, f)
	expect("log DIR Route domain=foo", cli.ExitOK, "delete\troute.t.foo\t")
	undo := commandsIn(t, expect("revert DIR Route tenant=t domain=foo --to 2 --yes", cli.ExitOK, "Wrote 1 row"), 1)[0]
	w.awaitAll(t, f)
	holdsAll(t, paste(t, env, undo, "--yes"), "Wrote 1 row", "Route tenant=t domain=foo")

	for _, command := range []string{"log DIR Nothing", "revert DIR Nothing --to 2 --yes"} {
		expect(command, cli.ExitFailed, "no table")
	}
}
