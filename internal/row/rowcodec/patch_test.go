package rowcodec

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
	_ "google.golang.org/protobuf/types/known/anypb"
	_ "google.golang.org/protobuf/types/known/structpb"
	_ "google.golang.org/protobuf/types/known/timestamppb"
	_ "google.golang.org/protobuf/types/known/typepb"
	_ "google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/typedfold/fold/internal/testkit"
)

const rowFields = `string id = 1; string display_name = 2; int64 n = 3; optional int32 last_n = 4; double d = 5; bytes b = 6;
	State state = 7; repeated State states = 8; map<string, State> by_name = 9; google.protobuf.Timestamp at = 10;
	google.protobuf.Value free = 11; google.protobuf.Any any = 12; google.protobuf.Int64Value boxed = 13; repeated int64 ns = 14;
	repeated Part parts = 15; repeated Part spare = 16; map<int32, Part> by_number = 17; Part part = 18;
	oneof choice { string word = 19; Part other = 20; }
	enum State { ACTIVE = 0; PAUSED = 1; }
	message Part { string name = 1; int64 n = 2; int32 max_n = 3; repeated Part parts = 4; }`

// tableOf compiles a table of bucket b under BIND_FILL.
func tableOf(t testing.TB, options, fields string) *Table {
	return tableIn(t, `syntax = "proto3";`, "bind: BIND_FILL "+options, fields)
}

// tableIn compiles a table of bucket b in a file that begins with head.
func tableIn(t testing.TB, head, options, fields string) *Table {
	text := fmt.Sprintf(head+` import "fold/v1/options.proto"; import "google/protobuf/any.proto";
		import "google/protobuf/struct.proto"; import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
		message Row { option (fold.v1.table) = {bucket: "b" %s}; %s }`, options, fields)
	resolver := protocompile.ResolverFunc(func(name string) (protocompile.SearchResult, error) {
		if file, err := protoregistry.GlobalFiles.FindFileByPath(name); err == nil {
			return protocompile.SearchResult{Desc: file}, nil
		}
		return protocompile.SearchResult{Source: strings.NewReader(text)}, nil
	})
	files := testkit.Value((&protocompile.Compiler{Resolver: protocompile.WithStandardImports(resolver)}).Compile(t.Context(), "row.proto"))
	file := testkit.Value(protodesc.NewFile(protodesc.ToFileDescriptorProto(files[0]), protoregistry.GlobalFiles))
	return testkit.Value(Compile(dynamicpb.NewMessageType(file.Messages().Get(0))))
}

type change func(m protoreflect.Message) protoreflect.Message

func field(m protoreflect.Message, name string) protoreflect.FieldDescriptor {
	return fieldNamed(m.Descriptor(), name)
}

// set gives each field that text names its value in text, as a new message or list. null clears it.
func set(text string) change {
	return func(m protoreflect.Message) protoreflect.Message {
		from := m.New()
		if err := protojson.Unmarshal([]byte(text), from.Interface()); err != nil {
			panic(err)
		}
		for _, c := range testkit.Value(parseTree([]byte(text))).children {
			if fd := field(m, c.name); from.Has(fd) {
				m.Set(fd, from.Get(fd))
			} else {
				m.Clear(fd)
			}
		}
		return m
	}
}

// pick rebuilds a list from its own elements. A negative index means a new part.
func pick(name string, indexes ...int) change {
	return func(m protoreflect.Message) protoreflect.Message {
		old, list := m.Get(field(m, name)).List(), m.NewField(field(m, name))
		for _, i := range indexes {
			if i >= 0 {
				list.List().Append(old.Get(i))
			} else {
				set(`{"name":"new","n":9}`)(list.List().AppendMutable().Message())
			}
		}
		m.Set(field(m, name), list)
		return m
	}
}

func inPart(i int, c change) change {
	return func(m protoreflect.Message) protoreflect.Message {
		c(m.Get(field(m, "parts")).List().Get(i).Message())
		return m
	}
}

func copied(m protoreflect.Message) protoreflect.Message {
	return proto.Clone(m.Interface()).ProtoReflect()
}

func all(changes ...change) change {
	return func(m protoreflect.Message) protoreflect.Message {
		for _, c := range changes {
			m = c(m)
		}
		return m
	}
}

// patched returns the changed value, or "refused at" and a path. Each key variable is "key".
func patched(c *Table, value string, f change) string {
	m := testkit.Value(c.DecodeNew([]byte(value), ""))
	for _, path := range c.codecs.filled {
		in := m.ProtoReflect()
		for _, fd := range path[:len(path)-1] {
			in = in.Mutable(fd).Message()
		}
		in.Set(path[len(path)-1], protoreflect.ValueOfString("key"))
	}
	e := testkit.Value(c.Edit([]byte(value), "", m))
	out, err := e.Encode(f(m.ProtoReflect()).Interface())
	if at, ok := errors.AsType[*PathError](err); ok {
		return "refused at " + at.Path
	}
	return string(testkit.Value(out, err))
}

type patchCase struct {
	in     string
	change change
	want   string
}

func checkPatches(t *testing.T, c *Table, cases []patchCase) {
	t.Helper()
	for _, p := range cases {
		if got := patched(c, p.in, p.change); got != p.want {
			t.Errorf("%s\n got %s\nwant %s", p.in, got, p.want)
		}
		if got := patched(c, p.in, copied); got != p.in && c.codecs.readerOf([]byte(p.in), "") == c.Schema.Codec {
			t.Errorf("%s became %s without a change", p.in, got)
		}
	}
}

func TestPatchKeepsMembers(t *testing.T) {
	const others = `"x":{"a":1,"a":[1.0]}, "ns":null,"d":"1e0","at":"2026-01-01T00:00:00+02:00","free":12345678901234567890,"st\u0061te":"BANNED"`
	checkPatches(t, tableOf(t, `key: "r.{id}" value: CODEC_JSON`, rowFields), []patchCase{
		{`{` + others + `,"n":1}`, set(`{"n":2}`), `{` + others + `,"n":2}`},
		{"\ufeff{\r\n  \"n\" : 1\r\n}\r\n", set(`{"d":2}`), "\ufeff{\r\n  \"n\" : 1,\r\n  \"d\" : 2\r\n}\r\n"},
		{`{"n": 1}`, set(`{"n":0,"d":2}`), `{"n": 0, "d": 2}`},
		{`{"lastN":1, "n":2}`, set(`{"lastN":null}`), `{"n":2}`},
		{`{ "lastN":1 }`, set(`{"lastN":null}`), `{}`},
		{`{"lastN":null,"part":null}`, set(`{"lastN":0}`), `{"lastN":0,"part":null}`},
		{`{"part":null}`, set(`{"part":{}}`), `{"part":{"maxN":0,"n":0,"name":"","parts":[]}}`},
		{`{"part":{"x":1,"n":1}}`, set(`{"part":{"n":2}}`), `{"part":{"x":1,"n":2}}`},
		{`{"word":"a","other":null}`, set(`{"other":{"n":1}}`), `{"other":{"maxN":0,"n":1,"name":"","parts":[]}}`},
		{`{"byNumber":{"07":{"x":1},"2":{}}}`, set(`{"byNumber":{"7":{"n":1}}}`), `{"byNumber":{"07":{"x":1,"n":1}}}`},
		{``, set(`{"n":1}`), `{"n":1}`},
		{"null\n", set(`{"n":1}`), "{\"n\":1}\n"},
		// Names.
		{`{"display_name":"a"}`, set(`{"displayName":"b","lastN":1}`), `{"display_name":"b","last_n":1}`},
		{`{"display_name":"a","byName":{}}`, set(`{"lastN":1}`), `{"display_name":"a","byName":{},"lastN":1}`},
		{`{"id":{"of":"theirs"},"id":7,"n":1}`, set(`{"n":2}`), `{"id":{"of":"theirs"},"id":7,"n":2}`},
		// Untyped values.
		{`{"free":{"b":[1.50,12345678901234567890],"a":1}}`, set(`{"free":{"a":"1","b":[1.5,"12345678901234567890",2]}}`),
			`{"free":{"b":[1.50,12345678901234567890,2],"a":"1"}}`},
		{`{"any":{"name":"a","x":1,"@type":"t/google.protobuf.Field","kind":"NEW"}}`, set(`{"n":1}`),
			`{"any":{"name":"a","x":1,"@type":"t/google.protobuf.Field","kind":"NEW"},"n":1}`},
		{`{"any":{"name":"a","x":1,"@type":"t/google.protobuf.Field"}}`, set(`{"any":{"@type":"t/google.protobuf.Field","name":"b"}}`),
			`{"any":{"name":"b","x":1,"@type":"t/google.protobuf.Field"}}`},
		{`{"any":{"x":1,"@type":"t/google.protobuf.Field"}}`, set(`{"any":{"@type":"t/google.protobuf.BoolValue","value":true}}`),
			`{"any":{"@type":"t/google.protobuf.BoolValue","value":true}}`},
	})
}

func TestPatchKeepsForms(t *testing.T) {
	checkPatches(t, tableOf(t, `key: "r.{id}" value: CODEC_JSON`, rowFields), []patchCase{
		{`{"n":"8051","boxed":"1","d":2.0}`, set(`{"n":"9007199254740993","boxed":2,"d":3}`), `{"n":"9007199254740993","boxed":"2","d":3.0}`},
		{`{"d":"NaN"}`, set(`{"d":1}`), `{"d":1}`},
		{`{"d":1e-07}`, set(`{"d":4}`), `{"d":4.0}`},
		{`{"d":1}`, set(`{"d":"-Infinity"}`), `{"d":"-Infinity"}`},
		{`{"displayName":1.10}`, set(`{"displayName":"1.20"}`), `{"displayName":1.20}`},
		{`{"displayName":1}`, set(`{"displayName":"007"}`), `{"displayName":"007"}`},
		{`{"free":12345678901234567890}`, set(`{"free":"12345678901234567891"}`), `{"free":12345678901234567891}`},
		{`{"free":12345678901234567890}`, set(`{"free":"1"}`), `{"free":"1"}`},
		{`{"state":0,"states":["ACTIVE"]}`, set(`{"state":1,"states":[1]}`), `{"state":1,"states":["PAUSED"]}`},
		{`{"b":"_w"}`, set(`{"b":"//8="}`), `{"b":"__8"}`},
		{`{"at":"2026-01-01T00:00:00.120000-05:30"}`, set(`{"at":"2026-06-01T12:00:00Z"}`), `{"at":"2026-06-01T06:30:00.000000-05:30"}`},
		{`{"at":"2026-01-01T00:00:00+00:00"}`, set(`{"at":"2026-06-01T12:00:00.5Z"}`), `{"at":"2026-06-01T12:00:00.5+00:00"}`},
		{`{"at":"2026-01-01T00:00:00+02:00"}`, set(`{"at":"9999-12-31T23:00:00Z"}`), `{"at":"9999-12-31T23:00:00Z"}`},
		{`{"ns":["1", 2, "3"]}`, set(`{"ns":[0,1,2,3,4]}`), `{"ns":["0", "1", 2, "3", "4"]}`},
		{`{"parts":[{"n":"1","max_n":1}],"byName":{}}`, pick("parts", 0, -1), `{"parts":[{"n":"1","max_n":1},{"max_n":0,"n":"9","name":"new","parts":[]}],"byName":{}}`},
	})
	checkPatches(t, tableOf(t, `key: "r.{id}" value: CODEC_PROTOJSON`, rowFields), []patchCase{
		{`{"n":1,"x":1}`, set(`{"n":2,"part":{"n":3}}`), `{"n":2,"x":1,"part":{"n":"3"}}`},
	})
}

func TestPatchFollowsElements(t *testing.T) {
	const a, b, c = `{"name":"a","n":1,"x":1}`, `{"name":"b","n":2,"x":2}`, `{"name":"c","n":3,"x":3}`
	const added = `{"maxN":0,"n":9,"name":"new","parts":[]}`
	list := func(parts ...string) string { return `{"parts":[` + strings.Join(parts, ", ") + `]}` }
	abc, lookalikes := list(a, b, c), list(`{"x":1}`, `{"x":2}`)
	move := func(m protoreflect.Message) protoreflect.Message {
		m.Mutable(field(m, "spare")).List().Append(m.Get(field(m, "parts")).List().Get(0))
		return pick("parts", 1)(m)
	}
	checkPatches(t, tableOf(t, `key: "r.{id}" value: CODEC_JSON`, rowFields), []patchCase{
		{abc, pick("parts", 2, 0), list(c, a)},
		{abc, all(copied, pick("parts", 2, 0)), list(c, a)},
		{abc, pick("parts", 1, 2, -1), list(b, c, added)},
		{abc, all(copied, pick("parts", -1, 0, 1, 2)), list(added, a, b, c)},
		{abc, pick("parts"), list()},
		{abc, all(inPart(1, set(`{"name":"a","n":1}`)), pick("parts", 1)), list(`{"name":"a","n":1,"x":2}`)},
		{abc, all(copied, inPart(1, set(`{"n":7}`))), list(a, `{"name":"b","n":7,"x":2}`, c)},
		{lookalikes, pick("parts", 1), list(`{"x":2}`)},
		{lookalikes, all(copied, inPart(0, set(`{"n":7}`))), list(`{"x":1,"n":7}`, `{"x":2}`)},
		{list(a, b), move, `{"parts":[` + b + `],"spare":[` + a + `]}`},
		{list(`{"name":"a"}`), pick("parts", -1), list(`{"name":"new","n":9}`)},

		{abc, pick("parts", 0, -1, 2), "refused at parts[1].x"},
		{abc, all(copied, inPart(0, set(`{"n":7}`)), pick("parts", 1, 2, 0)), "refused at parts[0].x"},
		{abc, all(copied, inPart(1, set(`{"n":1}`)), pick("parts", 1, 2)), "refused at parts[0].x"},
		{lookalikes, all(copied, pick("parts", 1)), "refused at parts[1].x"},
		{list(list(`{}`, a)), pick("parts", -1), "refused at parts[0].parts[1].x"},
	})
}

func TestPatchGivesNoMembersToANewElement(t *testing.T) {
	checkPatches(t, tableOf(t, `key: "r.{id}" value: CODEC_JSON`, rowFields), []patchCase{
		{`{"parts":[{"name":"a"},{"name":"b","n":9,"x":2}]}`, pick("parts", 0, -1), "refused at parts[1].x"},
		{`{"parts":[{"name":"b","n":9,"x":2}]}`, pick("parts", -1), "refused at parts[0].x"},
	})
}

func TestPatchGivesNoMembersToASuccessor(t *testing.T) {
	move := func(m protoreflect.Message) protoreflect.Message {
		m.Set(field(m, "other"), m.Get(field(m, "part")))
		return m
	}
	checkPatches(t, tableOf(t, `key: "r.{id}" value: CODEC_JSON`, rowFields), []patchCase{
		{`{"part":{"name":"a","x":1}}`, all(move, set(`{"part":{"name":"b"}}`)), "refused at part.x"},
		{`{"part":{"name":"a","x":1}}`, all(move, set(`{"part":null}`)), `{"other":{"name":"a","x":1}}`},
	})
}

func TestPatchGivesNoNullToANeighbor(t *testing.T) {
	const in = `{"parts":[{"name":"a","parts":[{"name":"c"}],"n":null},{"name":"b"}],"part":null}`
	change := all(pick("parts", 1), inPart(0, set(`{"name":"z"}`)))
	checkPatches(t, tableOf(t, `key: "r.{id}" value: CODEC_JSON`, rowFields), []patchCase{
		{in, all(copied, change), "refused at parts[0]"},
		{in, change, `{"parts":[{"name":"z"}],"part":null}`},
	})
}

func TestPatchWritesNoFractionAfterALongInteger(t *testing.T) {
	checkPatches(t, tableOf(t, `key: "r.{id}" value: CODEC_JSON`, rowFields), []patchCase{
		{`{"n":1e3}`, set(`{"n":"9007199254740993"}`), `{"n":9007199254740993}`},
		{`{"d":1e3}`, set(`{"d":1e16}`), `{"d":10000000000000000.0}`},
	})
}

func TestEditRefusesAListThatLostElements(t *testing.T) {
	c := tableOf(t, `key: "r.{id}" value: CODEC_JSON`, `string id = 1; repeated google.protobuf.NullValue nulls = 2;`)
	value := []byte(`{"nulls":["A"]}`)
	if _, err := c.Edit(value, "", testkit.Value(c.DecodeNew(value, ""))); !errors.As(err, new(*PathError)) {
		t.Errorf("got %v", err)
	}
}

// Messages that read as equal may differ in what the schema can't hold.
func TestPatchDistinguishesEqualMessages(t *testing.T) {
	promote := func(m protoreflect.Message) protoreflect.Message {
		m.Set(field(m, "part"), m.Get(field(m, "parts")).List().Get(0))
		return pick("parts")(m)
	}
	inFree := func(name string, c change) change {
		return func(m protoreflect.Message) protoreflect.Message {
			free := m.Get(field(m, "free")).Message()
			c(free.Get(field(free, name)).Message())
			return m
		}
	}
	rename := func(m protoreflect.Message) protoreflect.Message {
		members, from := m.Get(field(m, "fields")).Map(), protoreflect.ValueOfString("a").MapKey()
		members.Set(protoreflect.ValueOfString("b").MapKey(), members.Get(from))
		members.Clear(from)
		return m
	}
	for _, codec := range []string{"CODEC_JSON", "CODEC_PROTOJSON"} {
		checkPatches(t, tableOf(t, `key: "r.{id}" value: `+codec, rowFields), []patchCase{
			{`{"part":{"x":1},"parts":[{"x":2}]}`, promote, `{"part":{"x":2},"parts":[]}`},
			{`{"part":{"n":1,"x":1},"parts":[{"x":2}]}`, all(copied, promote), "refused at part.x"},
			{`{"part":{"n":1,"x":1},"parts":[{"n":2,"x":2}]}`, all(copied, set(`{"part":{"n":2}}`)), `{"part":{"n":2,"x":1},"parts":[{"n":2,"x":2}]}`},
			{`{"parts":[{"x":1},{"x":2}]}`, pick("parts", 1, 0), `{"parts":[{"x":2},{"x":1}]}`},
			{`{"parts":[{"name":"new","n":9,"x":1},{"name":"new","n":9,"x":2}]}`, pick("parts", 1, -1), "refused at parts[1].x"},
			{`{"free":[1234567890123456789,1234567890123456790]}`, inFree("list_value", pick("values", 1)), `{"free":[1234567890123456790]}`},
			{`{"free":{"a":12345678901234567891}}`, inFree("struct_value", rename), `{"free":{"b":12345678901234567891}}`},
			{`{"free":{"a":1.5}}`, set(`{"free":{"a":1.5,"b":3}}`), `{"free":{"a":1.5,"b":3}}`},
		})
	}
}

func TestPatchRefusesAMovedCopy(t *testing.T) {
	move := func(m protoreflect.Message) protoreflect.Message {
		m.Mutable(field(m, "spare")).List().Append(m.Get(field(m, "parts")).List().Get(0))
		return pick("parts")(m)
	}
	checkPatches(t, tableOf(t, `key: "r.{id}" value: CODEC_JSON`, rowFields), []patchCase{
		{`{"parts":[{"name":"a","x":1}]}`, all(copied, move), "refused at spare[0].x"},
		{`{"parts":[{"name":"a","x":1}]}`, move, `{"parts":[],"spare":[{"name":"a","x":1}]}`},
	})
}

// The form of a long element is worked out once, and not for each element that is added after it.
func TestPatchAddsBytesInLinearSpace(t *testing.T) {
	c := tableOf(t, `key: "r.{id}" value: CODEC_JSON`, `string id = 1; repeated bytes b = 2;`)
	long := `"` + strings.Repeat("AAAA", 25_000) + `"`
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	patched(c, `{"b":[`+long+`]}`, set(`{"b":[`+long+strings.Repeat(`,"AQ=="`, 1000)+`]}`))
	runtime.ReadMemStats(&after)
	if after.TotalAlloc-before.TotalAlloc > 30<<20 {
		t.Errorf("allocated %d bytes", after.TotalAlloc-before.TotalAlloc)
	}
}

func TestPatchOfOtherTables(t *testing.T) {
	checkPatches(t, tableOf(t, `key: "r.{part.name}" value: CODEC_JSON`, rowFields), []patchCase{
		{`{"n":1}`, set(`{"n":2}`), `{"n":2}`},
		{``, set(`{"n":2}`), `{"n":2}`},
		{`{"part":{"name":[],"n":1}}`, set(`{"part":{"name":"key"}}`), `{"part":{"name":[],"n":0}}`},
		{`{}`, set(`{"part":{"name":"key","n":1}}`), `{"part":{"maxN":0,"n":1,"parts":[]}}`},
	})
	checkPatches(t, tableOf(t, `key: "r.{id}" value: CODEC_JSON_VALUE`, `string id = 1; map<string, M> v = 2; message M { int64 n = 1; }`), []patchCase{
		{`{"b":{"n":"1","x":1},"id":{}}`, set(`{"v":{"b":{"n":2},"id":{}}}`), `{"b":{"n":"2","x":1},"id":{}}`},
		{``, set(`{"v":{"b":{}}}`), `{"b":{"n":0}}`},
	})
	checkPatches(t, tableOf(t, `key: "r.{id}" value: CODEC_JSON_VALUE`, `string id = 1; optional int64 v = 2;`), []patchCase{
		{"\"1\"\n", set(`{"v":2}`), "\"2\"\n"},
		{`1`, set(`{"v":null}`), `null`},
		{`null`, set(`{"v":0}`), `0`},
	})
}

func TestEditToAnotherCodec(t *testing.T) {
	const fields = `string id = 1; int32 n = 2; repeated E e = 3; enum E { A = 0; }`
	checkPatches(t, tableOf(t, `key: "r.{id}" also_read: CODEC_JSON`, fields), []patchCase{
		{`{"n":1}`, copied, "\x10\x01"},
		{`{"n":1,"x":1}`, copied, "refused at x"},
		{`{"e":["A","B"]}`, copied, "refused at e[1]"},
	})
	checkPatches(t, tableOf(t, `key: "r.{id}" value: CODEC_PROTOJSON also_read: CODEC_PROTO`, fields), []patchCase{
		{"\x10\x01", copied, `{"n":1}`},
		{"\x10\x01\x20\x01", copied, "refused at ?"},
	})
}

func TestUnknownEnumNames(t *testing.T) {
	const value = `{"state":"BANNED","states":["GONE","PAUSED","BANNED",""],"byName":{"a":"GONE"}}`
	for _, codec := range []string{"JSON", "PROTOJSON"} {
		c := tableOf(t, `key: "r.{id}" value: CODEC_`+codec, rowFields)
		m := testkit.Value(c.DecodeNew([]byte(value), "")).ProtoReflect()
		got := []protoreflect.EnumNumber{m.Get(field(m, "state")).Enum(), m.Get(field(m, "byName")).Map().Get(protoreflect.ValueOfString("a").MapKey()).Enum()}
		for i, list := 0, m.Get(field(m, "states")).List(); i < list.Len(); i++ {
			got = append(got, list.Get(i).Enum())
		}
		const banned, gone, empty = -2098003805, -2058285266, -2077376921 // indexes store them
		if want := []protoreflect.EnumNumber{banned, gone, gone, 1, banned, empty}; !slices.Equal(got, want) {
			t.Errorf("%s: read as %v, want %v", codec, got, want)
		}
		if _, err := c.EncodeWhole(m.Interface()); !errors.As(err, new(*PathError)) {
			t.Errorf("%s: a whole value with the numbers: %v", codec, err)
		}
		checkPatches(t, c, []patchCase{
			{value, all(pick("states", 2, 1), set(fmt.Sprintf(`{"state":%d}`, gone))), `{"state":"GONE","states":["BANNED","PAUSED"],"byName":{"a":"GONE"}}`},
			{`{"state":"BANNED"}`, set(`{"state":"ACTIVE"}`), `{"state":"ACTIVE"}`},
			{`{"state":"BANNED"}`, set(fmt.Sprintf(`{"states":[%d]}`, gone)), "refused at states[0]"},
			{`{"any":{"kind":"NEW","@type":"t/google.protobuf.Field"}}`, set(`{"any":{"@type":"t/google.protobuf.Field"}}`),
				`{"any":{"kind":"TYPE_UNKNOWN","@type":"t/google.protobuf.Field"}}`},
		})
	}
}

// Doubling the depth or the length of a value at most doubles the allocations of a patch.
func TestPatchIsLinear(t *testing.T) {
	c := tableOf(t, `key: "r.{id}" value: CODEC_JSON`, rowFields)
	deepest := func(m protoreflect.Message) protoreflect.Message {
		in := m
		for in.Has(field(in, "parts")) {
			in = in.Get(field(in, "parts")).List().Get(0).Message()
		}
		set(`{"n":2}`)(in)
		return m
	}
	for name, value := range map[string]func(int) string{
		"deep": func(n int) string { return strings.Repeat(`{"x":1,"parts":[`, n) + "{}" + strings.Repeat("]}", n) },
		"long": func(n int) string { return `{"parts":[{}` + strings.Repeat(`,{"x":1,"n":1}`, n) + "]}" },
	} {
		allocs := func(n int) float64 {
			return testing.AllocsPerRun(1, func() { patched(c, value(n), all(copied, deepest)) })
		}
		if small, large := allocs(500), allocs(1000); large > 2.2*small {
			t.Errorf("%s: %v allocations, and %v for twice the size", name, small, large)
		}
	}
}

// FuzzPatch turns any readable value into any other. That is refused with a path, or passes the check in Encode.
func FuzzPatch(f *testing.F) {
	seeds := []string{
		`{"id":[],"x":1,"part":{"name":7,"parts":[{"x":1},{"n":"2"}]},"states":["A",1],"byNumber":{"+1":{}},"word":null}`,
		`{"free":{"a":[1e2,null,12345678901234567890]},"at":"2026-01-01T00:00:00.5+01:00","b":"_w","boxed":"1","other":{}}`,
		`{"any":{"value":{"a":1},"@type":"t/google.protobuf.Struct"},"free":null,"lastN":null,"byName":{"":"B"},"d":"NaN"}`,
		`{"any":{"x":1},"parts":[{"x":1},{},{"n":1}],"ns":[1,"1"]}`, `null`,
	}
	for _, from := range seeds {
		for _, to := range seeds {
			f.Add(from, to)
		}
	}
	c := tableOf(f, `key: "r.{id}" value: CODEC_JSON`, rowFields)
	f.Fuzz(func(t *testing.T, from, to string) {
		_, errFrom := c.DecodeNew([]byte(from), "")
		m, errTo := c.DecodeNew([]byte(to), "")
		if errFrom != nil || errTo != nil {
			return
		}
		if got := patched(c, from, copied); got != from {
			t.Errorf("%s became %s without a change", from, got)
		}
		patched(c, from, func(protoreflect.Message) protoreflect.Message { return m.ProtoReflect() })
	})
}
