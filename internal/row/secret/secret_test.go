package secret

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/anypb"
)

const testProto = `syntax = "proto3";
import "google/protobuf/any.proto";
message Row {
  string name = 1; string text = 2 [debug_redact = true]; bytes key = 3 [debug_redact = true];
  oneof choice { int32 pin = 4 [debug_redact = true]; }
  map<string, Plain> hidden = 5 [debug_redact = true];
  repeated Row list = 6; map<string, Row> named = 7; google.protobuf.Any any = 8;
}
message Plain { string name = 1; Plain next = 2; }
message Outer { map<string, Row> rows = 1; }
message Packs { google.protobuf.Any any = 1; }`

var registerOnce sync.Once

func messages(t *testing.T) protoreflect.MessageDescriptors {
	source := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(map[string]string{"t.proto": testProto})}
	files, err := (&protocompile.Compiler{Resolver: protocompile.WithStandardImports(source)}).Compile(t.Context(), "t.proto")
	if err != nil {
		t.Fatal(err)
	}
	registerOnce.Do(func() {
		if err := protoregistry.GlobalTypes.RegisterMessage(dynamicpb.NewMessageType(files[0].Messages().Get(0))); err != nil {
			t.Fatal(err)
		}
	})
	return files[0].Messages()
}

func row(t *testing.T, text string) proto.Message {
	m := dynamicpb.NewMessage(messages(t).Get(0))
	if err := protojson.Unmarshal([]byte(text), m); err != nil {
		t.Fatal(err)
	}
	return m
}

func TestHas(t *testing.T) {
	for name, want := range map[protoreflect.Name]bool{"Row": true, "Plain": false, "Outer": true, "Packs": true} {
		if Has(messages(t).ByName(name)) != want {
			t.Errorf("Has(%s) is not %v", name, want)
		}
	}
}

func TestScrubFindsRenderings(t *testing.T) {
	key := []byte("k\"e y\n\xff\x00<long enough>?")
	encoded := base64.StdEncoding.EncodeToString(key)
	m := row(t, `{"key": "`+encoded+`"}`)
	for text, want := range map[string]string{
		string(key): "*", string(key[6:18]): "*", encoded: "*", url.QueryEscape(string(key)): "*",
		fmt.Sprintf("%q", key): `"*"`, fmt.Sprintf("%x", key): "*", fmt.Sprint(key): "[*]", fmt.Sprintf("%#v", key): "[]byte{*}",
		fmt.Sprint(m): `key:"*"`,
	} {
		if got := ScrubText("bad "+text+"!", m); got != "bad "+strings.ReplaceAll(want, "*", Placeholder)+"!" {
			t.Errorf("%q becomes %q", text, got)
		}
	}
}

func TestScrubFindsFields(t *testing.T) {
	for _, c := range []struct{ row, text, want string }{
		{`{"name": "public", "pin": 42}`, "public 42 1420", "public * 1420"},
		{`{"hidden": {"one": {"next": {"name": "two"}}}}`, "one two", "* *"},
		{`{"list": [{"named": {"one": {"text": "two"}}}]}`, "one two", "one *"},
		{`{"any": {"@type": "x/Row", "name": "one", "text": "two"}}`, "one two", "one *"},
		{`{"text": "-----BEGIN PRIVATE KEY-----\nabcdefghij\n"}`, "no PRIVATE KEY in abcdefghij", "no PRIVATE KEY in *"},
	} {
		if got := ScrubText(c.text, row(t, c.row)); got != strings.ReplaceAll(c.want, "*", Placeholder) {
			t.Errorf("%s: %q", c.row, got)
		}
	}
}

func TestScrubKeepsTheChain(t *testing.T) {
	m := row(t, `{"text": "hunter2"}`)
	err := Scrub(&fs.PathError{Op: "open", Path: "hunter2", Err: fs.ErrExist}, nil, (*anypb.Any)(nil), m)
	if !strings.HasPrefix(err.Error(), "open [REDACTED]:") || !errors.Is(err, fs.ErrExist) || !errors.As(err, new(*fs.PathError)) {
		t.Error(err)
	}
	if Scrub(fs.ErrExist, m) != fs.ErrExist || Scrub(nil, m) != nil {
		t.Error("an error without a secret was replaced")
	}
}

func TestDecodeErrorQuotesNothing(t *testing.T) {
	for text, want := range map[string]string{
		`{"key": "hunter2!"}`:   "(line 1:9): invalid value for bytes field key;",
		`{"text": hunter2}`:     "syntax error (line 1:10);",
		`{"text" "hunter2"}`:    "syntax error",
		`{"text": "a"hunter2"}`: "syntax error",
		`{"hidden": "hunter2"}`: "(line 1:12)",
		`{"text": "\uhunter2"}`: "syntax error",
		`{"text": "hunter2`:     "unexpected EOF",
	} {
		got := DecodeError(protojson.Unmarshal([]byte(text), row(t, "{}"))).Error()
		if strings.Contains(got, "hunt") || !strings.Contains(got, want) {
			t.Errorf("%s: %s", text, got)
		}
	}
}
