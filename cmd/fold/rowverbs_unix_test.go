//go:build unix

package main

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

const rowSchema = `syntax = "proto3";
package rows.v1;
import "buf/validate/validate.proto";
import "fold/v1/options.proto";
import "google/protobuf/any.proto";
import "rows/v1/part.proto";
option (fold.v1.file) = {bucket: "test"};
message Route {
  option (fold.v1.table) = {key: "route.{tenant}.{domain}" validate: true};
  string tenant = 1; string domain = 2; string node_id = 3 [(buf.validate.field).string.max_len = 5];
}
message Flag {
  option (fold.v1.table) = {key: "flag.{id}" part: {name: "id" type: KEY_TYPE_UINT32} value: CODEC_JSON};
  repeated Part parts = 1; google.protobuf.Any extra = 2;
}
message Tunnel {
  option (fold.v1.table) = {key: "tunnel.{id}" owner: "session" bucket: "tunnels"};
  string id = 1; string session = 2;
}`

var rowSchemaFiles = map[string]string{
	"rows/v1/rows.proto": rowSchema,
	"rows/v1/part.proto": `syntax = "proto3"; package rows.v1; message Part { string name = 1; }`,
	"api.proto":          `import "not/here.proto";`,
}

type rowWorld struct {
	*world
	t        *testing.T
	env      map[string]string
	keyboard io.Reader
}

func newRowWorld(t *testing.T) *rowWorld { return newRowWorldWith(t, natstest.Options{}) }

func newRowWorldWith(t *testing.T, o natstest.Options) *rowWorld {
	w := &rowWorld{t: t, env: map[string]string{"FOLD_SCHEMA": t.TempDir(), "TMPDIR": t.TempDir()}}
	for name, text := range rowSchemaFiles {
		w.file("proto/"+name, text)
	}
	t.Parallel()
	w.world = newWorld(t, natskv.BucketConfig{MessageTTL: natskv.Required}, o)
	w.env["NATS_URL"] = w.srv.URL()
	return w
}

func (w *rowWorld) file(name, text string) {
	path := filepath.Join(w.env["FOLD_SCHEMA"], name)
	testkit.Must(w.t, os.MkdirAll(filepath.Dir(path), 0o700))
	testkit.Must(w.t, os.WriteFile(path, []byte(text), 0o600))
}

func (w *rowWorld) raw(key, value string) {
	testkit.Value(w.bucket.Put(testkit.Context(w.t), key, []byte(value), kv.PutOptions{}))
}

func (w *rowWorld) holds(key, value string) {
	w.t.Helper()
	if e, err := w.bucket.Get(testkit.Context(w.t), key); string(e.Value) != value {
		w.t.Fatalf("%s is %q, want %q: %v", key, e.Value, value, err)
	}
}

// expect runs a command, which may end in a row, and checks its exit code and parts of its output.
func (w *rowWorld) expect(command string, code int, parts ...string) string {
	w.t.Helper()
	words, row, hasRow := strings.Cut(command, "{")
	args := strings.Fields(words)
	if hasRow {
		args = append(args, "{"+row)
	}
	var out bytes.Buffer
	p := &program{env: func(name string) string { return w.env[name] }, Stdout: &out, Stderr: &out, progressAfter: time.Minute}
	p.keyboard = w.keyboard
	if got := p.run(testkit.Context(w.t), args); got != code {
		w.t.Fatalf("fold %s: code %d, want %d\n%s", command, got, code, &out)
	}
	checkPrinted(w.t, args, out.String())
	holdsAll(w.t, out.String(), parts...)
	return out.String()
}

func (w *rowWorld) sed(script string) { w.env["EDITOR"] = "sed -i.bak '" + script + "'" }

func TestRowVerbsKeepBothSidesOfAConflict(t *testing.T) {
	w := newRowWorld(t)
	w.expect("put Route {tenant: t, domain: a, node_id: one}", 0)
	w.sed("s/toolong/mine/; s/one/toolong/")
	w.keyboard = answerAfter(func() { w.raw("route.t.a", "theirs") })
	_, rest, _ := strings.Cut(w.expect("edit Route tenant=t domain=a", 1, "VALIDATION", "during the edit"), "is kept in ")
	w.holds("route.t.a", "theirs")
	path, _, _ := strings.Cut(rest, ",")
	w.expect("put Route -f "+path, 0)
	w.expect("get Route", 0, "mine")
}

func TestRowVerbsWait(t *testing.T) {
	w := newRowWorld(t)
	w.expect("put Route --wait {tenant: t, domain: a}", 1, "created", "no nodes", "leave out --wait", "fold.Join")
	joinedNode(t, w.js, "test", "a", nil)
	w.expect("put Route --wait {tenant: t, domain: a}", 0, "1 applied")
	w.expect("delete Route tenant=t domain=a --wait --json", 0, `"served": true`)
}

// applyOf saves a row of Route, and returns the command that applies it.
func (w *rowWorld) applyOf(row string) string {
	w.file("rows.yaml", "Route: "+row)
	return "apply --yes -f " + filepath.Join(w.env["FOLD_SCHEMA"], "rows.yaml")
}

func TestRowVerbsReportADeniedWrite(t *testing.T) {
	w := newRowWorldWith(t, natstest.Options{Tune: func(o *server.Options) {
		limits := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"$KV.test.route.>"}}}
		o.Users, o.NoAuthUser = []*server.User{{Username: "u", Password: "p", Permissions: limits}}, "u"
	}})
	w.expect("put Route {tenant: t, domain: a}", cli.ExitUnreachable, "no permission")
	w.expect("delete Route tenant=t domain=a --ignore-not-found", cli.ExitUnreachable, "no permission")
	w.expect(w.applyOf("{tenant: t, domain: a}"), cli.ExitUnreachable, "no permission")
}
