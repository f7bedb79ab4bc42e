package main

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
)

func keyFieldWorld(t *testing.T) *applyWorld {
	w := newApplyWorld(t)
	w.file("proto/a.proto", `syntax = "proto3"; package keys.v1;
		import "fold/v1/options.proto"; import "google/protobuf/timestamp.proto";
		enum Tier { TIER_UNSPECIFIED = 0; TIER_GOLD = 1; }
		message Meta { string space = 1; string name = 2; }
		message Service {
			option (fold.v1.table) = {bucket: "test", key: "service.{meta.space}.{meta.name}.{tier}.{port}.{tls}"};
			Meta meta = 1; Tier tier = 2; uint32 port = 3; bool tls = 4;
		}
		message Window {
			option (fold.v1.table) = {bucket: "test", key: "window.{start}"};
			google.protobuf.Timestamp start = 1;
		}`)
	return w
}

func TestOmittedKeyFieldsGetOneWarningEach(t *testing.T) {
	w := keyFieldWorld(t)
	check := func(want int, args ...string) string {
		t.Helper()
		out := w.world.expect(t, cli.ExitOK, append(args, "--schema", w.dir+"/proto")...)
		if got := strings.Count(out, "part of the key"); got != want {
			t.Errorf("%q: got %d warnings, want %d:\n%s", args, got, want, out)
		}
		return out
	}

	w.file("rows.yaml", `Service:
- {meta: {space: "", name: a}, tier: TIER_UNSPECIFIED, port: 0}
- {meta: {name: b}, tier: TIER_GOLD, port: 80}
- {meta: {name: c}, port: 80}
- {meta: {name: d}, port: null}`)
	for _, flag := range []string{"--check", "--yes"} {
		holdsAll(t, check(3, "apply", "-f", w.dir+"/rows.yaml", flag),
			"rows.yaml:3: meta.space is missing", "rows.yaml:4: tier is missing", "rows.yaml:5: port is missing")
	}

	check(1, "put", "Service", "{meta: {name: e}, tier: TIER_GOLD, port: 80}")

	w.file("undo.yaml", "$undo: label\nService:\n- {meta: {name: b}}")
	check(0, "apply", "-f", w.dir+"/undo.yaml", "--check")
}

func TestYAMLTimesInRowsAndKeys(t *testing.T) {
	w := keyFieldWorld(t)
	schema := "--schema=" + w.dir + "/proto"
	apply := func(code int, start string) string {
		t.Helper()
		w.file("rows.yaml", "Window:\n- start: "+start)
		return w.world.expect(t, code, "apply", "-f", w.dir+"/rows.yaml", "--yes", schema)
	}

	for text, want := range map[string]string{
		"2027-03-28 02:30:00+00:00":   "2027-03-28T02:30:00Z",
		"2027-3-8  2:30:00.25 -5":     "2027-03-08T07:30:00.250Z",
		"2027-03-28t12:30:00+05:30":   "2027-03-28T07:00:00Z",
		"2027-03-27T12:30:00+0100":    "2027-03-27T11:30:00Z",
		"2027-03-26 12:30:00 -0330":   "2027-03-26T16:00:00Z",
		"2027-03-29 02:30:00.00000 Z": "2027-03-29T02:30:00Z",
	} {
		apply(cli.ExitOK, text)
		holdsAll(t, w.world.expect(t, cli.ExitOK, "get", "Window", "start="+text, schema), want)
	}

	for _, text := range []string{"2027-03-28 02:30:00", "2027-03-28", "2027-02-30 02:30:00Z"} {
		holdsAll(t, apply(cli.ExitFailed, text), "with a time zone")
	}
}

func TestAProtoFileMayHaveAnyByteInAComment(t *testing.T) {
	const other = "syntax = 'proto3'; package other; message Other {}"
	const table = `syntax = "proto3"; package shop; import "fold/v1/options.proto"; import "imported.proto";
option (fold.v1.file) = {bucket: "shop"};
message Item { option (fold.v1.table) = {key: "item.{id}"}; string id = 1; other.Other other = 2; }`
	const latin1 = "// \xa9 its authors\n"
	utf16 := "\xff\xfe" + strings.Join(strings.Split(table, ""), "\x00") + "\x00"

	for _, text := range []string{latin1 + table, "\xef\xbb\xbf" + table, utf16} {
		dir := t.TempDir()
		writeFile(t, dir, "shop.proto", text)
		writeFile(t, dir, "imported.proto", latin1+other)
		writeFile(t, dir, "unrelated.proto", latin1)
		writeFile(t, dir, "damaged.proto", "\xff\xfe\x00")
		succeeds(t, nil, "apply", "--check", "-f", writeFile(t, dir, "rows.yaml", "Item: {id: a}"), "--schema", dir)
	}
}
