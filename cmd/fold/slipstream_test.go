package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

const slipstreamArtifact = "../../runtime/artifact/testdata/slipstream/artifact"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func succeeds(t *testing.T, env map[string]string, args ...string) result {
	t.Helper()
	r := run(t, env, args...)
	if r.code != cli.ExitOK {
		t.Fatalf("%q: code %d\n%s%s", args, r.code, r.out, r.err)
	}
	return r
}

func TestFromSlipstreamAndBack(t *testing.T) {
	at, export, back := filepath.Join(t.TempDir(), "store"), filepath.Join(t.TempDir(), "export"), filepath.Join(t.TempDir(), "fold.snap")
	if v := read[verified](t, succeeds(t, nil, "verify", slipstreamArtifact, "--json")); v.Store.Scope != ">" || v.Store.Cursor.Revision != 1520 {
		t.Errorf("%+v", v)
	}
	holdsAll(t, succeeds(t, nil, "import", slipstreamArtifact, "--to", at).out, "of an unknown bucket", "records no bucket or scope")
	succeeds(t, nil, "export", at, "--to", export)
	succeeds(t, nil, "convert", export, "--to", back)
	want, err := os.ReadFile(filepath.Join(slipstreamArtifact, "data", "fold.snap"))
	must(t, err)
	if got, err := os.ReadFile(back); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the file differs from slipstream's own: %v", err)
	}
	if r := run(t, nil, "convert", at, "--to", back); r.code != cli.ExitUsage {
		t.Errorf("onto a file that exists: %+v", r)
	}
}

func TestEmptyPuts(t *testing.T) {
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	w.put(t, "a", "b")
	before, _ := w.fold(t, storeLog)
	w.put(t, "a", "b")
	_, err := w.js.Publish(bounded(t), "$KV.test.route.t.a", nil)
	must(t, err)
	for flag, deletes := range map[string]string{"--empty-put-is-tombstone": "1 delete and", "--empty-put-is-tombstone=false": "0 deletes"} {
		holdsAll(t, w.explain(t, before, flag).out, deletes)
	}

	after, _ := w.fold(t, storePebble)
	to := filepath.Join(t.TempDir(), "fold.snap")
	holdsAll(t, succeeds(t, nil, "convert", after, "--to", to).err, "1 row has an empty value")
	succeeds(t, nil, "diff", after, to)
	succeeds(t, nil, "diff", after, after)
}
