//go:build unix

package main

import (
	"context"
	"encoding/base64"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/typedfold/fold/internal/cli/tables"
	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/fleet"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// secretSchema has no Any, which would register its types for all other tests. Package rowtext tests Any.
const secretSchema = `syntax = "proto3";
package vault.v1;
import "buf/validate/validate.proto";
import "fold/v1/options.proto";
option (fold.v1.file) = {bucket: "test"};
message Login {
  option (fold.v1.table) = {key: "login.{id}" value: CODEC_JSON validate: true index: {name: "by_word" fields: "word" unique: true}};
  string id = 1; string note = 2 [(buf.validate.field).string.max_len = 9];
  string word = 3 [debug_redact = true, (buf.validate.field).cel = {id: "word" expression: "this.size() < 5 || this.endsWith('!') ? 'bad ' + this : ''"}];
  optional bytes key = 4 [debug_redact = true];
}
message Pem {
  option (fold.v1.table) = {key: "pem.{id}" part: {name: "id" type: KEY_TYPE_STRING} value: CODEC_RAW};
  bytes pem = 1 [debug_redact = true];
}`

const planted = "hunter2hunter2"

// leaks reports whether text has the planted secret, as it is or in base64 at any offset.
func leaks(text string) bool {
	for i := range 3 {
		if strings.Contains(text, base64.StdEncoding.EncodeToString([]byte(planted[i:i+9]))) {
			return true
		}
	}
	return strings.Contains(text, "hunter2")
}

type textKey string

func (k textKey) AppendKey(b []byte) ([]byte, error) { return append(b, k...), nil }

func descOf(t *tables.Table) *runtime.Desc[textKey, proto.Message] {
	return runtime.NewDesc(runtime.DescConfig[textKey, proto.Message]{
		ParseKey: func(key string) (textKey, error) { return textKey(key), nil },
		Bound: func(m proto.Message, k textKey) (textKey, error) {
			key, err := t.Key(m, t.KeyOnly(string(k)))
			return textKey(key), err
		},
		Zero: t.Codec.Message.Zero().Interface(),
	})
}

// secretWorld is a bucket in which every row has the planted secret.
type secretWorld struct {
	*rowWorld
	dir string // the folder of rowWorld.file
}

func newSecretWorld(t *testing.T) secretWorld {
	t.Parallel()
	dir := t.TempDir()
	w := secretWorld{&rowWorld{t: t, world: newWorld(t, natskv.BucketConfig{}, natstest.Options{})}, dir}
	w.env = map[string]string{"FOLD_SCHEMA": dir, "TMPDIR": t.TempDir(), "NATS_URL": w.srv.URL(), "EDITOR": "cat"}
	w.file("vault.proto", secretSchema)
	for key, value := range map[string]string{
		"login.a":      `{"id":"a","note":"old","word":"%"}`,
		"login.rule":   `{"id":"rule","word":"%!"}`,
		"login.quoted": `{"id":"quoted","word":"%-quoted"}`,
		"login.type":   `{"id":"type","key":"%!"}`,
		"login.syntax": `{"id":"syntax","word":%}`,
		"login.moved":  `{"id":"other","word":"%-moved"}`,
		"pem.a":        "\xff%",
	} {
		w.raw(key, strings.ReplaceAll(value, "%", planted))
	}
	return w
}

func (w secretWorld) tables() []*tables.Table {
	s, err := tables.Load(testkit.Context(w.t), w.dir)
	testkit.Value(s, err)
	return s.Tables
}

// quoting is a validator that also rejects login.quoted, with the row in its error.
type quoting struct{ *tables.Table }

func (q quoting) Validate(m proto.Message) error {
	if key, _ := q.Key(m, nil); key == "login.quoted" {
		return fmt.Errorf("can't use %v", m)
	}
	return q.Table.Validate(m)
}

// start starts a node on the schema in w.dir.
func (w secretWorld) start(dir string, log *slog.Logger) (f *runtime.Fold, path string) {
	s, err := kinds[storePebble](dir)
	testkit.Value(s, err)
	o := withJournal
	o.Logger = log
	b := runtime.NewBuilder(w.bucket, s, o)
	for _, t := range w.tables() {
		testkit.Value(runtime.Register(b, descOf(t), runtime.WithValidator(quoting{t})))
	}
	f, err = b.Start(testkit.Context(w.t))
	testkit.Value(f, err)
	w.t.Cleanup(func() { _ = f.Close() })
	testkit.Must(w.t, f.WaitHydrated(testkit.Context(w.t)))
	return f, s.Info().Path
}

func (w secretWorld) reasons(f *runtime.Fold) (all []string) {
	for rej, err := range f.Rejected(testkit.Context(w.t)) {
		testkit.Value(rej, err)
		all = append(all, rej.Error())
	}
	return all
}

// everyVerb has runs of each verb, in order. shows is true if --show-secrets makes the run print the secret.
var everyVerb = []struct {
	command string
	code    int
	shows   bool
}{
	{"status NODE", 0, false},
	{"top NODE", 0, false},
	{"top --bucket test", 0, false},
	{"wait --bucket test", 1, false},
	{"verify --fleet --bucket test", 1, false}, // only one node has a last good row of login.b
	{"get Login", 0, true},
	{"get Login id=syntax", 0, true},
	{"get Pem", 0, true},
	{"edit Login id=a", 0, true},
	{"edit Login id=syntax", 0, true},
	{"edit Pem id=a", 0, true},
	{"apply -f DIR/change.yaml --dry-run", exitDiffers, true},
	{"apply -f DIR/duplicate.yaml --dry-run", 1, false},
	{"apply -f DIR/invalid.yaml --check", 1, false},
	{"put Login -f DIR/invalid.yaml", 1, false},
	{"rows NODE", 0, true},
	{"rows NODE --schema IMAGE", 0, true},
	{"rows NODE --schema UNMARKED", 0, true},
	{"rows NODE --rejected", 0, true},
	{"rows ARTIFACT", 0, true},
	{"rows STOPPED", 0, true},
	{"log NODE", 0, true},
	{"log NODE --schema IMAGE", 0, true},
	{"revert NODE --to 7 --dry-run", 0, true},
	{"revert NODE --to 7 --dry-run --schema IMAGE", 0, true},
	{"put-back NODE --rejected --dry-run", 1, false},
	{"restore-bucket NODE --dry-run", 0, false},
	{"adopt-log STOPPED --dry-run", 0, false},
	{"recover STOPPED --dry-run", 1, false},
	{"confirm NODE --dry-run", 0, false},
	{"repair --explain --dir STOPPED", 0, false},
	{"inspect NODE", 0, false},
	{"diff NODE ARTIFACT", 1, false},
	{"verify ARTIFACT --schema IMAGE", 0, false},
	{"export NODE --to NEW", 0, false},
	{"import ARTIFACT --to NEW", 0, false},
	{"convert STOPPED --to NEW", 0, false},
	{"artifacts SHELF --key vault", 0, false},
	{"schema infer --bucket test", 0, false},
	{"permissions --bucket test --role reader", 0, false},
	{"put Login -f DIR/change.yaml", 0, false},
	{"delete Login id=syntax --ignore-not-found", 0, false},
	{"fleet create --bucket test", 0, false},
	{"fleet forget --bucket test --missing", 0, false},
	{"bucket create other", 0, false},
	{"bucket check test", 0, false},
	{"bucket compact test --dry-run", 1, false},
	{"bucket remove test --dry-run", 0, false},
	{"token test", 0, false},
	{"fence test --clear", 0, false},
}

func TestSecretsTestListsEveryVerb(t *testing.T) {
	var check func(c *cobra.Command)
	check = func(c *cobra.Command) {
		listed, shows := c.HasSubCommands(), false
		for _, v := range everyVerb {
			if !c.HasSubCommands() && strings.HasPrefix("fold "+v.command, c.CommandPath()+" ") {
				listed, shows = true, shows || v.shows
			}
		}
		if !listed || shows != (c.Flag("show-secrets") != nil) {
			t.Errorf("add %s to everyVerb, with shows if it has --show-secrets", c.CommandPath())
		}
		for _, sub := range c.Commands() {
			check(sub)
		}
	}
	check(new(program).root())
}

func TestSecretsAreInNoOutput(t *testing.T) {
	w, shelf := newSecretWorld(t), newShelf(t)
	logFile, err := os.Create(filepath.Join(w.dir, "log"))
	testkit.Must(t, err)
	t.Cleanup(func() { _ = logFile.Close() })
	log := slog.New(slog.NewTextHandler(logFile, &slog.HandlerOptions{Level: slog.LevelDebug}))
	f, node := w.start(t.TempDir(), log)
	page := foldhttp.Handler(f)
	w.expect("fleet create --bucket test", 0)
	testkit.Must(t, fleet.Join(testkit.Context(t), w.js, "test", f, fleet.Member{Name: "n", Logger: log}))
	w.expect("export "+node+" --to "+w.dir+"/artifact", 0)
	w.expect("import "+w.dir+"/artifact --to "+w.dir+"/stopped", 0)
	w.expect("export "+node+" --key vault --publish "+shelf.url, 0)
	w.raw("pem.a", planted)
	w.raw("login.b", `{"id":"b","word":"`+planted+`-b"}`)
	w.awaitAll(t, f)
	w.raw("login.b", planted) // so that it has an accepted value too
	w.awaitAll(t, f)
	peer, _ := w.start(t.TempDir(), log)
	testkit.Must(t, fleet.Join(testkit.Context(t), w.js, "test", peer, fleet.Member{Name: "peer", Logger: log}))
	w.file("change.yaml", "Login: {id: a, word: "+planted+"-new}")
	w.file("duplicate.yaml", "Login: {id: c, word: "+planted+"}")
	w.file("invalid.yaml", "Login: {id: c, word: "+planted+"!}")
	w.file("vault.proto", strings.ReplaceAll(secretSchema, "redact = true", "redact = false"))
	unmarked := schemaFile(t, w.tables()[0].Codec.New())
	w.file("vault.proto", secretSchema)
	names := strings.NewReplacer("NODE", node, "ARTIFACT", w.dir+"/artifact", "STOPPED", w.dir+"/stopped", "DIR", w.dir,
		"SHELF", shelf.url, "IMAGE", schemaFile(t, w.tables()[0].Codec.New()), "UNMARKED", unmarked)
	check := func(command string, code int, shows bool) {
		r := run(t, w.env, strings.Fields(strings.ReplaceAll(names.Replace(command), "NEW", t.TempDir()+"/new"))...)
		if r.code != code || leaks(r.out+r.err) != shows {
			t.Errorf("fold %s: code %d, want %d; the secret should be shown: %v\n%s%s", command, r.code, code, shows, r.out, r.err)
		}
	}
	for _, format := range []string{"table", "yaml", "json"} {
		check("get Login -o "+format, 0, false)
	}
	for _, v := range everyVerb {
		check(v.command, v.code, false)
		check(v.command+" --json", v.code, false)
		if v.shows {
			check(v.command+" --show-secrets", v.code, true)
		}
	}
	logged, err := os.ReadFile(logFile.Name())
	testkit.Must(t, err)
	texts := append(w.reasons(f), string(logged), fmt.Sprintf("%+v", f.Status()))
	for _, route := range []string{"/", "/statusz", "/rejected", "/metrics", "/rows"} {
		answer := httptest.NewRecorder()
		page.ServeHTTP(answer, httptest.NewRequest("GET", route, nil))
		texts = append(texts, answer.Body.String())
	}
	if i := slices.IndexFunc(texts, leaks); i >= 0 {
		t.Error(texts[i])
	}
}

func TestSecretsLeaveEarlierRejections(t *testing.T) {
	w, dir, log := newSecretWorld(t), t.TempDir(), slog.New(slog.DiscardHandler)
	for _, c := range []struct {
		marked  string
		leaking int
	}{{"false", 4}, {"true", 0}} {
		w.file("vault.proto", strings.ReplaceAll(secretSchema, "redact = true", "redact = "+c.marked))
		f, _ := w.start(dir, log)
		all := w.reasons(f)
		if clean := slices.DeleteFunc(slices.Clone(all), leaks); len(all) != 5 || len(clean) != 5-c.leaking {
			t.Errorf("debug_redact = %s: %q", c.marked, all)
		}
		testkit.Must(t, f.Close())
	}
}

func TestSecretsAreKeptByPlaceholders(t *testing.T) {
	w := newSecretWorld(t)
	apply, undo := "apply -y -f "+w.dir+"/rows.yaml", w.dir+"/undo.yaml"
	holds := func(note, word string) {
		t.Helper()
		w.holds("login.a", `{"id":"a","note":"`+note+`","word":"`+word+`"}`)
	}
	w.expect("get Login -o yaml", 0, `word: "[REDACTED]"`, `$raw: "[REDACTED]"`, "no backup")
	printed := succeeds(t, w.env, "get", "Login", "-o", "yaml").out + succeeds(t, w.env, "get", "Pem", "-o", "yaml").out
	w.file("rows.yaml", printed)
	w.expect(apply, 0, "0 to change, 0 to delete, 7 unchanged")
	w.file("rows.yaml", strings.Replace(printed, "note: old", "note: applied", 1))
	w.expect(apply, 0, "note: old -> applied\n", "6 unchanged")
	holds("applied", planted)
	w.sed("s/applied/edited/")
	w.expect("edit Login id=a", 0)
	holds("edited", planted)
	w.expect(`put Login {id: a, note: put, word: "[REDACTED]"}`, 0)
	holds("put", planted)

	last := w.last(t)
	for _, row := range []string{`{id: renamed, word: "[REDACTED]"}`, `{id: syntax, word: "[REDACTED]"}`, `{id: a, word: other, key: "[REDACTED]"}`} {
		w.expect("put Login "+row, 1, "there is none")
		w.file("rows.yaml", "Login: "+row)
		w.expect(apply+" --check", 0)
		w.expect(apply+" --force", 1, "rows.yaml:1", "there is none")
	}
	w.file("rows.yaml", `Login: {id: renamed, $raw: "[REDACTED]"}`)
	w.expect(apply+" --force", 1, "there is none")
	w.file("rows.yaml", `Login: {id: a, note: far too long, word: "[REDACTED]"}`)
	w.expect(apply+" --check", 1, "note")
	if w.last(t) != last {
		t.Error("a refused row was written")
	}

	w.raw("login.odd", `{"id":"odd","word":"[REDACTED]"}`)
	w.file("rows.yaml", "Login: [{id: a, note: put, word: rotated}, {id: odd, word: another}]")
	w.expect(apply+" --undo "+undo, 0, "word: [REDACTED] -> [REDACTED] (a secret changes)")
	holds("put", "rotated")
	if info, err := os.Stat(undo); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the undo file: %v, %v", info, err)
	}
	w.expect("apply -y -f "+undo, 0)
	holds("put", planted)
	w.holds("login.odd", `{"id":"odd","word":"[REDACTED]"}`)
}

// rotating replaces a row after each read of it.
type rotating struct{ kv.Bucket }

func (b rotating) Entry(ctx context.Context, key string) (kv.Entry, error) {
	e, err := b.Bucket.Entry(ctx, key)
	if err == nil {
		_, err = b.Put(ctx, key, []byte(`{"id":"a","word":"rotated"}`), kv.PutOptions{})
	}
	return e, err
}

func TestSecretsThatAreReplacedDoNotComeBack(t *testing.T) {
	w := newSecretWorld(t)
	w.file("rows.yaml", `Login: {id: a, note: new, word: "[REDACTED]"}`)
	p := &program{env: func(name string) string { return w.env[name] }}
	in, err := p.readApplyInput(testkit.Context(t), &applyFlags{files: []string{w.dir + "/rows.yaml"}}, new(progress))
	testkit.Must(t, err)
	_, err = in.makePlan(testkit.Context(t), rotating{w.bucket})
	holdsAll(t, fmt.Sprint(err), "changed while its secrets were read")
}

func TestSecretsOfDependenciesDoNotCount(t *testing.T) {
	if secret.Has(new(anypb.Any).ProtoReflect().Descriptor()) {
		t.Error("a linked message has debug_redact, so the command treats every table with an Any as having secrets")
	}
}

type panicking struct{}

func (panicking) Validate(m proto.Message) error { panic(fmt.Sprint(m)) }

func TestSecretsAreNotPrintedByWriters(t *testing.T) {
	w := newSecretWorld(t)
	login := w.tables()[0]
	m, err := login.Blank("login.a")
	testkit.Must(t, err)
	m.ProtoReflect().Set(m.ProtoReflect().Descriptor().Fields().ByName("word"), protoreflect.ValueOfString(planted))
	_, err = runtime.NewKeyedWriter(w.bucket, descOf(login), runtime.WithValidator(panicking{})).PutAt(testkit.Context(t), "login.a", m)
	for _, v := range []any{err, []runtime.PlannedChange[textKey, proto.Message]{{Old: m}, {New: m}}} {
		if text := fmt.Sprintf("%+v", v); leaks(text) || !strings.Contains(text, `word:"[REDACTED]"`) {
			t.Error(text)
		}
	}
}

func TestSecretsSurviveASchemaWithoutTheMark(t *testing.T) {
	w := newSecretWorld(t)
	apply := "apply -y -f " + w.dir + "/rows.yaml"
	w.file("vault.proto", strings.ReplaceAll(secretSchema, "debug_redact = true", "debug_redact = false"))
	w.file("rows.yaml", `Login: {id: a, note: old, word: "[REDACTED]"}`)
	w.expect(apply, 1, "rows.yaml:1", "without debug_redact")
	w.holds("login.a", `{"id":"a","note":"old","word":"`+planted+`"}`)
	w.expect(apply+" --force", 0)
	w.file("rows.yaml", `Login: {id: a, note: new, word: "[REDACTED]"}`)
	w.expect(apply, 0)
	w.holds("login.a", `{"id":"a","note":"new","word":"[REDACTED]"}`)
}

func TestPutAndEditRefuseThePlaceholderAsText(t *testing.T) {
	w := newSecretWorld(t)
	put := "put Login -f " + w.dir + "/row.yaml"
	w.file("vault.proto", strings.ReplaceAll(secretSchema, "debug_redact = true", "debug_redact = false"))
	w.file("row.yaml", `{id: new, word: "[REDACTED]"}`)
	w.expect(put, 1, "without debug_redact", "--force")
	w.file("row.yaml", `{id: a, note: old, word: "[REDACTED]"}`)
	w.expect(put, 1, "without debug_redact", "--force")
	w.env["EDITOR"] = "cp " + w.dir + "/row.yaml"
	w.expect("edit Login id=a", 1, "without debug_redact", "--force")
	w.holds("login.a", `{"id":"a","note":"old","word":"`+planted+`"}`)

	w.expect(put+" --force", 0)
	w.file("row.yaml", `{id: a, note: new, word: "[REDACTED]"}`)
	w.expect("edit Login id=a", 0)
	w.expect(put, 0)
	w.holds("login.a", `{"id":"a","note":"new","word":"[REDACTED]"}`)
}

func TestSecretsOfANewerSchemaLeaveTheReasonsInRows(t *testing.T) {
	w := newSecretWorld(t)
	marked := schemaFile(t, w.tables()[0].Codec.New())
	w.file("vault.proto", strings.ReplaceAll(secretSchema, "redact = true", "redact = false"))
	f, node := w.start(t.TempDir(), slog.New(slog.DiscardHandler))
	testkit.Must(t, f.Close())
	if out := w.expect("rows "+node+" --rejected --schema "+marked, 0, "can't use"); leaks(out) {
		t.Error(out)
	}
}
