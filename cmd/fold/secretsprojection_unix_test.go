//go:build unix

package main

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/cli/tables"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

const secretStreamSchema = `syntax = "proto3";
import "fold/v1/options.proto";
message Signup { option (fold.v1.stream) = {name: "signups" value: CODEC_PROTOJSON}; User user = 1; }
message User { option (fold.v1.table) = {from: "signups" key: "user.{id}"}; string id = 1; string word = 2 [debug_redact = true]; }`

// fixedStream is a stream that nothing is appended to.
type fixedStream struct {
	runtime.StreamLog
	codec  *rowcodec.Stream
	bodies []string
}

func (s fixedStream) Name() string                         { return "nova://test/signups" }
func (s fixedStream) Codec() (*rowcodec.Stream, error)     { return s.codec, nil }
func (s fixedStream) Tail(context.Context) (uint64, error) { return uint64(len(s.bodies)), nil }
func (s fixedStream) Close()                               {}

func (s fixedStream) Info(context.Context) (kv.LogInfo, error) {
	n := uint64(len(s.bodies))
	return kv.LogInfo{Bucket: s.Name(), Created: time.Unix(1, 0), First: 1, Last: n, Messages: n, Retention: kv.Retention{First: 1}}, nil
}

func (s fixedStream) Read(ctx context.Context, after uint64, follow bool, f func(kv.Update)) error {
	for i, body := range s.bodies[after:] {
		f(kv.Update{Op: kv.OpPut, Value: []byte(body), Version: kv.Revision(after + uint64(i) + 1), UnixNano: 2e9})
		if !follow {
			break
		}
	}
	if follow {
		<-ctx.Done()
	}
	return ctx.Err()
}

// applySignup stores user a. It fails on any other in the way that its id names, and quotes both.
func applySignup(users runtime.TxTable[textKey, proto.Message], r runtime.Record[proto.Message]) error {
	record := r.Value.ProtoReflect()
	user := record.Get(record.Descriptor().Fields().Get(0)).Message()
	stored, _, _ := users.Get("user.a")
	err := fmt.Errorf("%v after %v", user.Interface(), stored)
	switch user.Get(user.Descriptor().Fields().Get(0)).String() {
	case "a":
		return users.PutAt("user.a", user.Interface())
	case "reject":
		return runtime.RejectRecord(err)
	case "panic":
		panic(err)
	}
	return err
}

// signupErrors projects user a and one more record into dir. It returns the failure, or the reasons of the rejections.
func signupErrors(t *testing.T, schema, dir, body string) (text string) {
	s, err := tables.Load(testkit.Context(t), writeFile(t, t.TempDir(), "s.proto", schema))
	testkit.Must(t, err)
	record, err := s.Types.FindMessageByName("Signup")
	testkit.Must(t, err)
	codec, err := rowcodec.CompileStream(record)
	testkit.Must(t, err)
	store, err := kinds[storeLog](dir)
	testkit.Must(t, err)
	ctx, fail := context.WithCancelCause(testkit.Context(t))
	defer fail(nil)
	var o runtime.ProjectionOptions
	o.Logger, o.Events.FlushFailed = slog.New(slog.DiscardHandler), func(err error, _ int) { fail(err) }
	b := runtime.NewProjectionBuilder(fixedStream{codec: codec, bodies: []string{`{"user": {"id": "a", "word": "1hunter21"}}`, body}}, store, o)
	users := descOf(s.Tables[0])
	runtime.ProjectedTable(b, users)
	p, err := runtime.Project(testkit.Context(t), b, applySignup, func(tx *runtime.Tx) runtime.TxTable[textKey, proto.Message] { return runtime.InTx(tx, users) })
	testkit.Must(t, err)
	defer func() { _ = p.Close() }()
	if err := p.WaitApplied(ctx, runtime.Seq(2)); err != nil {
		return fmt.Sprint(err, context.Cause(ctx))
	}
	for rej, err := range p.Rejected(ctx) {
		text += fmt.Sprint(rej, err)
	}
	return text
}

func TestSecretsOfProjections(t *testing.T) {
	t.Parallel()
	body := func(id string) string { return `{"user": {"id": "` + id + `", "word": "3hunter23"}}` }
	for _, id := range []string{"reject", "panic", "error"} {
		t.Run(id, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { // Close waits for the retries
				dir := t.TempDir()
				for range 2 { // a restart keeps the reason
					if text := signupErrors(t, secretStreamSchema, dir, body(id)); leaks(text) || strings.Count(text, `word:"[REDACTED]"`) < 2 {
						t.Errorf("%s: %s", id, text)
					}
				}
			})
		})
	}
	if text := signupErrors(t, secretStreamSchema, t.TempDir(), `{"user": {"word": hunter2}}`); leaks(text) || !strings.Contains(text, "VALUE_DECODE") {
		t.Error(text)
	}
	dir := t.TempDir()
	before := signupErrors(t, strings.Replace(secretStreamSchema, "= true", "= false", 1), dir, body("reject"))
	if after := signupErrors(t, secretStreamSchema, dir, body("reject")); !leaks(before) || leaks(after) || !strings.Contains(after, "HOOK") {
		t.Errorf("before the mark: %s\nafter it: %s", before, after)
	}
}
