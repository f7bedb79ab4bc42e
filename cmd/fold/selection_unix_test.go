//go:build unix

package main

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestAPrefixThatIsNotEscapedGetsACommandThatFindsTheRow(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	w.put(t, "amazon", "eu-west", "a.example")
	path, _ := w.fold(t, storeLog)

	for prefix, key := range map[string]string{
		"route.t.amazon":  "route.t.amaz-on",
		"route.t.eu-west": "route.t.eu/2Dwest",
	} {
		command := commandsIn(t, w.expect(t, cli.ExitOK, "rows", path, prefix), 1)[0]
		holdsAll(t, paste(t, nil, command), key+"\t")
	}

	for _, prefix := range []string{"route.t.a.example", "route.t.b/2Eexample."} {
		out := w.expect(t, cli.ExitOK, "rows", path, prefix)
		if !strings.Contains(out, "is written /2E\n") {
			t.Errorf("%s: got %s\nwant the escape of a dot, and no command", prefix, out)
		}
	}
}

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
	for _, verb := range []string{"rows", "log"} {
		for _, filter := range []string{"tenant==t", "domain==foo", "tenant=t,domain=foo"} {
			expect(verb+" DIR Route "+filter, cli.ExitOK, "was read as plain text")
		}
		expect(verb+" DIR Route domain=f*", cli.ExitOK, "no wildcards")
		expect(verb+" DIR Route domain:==foo", cli.ExitOK, "")
	}
	expect("rows DIR tenant=t", cli.ExitUsage, "give the table before its fields")
	expect("log DIR tenant=t", cli.ExitFailed, "give the table before its fields")
	expect("put-back DIR Route:tenant=t --yes", cli.ExitUsage, "no key begins with")
	expect("restore-bucket DIR Route:tenant=t --yes", cli.ExitFailed, "nothing was changed")
	expect("revert DIR Route domain==foo --to 2 --yes", cli.ExitFailed, "the node has no row")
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

func TestRejectedRowsAreToldFromAMistypedSelection(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	w.put(t, "good")
	w.raw(t, "route.u.bad", "no route")
	stopped, artifact := w.fold(t, storeLog)
	_, _, running := w.journaling(t, storeLog, t.TempDir())

	for _, path := range []string{stopped, artifact, running} {
		for prefix, want := range map[string]string{"route.": "route.u.bad\n", "route.t.": ""} {
			if got := w.expect(t, cli.ExitOK, "rows", path, prefix, "--rejected", "--keys"); got != want {
				t.Errorf("rejected under %s: got %q, want %q", prefix, got, want)
			}
		}
		holdsAll(t, w.expect(t, cli.ExitOK, "rows", path, "rout.", "--rejected"), "no NATS key in the store begins")
	}
}

func TestAParentSelectsTheRowsOfAStore(t *testing.T) {
	t.Parallel()
	w, ctx := newWorld(t, natskv.BucketConfig{}, natstest.Options{}), testkit.Context(t)
	s, err := kinds[storeLog](t.TempDir())
	testkit.Must(t, err)
	path, o := s.Info().Path, withJournal
	o.Logger = slog.New(slog.DiscardHandler)
	b := runtime.NewBuilder(w.bucket, s, o)
	_, err = naturalv1fold.RegisterSite(b)
	testkit.Must(t, err)
	f, err := b.Start(ctx)
	testkit.Must(t, err)
	t.Cleanup(func() { _ = f.Close() })
	testkit.Must(t, f.WaitHydrated(ctx))
	for _, host := range []string{"first", "ann", "ann.a", "ann-marie.a"} {
		_, err := naturalv1fold.NewSiteWriter(w.bucket).Put(ctx, &naturalv1.Site{Tenant: "t", Host: host})
		testkit.Must(t, err)
		w.awaitAll(t, f)
	}
	testkit.Must(t, f.Close())

	env := map[string]string{"NATS_URL": w.srv.URL(), "FOLD_SCHEMA": "../../internal/testkit/foldtest/proto/natural/v1"}
	for _, verb := range []string{"rows", "log"} {
		r := run(t, env, verb, path, "Site", "host...=ann")
		if r.code != cli.ExitOK || strings.Count(r.out, "site.t.") != 1 || !strings.Contains(r.out, "site.t.ann.a") {
			t.Errorf("fold %s: code %d, want only ann.a:\n%s%s", verb, r.code, r.out, r.err)
		}
	}
	holdsAll(t, run(t, env, "revert", path, "Site", "tenant=t", "host...=", "--to=1", "-y").err, "the parent is empty")
	holdsAll(t, run(t, env, "revert", path, "Site", "tenant=t", "host...=ann", "--to=1", "-y").out, "Wrote 1 row")
	holdsAll(t, run(t, env, "get", "Site").out, `"first"`, `"ann"`, `"ann-marie.a"`)
}
