package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestLogShowsAuthors(t *testing.T) {
	t.Parallel()
	w := abc(t)
	f, _, path := w.journaling(t, storePebble, t.TempDir())
	env := map[string]string{"NATS_URL": w.srv.URL(), "FOLD_SCHEMA": schemaFile(t, &foldtestv1.Route{}), "USER": "ann"}
	rows := filepath.Join(t.TempDir(), "rows.yaml")
	testkit.Must(t, os.WriteFile(rows, []byte("Route: [{tenant: t, domain: x}, {tenant: t, domain: y}]"), 0o600))

	succeeds(t, env, "put", "Route", `{"tenant": "t", "domain": "a", "node_id": "1"}`)
	env["FOLD_AUTHOR"] = "ci 4f2a1c9\r\n"
	succeeds(t, env, "apply", "-f", rows, "--yes")
	succeeds(t, env, "delete", "Route", "tenant=t", "domain=b", "--author", "on call")
	w.route(t, "c", "unlabeled")
	js := testkit.Value(jetstream.New(testkit.Value(w.srv.Connect())))
	defer js.Conn().Close()
	foreign := nats.Header{"KV-Operation": {"DEL"}, "Fold-Author": {"a\tb\x1b[2J" + strings.Repeat("x", 500)}}
	testkit.Value(js.PublishMsg(testkit.Context(t), &nats.Msg{Subject: "$KV.test.route.t.c", Header: foreign}))
	w.awaitAll(t, f)
	succeeds(t, env, "revert", path, "route.t.x", "--to=3", "--yes", "--author", "undo")
	w.awaitAll(t, f)

	authors := func(args ...string) (all []string) {
		for line := range strings.Lines(succeeds(t, env, append([]string{"log", path}, args...)...).out) {
			all = append(all, strings.Join(strings.Split(strings.TrimSuffix(line, "\n"), "\t")[6:], "\t"))
		}
		return all
	}
	host := testkit.Value(os.Hostname())
	want := "ann@" + host + "|ci 4f2a1c9|ci 4f2a1c9|on call||a?b?[2J" + strings.Repeat("x", 121) + "|undo"
	if got := strings.Join(authors(), "|"); got != want {
		t.Errorf("the authors are %q, want %q", got, want)
	}
	if got := strings.Join(authors("--author", "4f2a"), "|"); got != "ci 4f2a1c9|ci 4f2a1c9" {
		t.Errorf("with a filter the authors are %q, want only that of the apply", got)
	}
	holdsAll(t, succeeds(t, env, "log", path, "route.t.b", "--json").out, `"author":"on call"`)

	for _, bad := range []string{"a\nb", strings.Repeat("x", 129)} {
		if r := run(t, env, "delete", "Route", "tenant=t", "domain=a", "--author", bad); r.code != cli.ExitUsage {
			t.Errorf("--author %q: code %d, want %d: %s", bad, r.code, cli.ExitUsage, r.err)
		}
	}
}

func TestALabelNeverMakesAValueTooLarge(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{MaxValueSize: 2000}, natstest.Options{})
	env := map[string]string{"NATS_URL": w.srv.URL(), "FOLD_SCHEMA": schemaFile(t, &foldtestv1.Route{})}
	env["FOLD_AUTHOR"] = strings.Repeat("x", 128)
	succeeds(t, env, "put", "Route", `{"tenant": "t", "domain": "a", "node_id": "`+strings.Repeat("n", 1900)+`"}`)
}

func TestADeployFailsWithTheErrorOfRender(t *testing.T) {
	t.Parallel()
	w := abc(t)
	js := testkit.Value(jetstream.New(testkit.Value(w.srv.Connect())))
	defer js.Conn().Close()
	n, called := joinedNode(t, js, "test", "agent", nil), make(chan struct{}, 1)
	go n.Render(t.Context(), func(context.Context, *runtime.Snapshot) error {
		select {
		case called <- struct{}{}:
		default:
		}
		return errors.New("nginx -t: \x1b[2Jrefused")
	})
	testkit.Receive(t, "the first call", called)
	env := map[string]string{"NATS_URL": w.srv.URL(), "FOLD_SCHEMA": schemaFile(t, &foldtestv1.Route{})}
	rows := filepath.Join(t.TempDir(), "rows.yaml")
	testkit.Must(t, os.WriteFile(rows, []byte("Route: [{tenant: t, domain: x}]"), 0o600))
	for _, command := range []string{
		"apply --yes --wait -f " + rows, `put Route {"tenant":"t","domain":"z"} --wait`, "wait --bucket test",
	} {
		r := run(t, env, strings.Fields(command)...)
		if r.code != cli.ExitFailed || strings.Contains(r.out+r.err, "\x1b") {
			t.Errorf("fold %s: code %d, want %d and escaped text:\n%q", command, r.code, cli.ExitFailed, r.out+r.err)
		}
		holdsAll(t, r.out, "1 failed to render", "Render fails: agent", "nginx -t:")
		succeeds(t, env, strings.Fields(command+" --tables-only --min-nodes 1")...)
	}
	holdsAll(t, run(t, env, "top", "--bucket", "test").out, "Render fails")
	for command, want := range map[string]int{
		"wait --bucket test --tables-only --min-nodes 2 --timeout 2s": cli.ExitUnreachable,
		"wait --bucket test --min-nodes 0":                            cli.ExitUsage,
		"apply --yes --min-nodes 2 -f " + rows:                        cli.ExitUsage,
	} {
		if r := run(t, env, strings.Fields(command)...); r.code != want {
			t.Errorf("fold %s: code %d, want %d:\n%s%s", command, r.code, want, r.out, r.err)
		}
	}
}
