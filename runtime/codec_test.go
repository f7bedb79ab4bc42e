package fold_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/typedfold/fold/internal/testkit"
	codecv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1"
	cd "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1/codecv1fold"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

const (
	typeProto = "application/protobuf"
	typeJSON  = "application/json"
	typeRaw   = "application/octet-stream"
)

// codecFold is a fold of one table over a log.
type codecFold[K fold.Key, V proto.Message] struct {
	*fold.Table[K, V]
	f   *fold.Fold
	log fold.Bucket
	// of judges as the table does.
	of *fold.Desc[K, V]
}

func startCodec[K fold.Key, V proto.Message](t testing.TB, log fold.Bucket, d *fold.Desc[K, V], o fold.Options, opts ...fold.TableOption) codecFold[K, V] {
	t.Helper()
	return startCodecOn(t, log, openStore(t, backends[0], t.TempDir()), d, o, opts...)
}

func startCodecOn[K fold.Key, V proto.Message](t testing.TB, log fold.Bucket, s store.Store, d *fold.Desc[K, V], o fold.Options, opts ...fold.TableOption) codecFold[K, V] {
	t.Helper()
	o.Logger = quiet
	b := fold.NewBuilder(log, s, o)
	table, err := fold.Register(b, d, opts...)
	if err != nil {
		t.Fatal(err)
	}
	f, err := b.Start(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return codecFold[K, V]{Table: table, f: f, log: log, of: d}
}

func (f codecFold[K, V]) upToDate(t testing.TB) {
	t.Helper()
	info, err := f.log.Info(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := f.f.WaitApplied(testkit.Context(t), fold.Seq(info.Last)); err != nil {
		t.Fatal(err)
	}
}

// row returns the row's value, or nil.
func (f codecFold[K, V]) row(t testing.TB, k K) (v V, ok bool, stale *fold.Rejection) {
	t.Helper()
	f.upToDate(t)
	row, ok := get(t, f.Table, k)
	return row.Value, ok, row.Stale
}

func (f codecFold[K, V]) want(t testing.TB, k K, want V) {
	t.Helper()
	if got, ok, stale := f.row(t, k); !ok || stale != nil || !proto.Equal(got, want) {
		t.Errorf("key %v: %v (%v, stale %v), want %v", k, got, ok, stale, want)
	}
}

// wantCode checks that the key's newest message was rejected with a code.
func (f codecFold[K, V]) wantCode(t testing.TB, key string, want fold.RejectCode) *fold.Rejection {
	t.Helper()
	f.upToDate(t)
	for _, rej := range collect(t, f.Rejected(testkit.Context(t))) {
		if rej.Key == key {
			if rej.Code != want {
				t.Errorf("key %s is refused with %v, want %v", key, rej, want)
			}
			return rej
		}
	}
	t.Errorf("key %s is not refused", key)
	return &fold.Rejection{}
}

func putTyped(t testing.TB, log kv.Writer, key, value, contentType string) {
	t.Helper()
	if _, err := log.Put(testkit.Context(t), key, []byte(value), kv.PutOptions{ContentType: contentType}); err != nil {
		t.Fatal(err)
	}
}

// lastOf returns the key's last message.
func lastOf(t testing.TB, log kv.Reader, key string) kv.Entry {
	t.Helper()
	e, err := log.Entry(testkit.Context(t), key)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func wantMessage(t testing.TB, log kv.Reader, key, value, contentType string) {
	t.Helper()
	if e := lastOf(t, log, key); string(e.Value) != value || e.ContentType != contentType {
		t.Errorf("message of %s: %q as %q, want %q as %q", key, e.Value, e.ContentType, value, contentType)
	}
}

func wantRejected(t testing.TB, what string, err error, code fold.RejectCode) *fold.Rejection {
	t.Helper()
	var rej *fold.Rejection
	if !errors.As(err, &rej) || rej.Code != code {
		t.Errorf("%s: %v, want %v", what, err, code)
		return &fold.Rejection{}
	}
	return rej
}

func TestJSONValues(t *testing.T) {
	log := newLog()
	f := startCodec(t, log, cd.JsonDesc, fold.Options{})
	w, ctx, k := cd.NewJsonWriter(log), testkit.Context(t), cd.JsonKey{ID: "a b", N: -7}
	m := &codecv1.Json{Id: k.ID, N: k.N, Rich: &codecv1.Rich{Texts: []string{"x", "<y>", "\u2028"}, U64: 1 << 63, Counts: map[string]int64{"b": 2, "a": 1}, Mode: 9, Blob: []byte{0xFF}}}
	testkit.Value(w.Create(ctx, m))
	wantMessage(t, log, k.String(), `{"id":"a b","n":"-7","rich":{"u64":"9223372036854775808","blob":"/w==","mode":9,"texts":["x","<y>","`+"\u2028"+`"],"counts":{"a":"1","b":"2"}}}`, typeJSON)
	f.want(t, k, m)
	for range 20 { // the bytes are the same each time, for each order of a map
		before := lastOf(t, log, k.String())
		testkit.Value(w.Put(ctx, proto.Clone(m).(*codecv1.Json)))
		wantMessage(t, log, k.String(), string(before.Value), typeJSON)
	}

	// What a newer writer adds is no reason to refuse, names of the schema are read too, and no header decides anything.
	for _, header := range []string{"", typeProto, typeRaw, "text/html"} {
		putTyped(t, log, k.String(), ` { "rich": {"maybe_number": 3, "newer": [1]}, "n": -7, "id": "a b", "added": {"x": null} } `, header)
		f.want(t, k, &codecv1.Json{Id: k.ID, N: k.N, Rich: &codecv1.Rich{MaybeNumber: proto.Int64(3)}})
	}
	for value, code := range map[string]fold.RejectCode{
		`{"id": "other", "n": -7}`:          fold.KeyValueMismatch,
		`{"n": -7}`:                         fold.KeyValueMismatch,
		`{"id": "a b", "n": -7, "n": -7}`:   fold.ValueDecode,
		`{"id": "a b", "n": "seven"}`:       fold.ValueDecode,
		`{"id": "a b", "n": -7} x`:          fold.ValueDecode,
		"{\"id\": \"a b\xff\", \"n\": -7}":  fold.ValueDecode,
		``:                                  fold.ValueDecode,
		string(wireOf(t, m)):                fold.ValueDecode,
		strings.Repeat(" ", 200001-2) + "{": fold.ValueDecode,
		strings.Repeat(" ", 200001-1) + "{": fold.ValueDecode,
		strings.Repeat(" ", 200001) + "{":   fold.ValueTooLarge,
	} {
		putTyped(t, log, k.String(), value, typeJSON)
		if len(value) > 200000 {
			code = fold.ValueTooLarge
		}
		f.wantCode(t, k.String(), code)
	}
	if _, ok, stale := f.row(t, k); !ok || stale == nil {
		t.Errorf("the last good row is gone: %v, stale %v", ok, stale)
	}
	testkit.Value(w.Put(ctx, m)) // a good value ends it
	f.want(t, k, m)

	_, err := w.Put(ctx, &codecv1.Json{Rich: &codecv1.Rich{Text: "\xff"}})
	wantRejected(t, "invalid text", err, fold.ValueDecode)
	_, err = w.Put(ctx, &codecv1.Json{Rich: &codecv1.Rich{At: &timestamppb.Timestamp{Nanos: -1}}})
	wantRejected(t, "a time that JSON can't have", err, fold.ValueDecode)
	// The limit is on the bytes that are sent: 2 more for each value of JSON's quotes.
	_, err = w.Put(ctx, &codecv1.Json{Rich: &codecv1.Rich{Text: strings.Repeat("x", 199_999)}})
	wantRejected(t, "too long in JSON only", err, fold.ValueTooLarge)
}

func wireOf(t testing.TB, m proto.Message) []byte {
	return testkit.Value(proto.Marshal(m))
}

func TestJSONIsFilled(t *testing.T) {
	log := newLog()
	f := startCodec(t, log, cd.JsonFilledDesc, fold.Options{})
	w, ctx := cd.NewJsonFilledWriter(log), testkit.Context(t)
	k := cd.JsonFilledKey{ID: "a", At: fold.Time{Seconds: 5}}
	m := &codecv1.JsonFilled{Id: "a", At: &timestamppb.Timestamp{Seconds: 5}, Rich: &codecv1.Rich{On: true}}
	rev := testkit.Value(w.Create(ctx, m))
	wantMessage(t, log, k.String(), `{"rich":{"on":true}}`, typeJSON)
	if m.Id != "a" || m.At == nil {
		t.Errorf("the caller's message was changed: %v", m)
	}
	f.want(t, k, m)
	putTyped(t, log, k.String(), `{"id": "other", "at": "2026-11-30T00:00:00Z", "rich": {"on": true}}`, "")
	f.want(t, k, m)
	if _, err := w.Update(ctx, m, rev); !errors.As(err, new(*fold.ConflictError)) {
		t.Errorf("update of what was written meanwhile: %v", err)
	}
	testkit.Value(w.Mutate(ctx, k, func(v *codecv1.JsonFilled, ok bool) (*codecv1.JsonFilled, error) {
		if !ok || v.GetId() != "a" || v.GetAt().GetSeconds() != 5 {
			return nil, fmt.Errorf("%v %v", v, ok)
		}
		v.Rich.Text = "more"
		return v, nil
	}))
	wantMessage(t, log, k.String(), `{"id": "other", "at": "2026-11-30T00:00:00Z", "rich": {"on": true, "text": "more"}}`, typeJSON)
}

func TestRawValues(t *testing.T) {
	log := newLog()
	f := startCodec(t, log, cd.RawBytesDesc, fold.Options{})
	w, ctx := cd.NewRawBytesWriter(log), testkit.Context(t)
	k := cd.RawBytesKey{ID: "a", Part: 3}
	own := []byte("\x00\xff{}")
	m := &codecv1.RawBytes{Id: "a", Part: 3, Data: own}
	testkit.Value(w.Create(ctx, m))
	copy(own, "????") // what was written is not the caller's
	wantMessage(t, log, k.String(), "\x00\xff{}", typeRaw)
	want := &codecv1.RawBytes{Id: "a", Part: 3, Data: []byte("\x00\xff{}")}
	f.want(t, k, want)
	first, _, _ := f.row(t, k)
	copy(first.Data, "!!!!") // what was read is the caller's
	f.want(t, k, want)
	if got, ok, err := func() (*codecv1.RawBytes, bool, error) {
		dst := &codecv1.RawBytes{Id: "left", Data: []byte("over")}
		ok, err := f.GetInto(ctx, k, dst)
		return dst, ok, err
	}(); err != nil || !ok || !proto.Equal(got, want) {
		t.Errorf("get into: %v %v %v", got, ok, err)
	}
	for _, value := range []string{"", "{}", strings.Repeat("x", 64)} {
		putTyped(t, log, k.String(), value, typeJSON)
		f.want(t, k, &codecv1.RawBytes{Id: "a", Part: 3, Data: []byte(value)})
	}
	putTyped(t, log, k.String(), strings.Repeat("x", 65), "")
	f.wantCode(t, k.String(), fold.ValueTooLarge)
	_, err := w.Put(ctx, &codecv1.RawBytes{Data: make([]byte, 65)})
	wantRejected(t, "65 bytes", err, fold.ValueTooLarge)
	testkit.Value(w.Put(ctx, &codecv1.RawBytes{Id: "a", Part: 3, Data: make([]byte, 64)}))
	f.want(t, k, &codecv1.RawBytes{Id: "a", Part: 3, Data: make([]byte, 64)})
}

func TestRawTexts(t *testing.T) {
	log := newLog()
	f := startCodec(t, log, cd.RawTextDesc, fold.Options{})
	one := startCodec(t, log, cd.RawOneDesc, fold.Options{})
	w, ctx, k := cd.NewRawTextWriter(log), testkit.Context(t), cd.RawTextKey{Name: "motd"}
	testkit.Value(w.PutAt(ctx, k, &codecv1.RawText{Text: proto.String("héllo")}))
	wantMessage(t, log, k.String(), "héllo", typeRaw)
	f.want(t, k, &codecv1.RawText{Text: proto.String("héllo")})
	testkit.Value(w.PutAt(ctx, k, &codecv1.RawText{})) // unset is no bytes, and no bytes are the empty text
	wantMessage(t, log, k.String(), "", typeRaw)
	f.want(t, k, &codecv1.RawText{Text: proto.String("")})
	putTyped(t, log, k.String(), "\xff", "text/plain")
	f.wantCode(t, k.String(), fold.ValueDecode)
	_, err := w.PutAt(ctx, k, &codecv1.RawText{Text: proto.String("\xff")})
	wantRejected(t, "no UTF-8", err, fold.ValueDecode)

	testkit.Value(cd.NewRawOneWriter(log).Put(ctx, &codecv1.RawOne{Text: "x"}))
	one.want(t, cd.RawOneKey{}, &codecv1.RawOne{Text: "x"})
	putTyped(t, log, "rawone", "\xc3", "")
	one.wantCode(t, "rawone", fold.ValueDecode)
}
