package main

import (
	"strings"
	"testing"

	"github.com/charmbracelet/x/ansi"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/row/rowcodec"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestRowsPreferTheStoresOwnTable(t *testing.T) {
	table := func(m proto.Message) []*rowcodec.Table {
		c, err := rowcodec.Compile(m.ProtoReflect().Type())
		if err != nil {
			t.Fatal(err)
		}
		return []*rowcodec.Table{c}
	}
	route, foreign := table(&foldtestv1.Route{}), table(&indexedv1.RouteOne{})
	for _, key := range []string{"route.t.a", "route.t./zz"} { // the second is not validly escaped
		if got := (codecs{own: route, others: foreign}).find(key); got != route[0] {
			t.Errorf("%s is decoded by %v", key, got)
		}
		if got := (codecs{own: table(&foldtestv1.Settings{}), others: foreign}).find(key); got != foreign[0] {
			t.Errorf("without an own table, %s is decoded by %v", key, got)
		}
	}
}

func TestTablesFitTheTerminalAndStayWholeInAPipe(t *testing.T) {
	t.Parallel()
	w, dir := newWorld(t, natskv.BucketConfig{}, natstest.Options{}), t.TempDir()
	writeFile(t, dir, "route.proto", `syntax = "proto3"; package a.v1; import "fold/v1/options.proto";
		message Route {
			option (fold.v1.table) = {bucket: "test", key: "route.{tenant}.{domain}"};
			string tenant = 1; string domain = 2; string node_id = 3;
		}`)
	env := map[string]string{"NATS_URL": w.srv.URL(), "FOLD_SCHEMA": dir, "COLUMNS": "20"}
	long := strings.Repeat("界", 70)
	run(t, env, "put", "Route", "{tenant: t, domain: a, node_id: "+long+"}")
	path, _ := w.fold(t, storeLog)
	const width = 44
	for _, c := range []struct {
		args  []string
		whole string
	}{
		{[]string{"get", "Route", "-o", "table"}, long},
		{[]string{"rows", path}, long},
		{[]string{"top", path}, path},
		{[]string{"bucket", "check", "test"}, "LIMIT  STATE"},
	} {
		holdsAll(t, run(t, env, c.args...).out, c.whole)
		out := runProgram(t, &program{Width: width}, env, c.args).out
		table, _, _ := strings.Cut(out, "\n\n")
		for line := range strings.Lines(table) {
			if ansi.StringWidth(line) > width || strings.Contains(line, c.whole) {
				t.Errorf("fold %s does not fit %d columns:\n%s", c.args[0], width, out)
			}
		}
	}
}

func TestLogShowsTheDifferenceBetweenValuesThatItCuts(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	f, _, path := w.journaling(t, storeLog, t.TempDir())
	for _, last := range []string{"first", "second"} {
		w.route(t, "a", strings.Repeat("line\n", 50)+last)
		w.awaitAll(t, f)
	}

	log := func(options string, width int) string {
		dir := t.TempDir()
		writeFile(t, dir, "route.proto", `syntax = "proto3"; package a.v1; import "fold/v1/options.proto";
			message Route {
				option (fold.v1.table) = {bucket: "test", key: "route.{tenant}.{domain}"};
				string tenant = 1; string domain = 2; string node_id = 3 `+options+`;
			}`)
		p := &program{Width: width}
		return runProgram(t, p, nil, []string{"log", path, "--schema", dir}).out
	}

	holdsAll(t, log("", 100), "\n  node_id: 50 unchanged\n    - [51] first\n    + [51] second\n")
	holdsAll(t, log("[debug_redact = true]", 40), "\n  node_id: [REDACTED] -> [REDACTED] (a secret changes)\n")
	if got := log("", 0); strings.Count(got, "\n") != 2 {
		t.Errorf("a pipe gets %q, want one line for each of two changes", got)
	}
}
