package main

import (
	"path/filepath"
	"strings"
	"testing"

	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
)

func TestSchemaFromTheEnvironmentDecodesValues(t *testing.T) {
	t.Parallel()
	w := abc(t)
	f, _, path := w.journaling(t, storeLog, t.TempDir())
	w.route(t, "a", "moved")
	w.awaitAll(t, f)
	must(t, f.Close())
	own, foreign, missing := schemaFile(t, &foldtestv1.Route{}), schemaFile(t, &indexedv1.RouteOne{}), filepath.Join(t.TempDir(), "missing")
	for _, command := range [][]string{{"rows", path}, {"log", path}, {"revert", path, "--to=3", "--dry-run"}} {
		with := func(schema string, flags ...string) result {
			t.Helper()
			return succeeds(t, map[string]string{"NATS_URL": w.srv.URL(), "FOLD_SCHEMA": schema}, append(command, flags...)...)
		}
		const decoded = `"node_id":"moved"`
		holdsAll(t, with(own).out, decoded)
		holdsAll(t, with(missing, "--schema", own).out, decoded)
		holdsAll(t, with(missing).err, "FOLD_SCHEMA")
		raw := with("").out
		for name, r := range map[string]result{"missing": with(missing), "foreign": with(foreign), "turned off": with(own, "--schema=")} {
			if r.out != raw || strings.Contains(raw, decoded) {
				t.Errorf("%s with a schema that is %s prints\n%swant\n%s", command[0], name, r.out, raw)
			}
		}
		if command[0] != "revert" { // its JSON has no values
			holdsAll(t, with(own, "--json").out, decoded, `"value":`)
		}
	}
}
