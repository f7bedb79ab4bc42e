package runtime_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/testkit"
	codecv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1"
	cd "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1/codecv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
)

// TestHeaderChoosesCodec: with also_read, the header decides when it names one of the codecs, and else the order does.
func TestHeaderChoosesCodec(t *testing.T) {
	const key = "anyraw.k"
	wire := string(wireOf(t, &codecv1.AnyRaw{Text: "wire"}))
	const json = `{"text":"json"}`
	none := []string{"", "application/xml", "application/", ";", "json", "application/json-seq", "application/protobuf+json"}
	type judged struct {
		headers []string
		value   string
		want    string // the text; "!" for a refusal
	}
	raw := []judged{
		{none, wire, wire}, {none, json, json}, {none, "plain", "plain"}, {none, "\xff", "!"},
		{[]string{rig.TypeProto, "application/x-protobuf", "APPLICATION/vnd.Google.Protobuf", " application/protobuf ; messageType=\"x.Y\""}, wire, "wire"},
		{[]string{rig.TypeProto}, json, "!"},
		{[]string{rig.TypeJSON, "Application/JSON; charset=utf-8", "text/json", "application/json;"}, json, "json"},
		{[]string{rig.TypeJSON}, wire, "!"},
		{[]string{rig.TypeRaw, "text/plain", "TEXT/PLAIN;charset=utf-8"}, json, json},
		{[]string{rig.TypeRaw, "text/plain"}, "\xff", "!"},
	}
	log := rig.NewLog()
	f := rig.StartCodec(t, log, cd.AnyRawDesc, runtime.Options{})
	for _, c := range raw {
		for _, header := range c.headers {
			putTyped(t, log, key, c.value, header)
			if c.want == "!" {
				f.WantCode(t, key, runtime.ValueDecode)
				continue
			}
			f.Want(t, cd.AnyRawKey{ID: "k"}, &codecv1.AnyRaw{Id: "k", Text: c.want})
		}
	}

	// If both codecs can read a value, the first one does, unless the header names the other.
	row := &codecv1.AnyJson{Id: "{}\n\n\n\n\n\n\n\n"} // its bytes are white space and a JSON object
	both := string(wireOf(t, row))
	if both != "\n\n"+row.Id {
		t.Fatalf("%q", both)
	}
	first := rig.StartCodec(t, log, cd.AnyJsonDesc, runtime.Options{})
	k := cd.AnyJsonKey{ID: row.Id}
	putTyped(t, log, k.String(), both, "")
	first.WantCode(t, k.String(), runtime.KeyValueMismatch) // as JSON it has no id
	putTyped(t, log, k.String(), both, rig.TypeProto)
	first.Want(t, k, row)
	putTyped(t, log, k.String(), both, "text/plain") // no value of the table is RAW
	first.WantCode(t, k.String(), runtime.KeyValueMismatch)

	// No codec can read it, and the error has the reason of each.
	putTyped(t, log, k.String(), "\xff", "x/y")
	rej := first.WantCode(t, k.String(), runtime.ValueDecode)
	for _, part := range []string{"PROTOJSON: ", "PROTO: ", `"x/y"`} {
		if !strings.Contains(rej.Error(), part) {
			t.Errorf("%v does not say %s", rej, part)
		}
	}
}

// TestWritersStamp: the header is sent where a reader could need it, and not if the table has only the default codec.
func TestWritersStamp(t *testing.T) {
	log, ctx := rig.NewLog(), testkit.Context(t)
	testkit.Value(cd.NewBinaryWriter(log).Put(ctx, &codecv1.Binary{Id: "k"}))
	testkit.Value(cd.NewAnyBinaryWriter(log).Put(ctx, &codecv1.AnyBinary{Id: "k"}))
	testkit.Value(cd.NewAnyJsonWriter(log).Put(ctx, &codecv1.AnyJson{Id: "k"}))
	testkit.Value(cd.NewAnyRawWriter(log).Put(ctx, &codecv1.AnyRaw{Id: "k"}))
	for key, want := range map[string]string{"binary.k": "", "anybinary.k": rig.TypeProto, "anyjson.k": rig.TypeJSON, "anyraw.k": rig.TypeRaw} {
		if got := rig.LastOf(t, log, key).ContentType; got != want {
			t.Errorf("%s has content type %q, want %q", key, got, want)
		}
	}
}

// TestCodecMigration walks a table from binary values to JSON, in steps in which each node can read what every other
// one writes, and with values in the bucket that had no header.
func TestCodecMigration(t *testing.T) {
	log, ctx := kvtest.NewLog(kvtest.Options{Bucket: "shared"}), testkit.Context(t)
	opts := func(step string) runtime.Options { return runtime.Options{Bucket: step} }
	as := runtime.WithLogicalBucket
	writes := []func(id, text string) error{
		func(id, text string) error {
			_, err := cd.NewStepOneWriter(log, as("one")).Put(ctx, &codecv1.StepOne{Id: id, Text: text})
			return err
		},
		func(id, text string) error {
			_, err := cd.NewStepTwoWriter(log, as("two")).Put(ctx, &codecv1.StepTwo{Id: id, Text: text})
			return err
		},
		func(id, text string) error {
			_, err := cd.NewStepThreeWriter(log, as("three")).Put(ctx, &codecv1.StepThree{Id: id, Text: text})
			return err
		},
		func(id, text string) error {
			_, err := cd.NewStepFourWriter(log, as("four")).Put(ctx, &codecv1.StepFour{Id: id, Text: text})
			return err
		},
	}
	one := rig.StartCodec(t, log, cd.StepOneDesc, opts("one"))
	two := rig.StartCodec(t, log, cd.StepTwoDesc, opts("two"))
	three := rig.StartCodec(t, log, cd.StepThreeDesc, opts("three"))
	four := rig.StartCodec(t, log, cd.StepFourDesc, opts("four"))
	texts := []func() (map[string]string, int){
		func() (map[string]string, int) { return stepRows(t, one) },
		func() (map[string]string, int) { return stepRows(t, two) },
		func() (map[string]string, int) { return stepRows(t, three) },
		func() (map[string]string, int) { return stepRows(t, four) },
	}
	want := map[string]string{}
	write := func(step int, ids ...string) {
		t.Helper()
		for _, id := range ids {
			want[id] = fmt.Sprintf("%s by %d", id, step+1)
			if err := writes[step](id, want[id]); err != nil {
				t.Fatal(err)
			}
		}
	}
	reads := func(phase string, nodes ...int) {
		t.Helper()
		for _, n := range nodes {
			if got, rejected := texts[n](); !maps.Equal(got, want) || rejected != 0 {
				t.Errorf("%s: node of step %d has %v, %d rejected; want %v", phase, n+1, got, rejected, want)
			}
		}
	}
	write(0, "old", "a", "b", "c", "d")
	reads("before", 0, 1, 2)
	write(1, "a")
	write(0, "b")
	reads("some nodes read JSON too", 0, 1, 2)
	write(2, "b")
	write(1, "c")
	reads("some nodes write JSON", 1, 2)
	if _, rejected := texts[0](); rejected == 0 {
		t.Error("a node of the first step reads JSON: the test shows nothing")
	}
	write(2, "a", "b", "c", "d")
	reads("all nodes write JSON, and one value is as old as the table", 1, 2)
	if got, rejected := texts[3](); rejected != 1 || got["old"] != "" {
		t.Errorf("a node of the last step reads what was never written again: %v, %d rejected", got, rejected)
	}
	write(2, "old") // every value is written again before the old codec goes
	reads("every value is JSON", 1, 2, 3)
	write(3, "a")
	write(2, "d")
	reads("some nodes read JSON only", 1, 2, 3)
	for id := range want {
		if e := rig.LastOf(t, log, "step."+id); e.ContentType != rig.TypeJSON {
			t.Errorf("%s is %q as %q", id, e.Value, e.ContentType)
		}
	}
}

// stepRows returns a node's rows by id, and the number of keys that it rejects.
func stepRows[K runtime.Key, V interface {
	proto.Message
	GetId() string
	GetText() string
}](t *testing.T, f rig.CodecFold[K, V]) (map[string]string, int) {
	t.Helper()
	f.UpToDate(t)
	out := map[string]string{}
	for _, row := range rig.Collect(t, f.List(testkit.Context(t), runtime.PrefixOf(*new(K), 1))) {
		if row.Stale == nil {
			out[row.Value.GetId()] = row.Value.GetText()
		}
	}
	return out, len(rig.Collect(t, f.Rejected(testkit.Context(t))))
}

func fiftyBytes() []byte { return []byte(strings.Repeat("x", 50)) }

// TestRawReadAllocations: a RAW read costs its message, the fields that are set, and the text of its header.
func TestRawReadAllocations(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, ctx := rig.NewLog(), context.Background()
		s := rig.OpenStore(t, b, t.TempDir())
		f := rig.StartCodecOn(t, log, s, cd.RawBytesDesc, runtime.Options{})
		k := cd.RawBytesKey{ID: "a", Part: 1}
		testkit.Value(cd.NewRawBytesWriter(log).Put(ctx, &codecv1.RawBytes{Id: "a", Part: 1, Data: fiftyBytes()}))
		f.UpToDate(t)
		key := store.AppendKey(nil, store.SpaceData, k.String())
		var v store.Value
		own := allocs(t, func() error {
			_, err := s.Get(key, &v)
			v.Release()
			return err
		})
		dst, data := &codecv1.RawBytes{}, fiftyBytes()
		payload := dst.ProtoReflect().Descriptor().Fields().ByName("data")
		set := allocs(t, func() error {
			proto.Reset(dst)
			dst.ProtoReflect().Set(payload, protoreflect.ValueOfBytes(append([]byte{}, data...)))
			return nil
		})
		fill := allocs(t, func() error { return runtime.Fill(cd.RawBytesDesc, dst, k) })
		t.Logf("%v to set the bytes, %v to set the key fields", set, fill)
		for _, c := range []struct {
			name string
			most float64
			f    func() error
		}{
			{"Has", own + 1, func() error { return second(f.Has(ctx, k)) }},
			{"GetInto", own + 1 + set + fill, func() error { return second(f.GetInto(ctx, k, dst)) }},
			{"Get", own + 1 + set + fill + 1, func() error { _, _, err := f.Get(ctx, k); return err }},
		} {
			got := allocs(t, c.f)
			t.Logf("%s: %v allocations, of them %v are the store's own", c.name, got, min(own, got))
			if got > c.most+poolSlack {
				t.Errorf("%s allocates %v times, at most %v", c.name, got, c.most)
			}
		}
		if !slices.Equal(dst.Data, data) {
			t.Errorf("read %v", dst)
		}
	})
}

// TestHeadersThroughServer: a real server keeps the header that chooses the codec, for a watch, a re-list and a read.
func TestHeadersThroughServer(t *testing.T) {
	srv := natstest.New(t)
	bucket := rig.OpenBucket(t, rig.Connect(t, srv.URL(), natskv.ConnectOptions{}), natskv.BucketConfig{})
	ctx := testkit.Context(t)
	live := rig.StartCodec(t, bucket, cd.AnyRawDesc, runtime.Options{}) // gets each as it comes
	json := cd.NewAnyJsonWriter(bucket)
	m := &codecv1.AnyJson{Id: "x", Rich: &codecv1.Rich{Text: "é"}}
	rev := testkit.Value(json.Create(ctx, m))
	testkit.Value(json.Update(ctx, m, rev))
	rev = testkit.Value(json.Mutate(ctx, cd.AnyJsonKey{ID: "x"}, func(v *codecv1.AnyJson, ok bool) (*codecv1.AnyJson, error) {
		if !ok || !proto.Equal(v, m) {
			t.Errorf("mutate gets %v %v", v, ok)
		}
		return v, nil
	}))
	rig.WantMessage(t, bucket, "anyjson.x", `{"id":"x","rich":{"text":"é"}}`, rig.TypeJSON)
	for key, v := range map[string]struct{ value, header, text string }{
		"plain":  {`{"text":"t"}`, "", `{"text":"t"}`},
		"json":   {`{"text":"t"}`, "Application/Json; charset=UTF-8", "t"},
		"binary": {"\x12\x01t", "application/x-protobuf", "t"},
	} {
		putTyped(t, bucket, "anyraw."+key, v.value, v.header)
		rig.WantMessage(t, bucket, "anyraw."+key, v.value, v.header)
		live.Want(t, cd.AnyRawKey{ID: key}, &codecv1.AnyRaw{Id: key, Text: v.text})
	}
	testkit.Value(cd.NewAnyRawWriter(bucket).Put(ctx, &codecv1.AnyRaw{Id: "own", Text: `{"text":"t"}`}))
	late := rig.StartCodec(t, bucket, cd.AnyRawDesc, runtime.Options{}) // lists what is there
	for _, f := range []rig.CodecFold[cd.AnyRawKey, *codecv1.AnyRaw]{live, late} {
		f.Want(t, cd.AnyRawKey{ID: "own"}, &codecv1.AnyRaw{Id: "own", Text: `{"text":"t"}`})
		f.Want(t, cd.AnyRawKey{ID: "json"}, &codecv1.AnyRaw{Id: "json", Text: "t"})
	}
	lateJSON := rig.StartCodec(t, bucket, cd.AnyJsonDesc, runtime.Options{})
	lateJSON.Want(t, cd.AnyJsonKey{ID: "x"}, m)
	if row, _ := rig.Get(t, lateJSON.Table, cd.AnyJsonKey{ID: "x"}); row.Rev != rev {
		t.Errorf("revision %v, want %v", row.Rev, rev)
	}
	types := map[string]string{}
	for e, err := range bucket.Scan(ctx, kv.Scope{}) {
		if err != nil {
			t.Fatal(err)
		}
		types[e.Key] = e.ContentType
	}
	if types["anyraw.own"] != rig.TypeRaw || types["anyjson.x"] != rig.TypeJSON || types["anyraw.plain"] != "" {
		t.Errorf("content types of a scan: %v", types)
	}
}
