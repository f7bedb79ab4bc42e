package runtime_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/typedfold/fold/internal/testkit"
	codecv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1"
	cd "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1/codecv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

func putTyped(t testing.TB, log kv.Writer, key, value, contentType string) {
	t.Helper()
	if _, err := log.Put(testkit.Context(t), key, []byte(value), kv.PutOptions{ContentType: contentType}); err != nil {
		t.Fatal(err)
	}
}

func TestJSONValues(t *testing.T) {
	log := rig.NewLog()
	f := rig.StartCodec(t, log, cd.JsonDesc, runtime.Options{})
	w, ctx, k := cd.NewJsonWriter(log), testkit.Context(t), cd.JsonKey{ID: "a b", N: -7}
	m := &codecv1.Json{Id: k.ID, N: k.N, Rich: &codecv1.Rich{Texts: []string{"x", "<y>", "\u2028"}, U64: 1 << 63, Counts: map[string]int64{"b": 2, "a": 1}, Mode: 9, Blob: []byte{0xFF}}}
	testkit.Value(w.Create(ctx, m))
	rig.WantMessage(t, log, k.String(), `{"id":"a b","n":"-7","rich":{"u64":"9223372036854775808","blob":"/w==","mode":9,"texts":["x","<y>","`+"\u2028"+`"],"counts":{"a":"1","b":"2"}}}`, rig.TypeJSON)
	f.Want(t, k, m)
	for range 20 { // the bytes are the same each time, for each order of a map
		before := rig.LastOf(t, log, k.String())
		testkit.Value(w.Put(ctx, proto.Clone(m).(*codecv1.Json)))
		rig.WantMessage(t, log, k.String(), string(before.Value), rig.TypeJSON)
	}

	// What a newer writer adds is no reason to refuse, names of the schema are read too, and no header decides anything.
	for _, header := range []string{"", rig.TypeProto, rig.TypeRaw, "text/html"} {
		putTyped(t, log, k.String(), ` { "rich": {"maybe_number": 3, "newer": [1]}, "n": -7, "id": "a b", "added": {"x": null} } `, header)
		f.Want(t, k, &codecv1.Json{Id: k.ID, N: k.N, Rich: &codecv1.Rich{MaybeNumber: proto.Int64(3)}})
	}
	for value, code := range map[string]runtime.RejectCode{
		`{"id": "other", "n": -7}`:          runtime.KeyValueMismatch,
		`{"n": -7}`:                         runtime.KeyValueMismatch,
		`{"id": "a b", "n": -7, "n": -7}`:   runtime.ValueDecode,
		`{"id": "a b", "n": "seven"}`:       runtime.ValueDecode,
		`{"id": "a b", "n": -7} x`:          runtime.ValueDecode,
		"{\"id\": \"a b\xff\", \"n\": -7}":  runtime.ValueDecode,
		``:                                  runtime.ValueDecode,
		string(wireOf(t, m)):                runtime.ValueDecode,
		strings.Repeat(" ", 200001-2) + "{": runtime.ValueDecode,
		strings.Repeat(" ", 200001-1) + "{": runtime.ValueDecode,
		strings.Repeat(" ", 200001) + "{":   runtime.ValueTooLarge,
	} {
		putTyped(t, log, k.String(), value, rig.TypeJSON)
		if len(value) > 200000 {
			code = runtime.ValueTooLarge
		}
		f.WantCode(t, k.String(), code)
	}
	if _, ok, stale := f.Row(t, k); !ok || stale == nil {
		t.Errorf("the last good row is gone: %v, stale %v", ok, stale)
	}
	testkit.Value(w.Put(ctx, m)) // a good value ends it
	f.Want(t, k, m)

	_, err := w.Put(ctx, &codecv1.Json{Rich: &codecv1.Rich{Text: "\xff"}})
	rig.WantRejected(t, "invalid text", err, runtime.ValueDecode)
	_, err = w.Put(ctx, &codecv1.Json{Rich: &codecv1.Rich{At: &timestamppb.Timestamp{Nanos: -1}}})
	rig.WantRejected(t, "a time that JSON can't have", err, runtime.ValueDecode)
	// The limit is on the bytes that are sent: 2 more for each value of JSON's quotes.
	_, err = w.Put(ctx, &codecv1.Json{Rich: &codecv1.Rich{Text: strings.Repeat("x", 199_999)}})
	rig.WantRejected(t, "too long in JSON only", err, runtime.ValueTooLarge)
}

func wireOf(t testing.TB, m proto.Message) []byte {
	return testkit.Value(proto.Marshal(m))
}

func TestJSONIsFilled(t *testing.T) {
	log := rig.NewLog()
	f := rig.StartCodec(t, log, cd.JsonFilledDesc, runtime.Options{})
	w, ctx := cd.NewJsonFilledWriter(log), testkit.Context(t)
	k := cd.JsonFilledKey{ID: "a", At: runtime.Time{Seconds: 5}}
	m := &codecv1.JsonFilled{Id: "a", At: &timestamppb.Timestamp{Seconds: 5}, Rich: &codecv1.Rich{On: true}}
	rev := testkit.Value(w.Create(ctx, m))
	rig.WantMessage(t, log, k.String(), `{"rich":{"on":true}}`, rig.TypeJSON)
	if m.Id != "a" || m.At == nil {
		t.Errorf("the caller's message was changed: %v", m)
	}
	f.Want(t, k, m)
	putTyped(t, log, k.String(), `{"id": "other", "at": "2026-11-30T00:00:00Z", "rich": {"on": true}}`, "")
	f.Want(t, k, m)
	if _, err := w.Update(ctx, m, rev); !errors.As(err, new(*runtime.ConflictError)) {
		t.Errorf("update of what was written meanwhile: %v", err)
	}
	testkit.Value(w.Mutate(ctx, k, func(v *codecv1.JsonFilled, ok bool) (*codecv1.JsonFilled, error) {
		if !ok || v.GetId() != "a" || v.GetAt().GetSeconds() != 5 {
			return nil, fmt.Errorf("%v %v", v, ok)
		}
		v.Rich.Text = "more"
		return v, nil
	}))
	rig.WantMessage(t, log, k.String(), `{"id": "other", "at": "2026-11-30T00:00:00Z", "rich": {"on": true, "text": "more"}}`, rig.TypeJSON)
}

func TestRawValues(t *testing.T) {
	log := rig.NewLog()
	f := rig.StartCodec(t, log, cd.RawBytesDesc, runtime.Options{})
	w, ctx := cd.NewRawBytesWriter(log), testkit.Context(t)
	k := cd.RawBytesKey{ID: "a", Part: 3}
	own := []byte("\x00\xff{}")
	m := &codecv1.RawBytes{Id: "a", Part: 3, Data: own}
	testkit.Value(w.Create(ctx, m))
	copy(own, "????") // what was written is not the caller's
	rig.WantMessage(t, log, k.String(), "\x00\xff{}", rig.TypeRaw)
	want := &codecv1.RawBytes{Id: "a", Part: 3, Data: []byte("\x00\xff{}")}
	f.Want(t, k, want)
	first, _, _ := f.Row(t, k)
	copy(first.Data, "!!!!") // what was read is the caller's
	f.Want(t, k, want)
	if got, ok, err := func() (*codecv1.RawBytes, bool, error) {
		dst := &codecv1.RawBytes{Id: "left", Data: []byte("over")}
		ok, err := f.GetInto(ctx, k, dst)
		return dst, ok, err
	}(); err != nil || !ok || !proto.Equal(got, want) {
		t.Errorf("get into: %v %v %v", got, ok, err)
	}
	for _, value := range []string{"", "{}", strings.Repeat("x", 64)} {
		putTyped(t, log, k.String(), value, rig.TypeJSON)
		f.Want(t, k, &codecv1.RawBytes{Id: "a", Part: 3, Data: []byte(value)})
	}
	putTyped(t, log, k.String(), strings.Repeat("x", 65), "")
	f.WantCode(t, k.String(), runtime.ValueTooLarge)
	_, err := w.Put(ctx, &codecv1.RawBytes{Data: make([]byte, 65)})
	rig.WantRejected(t, "65 bytes", err, runtime.ValueTooLarge)
	testkit.Value(w.Put(ctx, &codecv1.RawBytes{Id: "a", Part: 3, Data: make([]byte, 64)}))
	f.Want(t, k, &codecv1.RawBytes{Id: "a", Part: 3, Data: make([]byte, 64)})
}

func TestRawTexts(t *testing.T) {
	log := rig.NewLog()
	f := rig.StartCodec(t, log, cd.RawTextDesc, runtime.Options{})
	one := rig.StartCodec(t, log, cd.RawOneDesc, runtime.Options{})
	w, ctx, k := cd.NewRawTextWriter(log), testkit.Context(t), cd.RawTextKey{Name: "motd"}
	testkit.Value(w.PutAt(ctx, k, &codecv1.RawText{Text: new("héllo")}))
	rig.WantMessage(t, log, k.String(), "héllo", rig.TypeRaw)
	f.Want(t, k, &codecv1.RawText{Text: new("héllo")})
	testkit.Value(w.PutAt(ctx, k, &codecv1.RawText{})) // unset is no bytes, and no bytes are the empty text
	rig.WantMessage(t, log, k.String(), "", rig.TypeRaw)
	f.Want(t, k, &codecv1.RawText{Text: new("")})
	putTyped(t, log, k.String(), "\xff", "text/plain")
	f.WantCode(t, k.String(), runtime.ValueDecode)
	_, err := w.PutAt(ctx, k, &codecv1.RawText{Text: new("\xff")})
	rig.WantRejected(t, "no UTF-8", err, runtime.ValueDecode)

	testkit.Value(cd.NewRawOneWriter(log).Put(ctx, &codecv1.RawOne{Text: "x"}))
	one.Want(t, cd.RawOneKey{}, &codecv1.RawOne{Text: "x"})
	putTyped(t, log, "rawone", "\xc3", "")
	one.WantCode(t, "rawone", runtime.ValueDecode)
}

// TestContentTypeInArtifacts: an artifact's rows are read by the headers that they came with, those under a rejection too.
func TestContentTypeInArtifacts(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir := rig.NewLog(), t.TempDir()
		s := rig.OpenStore(t, b, dir)
		f := rig.StartCodecOn(t, log, s, cd.AnyRawDesc, runtime.Options{})
		putTyped(t, log, "anyraw.a", `{"text":"t"}`, rig.TypeJSON)
		putTyped(t, log, "anyraw.b", "\x12\x01t", rig.TypeProto)
		f.UpToDate(t)
		putTyped(t, log, "anyraw.b", "\xff", "text/plain")
		f.WantCode(t, "anyraw.b", runtime.ValueDecode)
		out, copied := filepath.Join(dir, "artifact"), filepath.Join(dir, "copy")
		if _, err := f.Fold.Export(testkit.Context(t), out); err != nil {
			t.Fatal(err)
		}
		if _, err := artifact.Import(testkit.Context(t), out, copied, artifact.Options{Kinds: []store.Kind{s.Kind()}}); err != nil {
			t.Fatal(err)
		}
		again, err := rig.OpenExport(b, copied)
		if err != nil {
			t.Fatal(err)
		}
		g := rig.StartCodecOn(t, log, again, cd.AnyRawDesc, runtime.Options{})
		g.Want(t, cd.AnyRawKey{ID: "a"}, &codecv1.AnyRaw{Id: "a", Text: "t"})
		if v, ok, stale := g.Row(t, cd.AnyRawKey{ID: "b"}); !ok || stale == nil || v.Text != "t" {
			t.Errorf("the row under a rejection: %v %v %v", v, ok, stale)
		}
	})
}
