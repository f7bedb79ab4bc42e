package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestSchemaInfer(t *testing.T) {
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const rows = "counter.visits\t7\nflag.prod.a\t{\"on\":true}\nflag.dev.b\t{\"on\":false}\nflag.prod.cut\t{\"secret\"\n"
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	bucket, err := w.js.KeyValue(bounded(t), "test")
	check(nil, err)
	for line := range strings.Lines(rows + "gone\t1") {
		key, value, _ := strings.Cut(line, "\t")
		check(bucket.PutString(bounded(t), key, value))
	}
	check(nil, bucket.Delete(bounded(t), "gone"))
	page, err := os.ReadFile("../../docs/reference/infer.md")
	check(nil, err)

	live := run(t, nil, "schema", "infer", "--bucket", "test", "--server", w.srv.URL())
	if live.code != cli.ExitOK || !strings.Contains(string(page), "```text"+live.err+"```") {
		t.Errorf("code %d; the reference should show%s", live.code, live.err)
	}

	file, out := filepath.Join(t.TempDir(), "test.tsv"), filepath.Join(t.TempDir(), "new", "test.proto")
	check(nil, os.WriteFile(file, []byte("key\tvalue\n"+rows), 0o600))
	ansi := filepath.Join(t.TempDir(), "ansi.csv")
	check(nil, os.WriteFile(ansi, []byte("key;value\r\ncity.a;K\xf6ln\r\n"), 0o600))
	for _, c := range []struct {
		args []string
		code int
		says string
	}{
		{[]string{file, "-o", out}, cli.ExitOK, "3 of 4 keys fit"},
		{[]string{file, "-o", out, "--force"}, cli.ExitOK, "3 of 4 keys fit"},
		{[]string{file, "-o", out, "--package", "other"}, cli.ExitUsage, "--force"},
		{[]string{file, "--strict", "--json"}, cli.ExitFailed, `"key": "flag.prod.cut"`},
		{[]string{file, "--key", "flag.*"}, cli.ExitUsage, "not of the form"},
		{[]string{file, "--key", "flags.{a}"}, cli.ExitFailed, "no sampled key"},
		{[]string{file, "--descriptor", file}, cli.ExitUsage, "buf build"},
		{[]string{ansi}, cli.ExitOK, "read as Windows-1252: 1;"},
		{[]string{"edge"}, cli.ExitUsage, "--bucket"},
		{[]string{"--bucket", "none", "--server", w.srv.URL()}, cli.ExitFailed, "nats kv ls"},
	} {
		if r := run(t, nil, append([]string{"schema", "infer"}, c.args...)...); r.code != c.code || !strings.Contains(r.out+r.err, c.says) {
			t.Errorf("%q: %+v", c.args, r)
		}
	}
	if text, err := os.ReadFile(out); err != nil || string(text) != live.out {
		t.Errorf("the file gives\n%s\nand the bucket\n%s\n%v", text, live.out, err)
	}
}
