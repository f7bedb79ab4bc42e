package main

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

const applySchema = `syntax = "proto3";
package apply.v1;
import "buf/validate/validate.proto";
import "fold/v1/options.proto";
option (fold.v1.file) = {bucket: "test"};
message Route {
  option (fold.v1.table) = {key: "route.{tenant}.{domain}"};
  string tenant = 1; string domain = 2; string node_id = 3;
}
message Note {
  option (fold.v1.table) = {key: "note.{id}" part: {name: "id" type: KEY_TYPE_STRING} value: CODEC_PROTOJSON validate: true};
  string text = 1 [(buf.validate.field).string.max_len = 3];
  uint32 size = 2 [(buf.validate.field).uint32.lt = 10];
}
message Host {
  option (fold.v1.table) = {key: "host.{id}" value: CODEC_PROTOJSON index: {name: "ip" fields: "ip" unique: true}};
  string id = 1; string ip = 2;
}
message Far {
  option (fold.v1.table) = {key: "far" bucket: "other"};
  string text = 1;
}`

// applyWorld is a bucket, a schema, and a folder that commands call DIR.
type applyWorld struct {
	*world
	t        *testing.T
	dir      string
	keyboard io.Reader
}

func newApplyWorld(t *testing.T) *applyWorld {
	t.Parallel()
	w := &applyWorld{world: newWorld(t, natskv.BucketConfig{}, natstest.Options{}), t: t, dir: t.TempDir()}
	w.file("proto/a.proto", applySchema)
	return w
}

func (w *applyWorld) file(name, text string) {
	path := filepath.Join(w.dir, name)
	testkit.Must(w.t, os.MkdirAll(filepath.Dir(path), 0o700))
	testkit.Must(w.t, os.WriteFile(path, []byte(text), 0o600))
}

// routes writes a file with n routes of the tenant t.
func (w *applyWorld) routes(n int, node string) {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "- {tenant: t, domain: d%d, node_id: %s}\n", i, node)
	}
	w.file("rows/a.yaml", "Route:\n"+b.String())
}

func (w *applyWorld) raw(key, value string) {
	_, err := w.bucket.Put(testkit.Context(w.t), key, []byte(value), kv.PutOptions{})
	testkit.Must(w.t, err)
}

// expect runs a command, checks its exit code and parts of its output, and returns its standard output.
func (w *applyWorld) expect(command string, code int, parts ...string) string {
	w.t.Helper()
	var out, errs bytes.Buffer
	env := map[string]string{"NATS_URL": w.srv.URL(), "FOLD_SCHEMA": filepath.Join(w.dir, "proto")}
	p := &program{env: func(name string) string { return env[name] }, Stdout: &out, Stderr: &errs, progressAfter: time.Minute}
	p.keyboard = w.keyboard
	if got := p.run(testkit.Context(w.t), strings.Fields(strings.ReplaceAll(command, "DIR", w.dir))); got != code {
		w.t.Fatalf("fold %s: code %d, want %d\n%s%s", command, got, code, &out, &errs)
	}
	holdsAll(w.t, out.String()+errs.String(), parts...)
	return out.String()
}

// expectNoWrite is expect for a command that must not write.
func (w *applyWorld) expectNoWrite(command string, code int, parts ...string) string {
	w.t.Helper()
	before, err := w.bucket.Info(testkit.Context(w.t))
	testkit.Must(w.t, err)
	out := w.expect(command, code, parts...)
	if after, err := w.bucket.Info(testkit.Context(w.t)); err != nil || after.Last != before.Last {
		w.t.Fatalf("fold %s: the bucket went from revision %d to %d: %v", command, before.Last, after.Last, err)
	}
	return out
}

func (w *applyWorld) values() map[string]string {
	values := map[string]string{}
	testkit.Must(w.t, plan.List(testkit.Context(w.t), w.bucket, bulk.Listing{}, func(key string, s plan.Stored) {
		if s.Exists() && !kv.Reserved(key) {
			values[key] = string(s.Bytes)
		}
	}))
	return values
}

func (w *applyWorld) holds(want map[string]string) {
	w.t.Helper()
	if got := w.values(); !maps.Equal(got, want) {
		w.t.Fatalf("the bucket has %q, want %q", got, want)
	}
}

// answerAfter is a keyboard that calls a function, and then answers yes.
type answerAfter func()

func (f answerAfter) Read(b []byte) (int, error) {
	f()
	return copy(b, "y\n"), nil
}

func TestApplyUndoOutlastsASecondRun(t *testing.T) {
	w := newApplyWorld(t)
	limit := func(messages int64) {
		s, err := w.js.Stream(testkit.Context(t), "KV_test")
		testkit.Must(w.t, err)
		cfg := s.CachedInfo().Config
		cfg.MaxMsgs = messages
		_, err = w.js.UpdateStream(testkit.Context(t), cfg)
		testkit.Must(w.t, err)
	}
	w.put(t, "d0", "d999", "gone")
	before := w.values()
	w.routes(2500, "m")
	const command = "apply -f DIR/rows --prune Route --yes --undo DIR/undo.yaml"
	limit(1200)
	w.expect(command, cli.ExitFailed, "not one atomic batch", "Wrote 1", "only the rest")
	limit(-1)
	w.expect(command, cli.ExitOK)
	w.expectNoWrite(command, cli.ExitOK, "2500 unchanged")
	w.expect("apply -f DIR/undo.yaml --yes --force", cli.ExitOK)
	w.holds(before)
}

func TestApplyWaits(t *testing.T) {
	w := newApplyWorld(t)
	const command = "apply -f DIR/rows --wait"
	w.routes(2, "n")
	w.expect(command+" --yes", cli.ExitFailed, "Wrote 2", "no nodes", "leave out --wait, or start nodes with the option fold.Join; if")
	w.expectNoWrite(command, cli.ExitFailed, "no nodes")
	joinedNode(t, w.js, "test", "a", nil)
	w.expectNoWrite(command+" --json", cli.ExitOK, `"served": true`)
	w.routes(3, "n")
	w.keyboard = answerAfter(func() { w.put(t, "unrelated") })
	w.expect(command, cli.ExitOK, "1 applied")
	w.routes(4, "n")
	w.keyboard = answerAfter(func() { w.raw("route.t.d0", "\x0a\x01t\x12\x02d0") })
	w.expect(command, exitSuperseded, `"route.t.d0" has changed`)
	w.raw("route.t.bad", "\xff")
	w.expect(command+" --yes", cli.ExitFailed, "rejected route.t.bad", "is not in the files")
}

// The node has only the table Route.
func TestApplyWaitsForNodesThatLackATable(t *testing.T) {
	w := newApplyWorld(t)
	const command = "apply -f DIR/rows --yes --wait"
	joinedNode(t, w.js, "test", "old", nil)
	w.routes(1, "n")
	w.file("rows/b.yaml", "Host: {id: h, ip: one}")
	w.expect(command, cli.ExitFailed, "Wrote 2", "0 applied, 1 not following a key",
		"not following host.h: old", "upgrade those nodes")
	w.expectNoWrite(command+" --json", cli.ExitFailed, `"served": false`, `"out_of_scope"`)
	w.expect("wait --bucket test", cli.ExitOK, "applied, except for keys that match no table: old")

	joinedNode(t, w.js, "test", "older", nil)
	w.expect("verify --fleet --bucket test", cli.ExitOK, "Stored, but not served: keys that match no table, on old")

	// No node serves a deleted row, whether it has the table or not.
	w.file("rows/b.yaml", "Host: {id: h, $delete: true}")
	w.expect(command+" --prune Host --force", cli.ExitOK, "1 to delete", "2 applied")
}
