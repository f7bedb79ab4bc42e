package projection

import (
	"path/filepath"
	"reflect"
	"sync"
	"testing"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/vocabulary"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestFormatOfMetaRecords(t *testing.T) {
	const wantOrigin = `{"version":"v2","meanings":{"the codec":"binary"},"codecs":{"t.Row":["CODEC_PROTO"]},` +
		`"rules":{"t.Row":"00ff"},"doubt":"why","events":[{"of":"t.Event","name":"3","wire":"varint","record":4}],` +
		`"details":[{"of":"t.Event","name":"5","record":6}],"undecodable":true,"through":7}`
	o := &origin{
		Version:     "v2",
		Meanings:    map[string]string{"the codec": "binary"},
		Codecs:      map[string][]string{"t.Row": {"CODEC_PROTO"}},
		Rules:       map[string]string{"t.Row": "00ff"},
		Doubt:       "why",
		Events:      []Sighting{{vocabulary.Word{Of: "t.Event", Name: "3", Wire: "varint"}, 4}},
		Details:     []Sighting{{vocabulary.Word{Of: "t.Event", Name: "5"}, 6}},
		Undecodable: true,
		Through:     7,
	}

	s := testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "store"), logstore.Options{Durability: logstore.None}))
	defer func() { testkit.Must(t, s.Close()) }()
	ops := testkit.Value(o.appendOps([]store.Op{versionOp("v2"), incompleteOp([]string{"t.A", "t.B"})}, s))
	var released store.Batch
	for i, want := range [][2]string{
		{"M.projection", "\x01v2"},
		{"M.incomplete", "t.A t.B"},
		{"M.origin", wantOrigin},
	} {
		testkit.Released(t, "the key of a projection's record", ops[i].Key, want[0])
		testkit.Released(t, "the record "+want[0], ops[i].Value, want[1])
		released.Ops = append(released.Ops, store.Op{Key: []byte(want[0]), Value: []byte(want[1])})
	}
	testkit.Released(t, "the key of a takeover", store.MetaKey(metaTakeover), "M.takeover")
	testkit.Released(t, "the key of a record that was set aside", SetAsideKey(258), "x\x00\x00\x00\x00\x00\x00\x01\x02")

	testkit.Must(t, s.Apply(t.Context(), &released, kv.CursorAt(7)))
	if got, err := storedOrigin(s); err != nil || !reflect.DeepEqual(got, o) {
		t.Errorf("read %+v and %v, want %+v", got, err, o)
	}
}

func TestFormatOfAreas(t *testing.T) {
	s := testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "store"), logstore.Options{Durability: logstore.None}))
	defer func() { testkit.Must(t, s.Close()) }()
	for _, space := range []store.Space{spaceRebuild, spaceReplay} {
		a := testkit.Value(openArea(s, new(sync.Mutex), space))
		testkit.Must(t, a.Apply(t.Context(), &store.Batch{
			Updates: []kv.Update{{Key: "a.b", Op: kv.OpPut, Value: []byte("v")}},
			Ops:     []store.Op{versionOp("v2")},
		}, kv.CursorAt(7)))
	}

	var got string
	testkit.Must(t, store.EachValue(t.Context(), s, nil, func(key, value []byte) error {
		got += string(key) + "=" + string(value) + "\n"
		return nil
	}))
	testkit.Released(t, "a projection's areas", got, ""+
		"nM.projection=\x01v2\n"+"nMcursor=\x00\x00\x00\x00\x00\x00\x00\x07\n"+"nda\x00b=\x00v\n"+
		"vM.projection=\x01v2\n"+"vMcursor=\x00\x00\x00\x00\x00\x00\x00\x07\n"+"vda\x00b=\x00v\n")
}

// Another digest of the same rules would rebuild each projection that validates its rows.
func TestFormatOfTheDigestOfRules(t *testing.T) {
	const source = `syntax = "proto3"; package t;
		import "fold/v1/options.proto";
		import "google/protobuf/descriptor.proto";
		extend google.protobuf.FieldOptions { string rule = 1159; }
		message Row { option (fold.v1.table) = {bucket: "b" key: "r.{id}"}; string id = 1 [(rule) = "x"]; }`
	sources := protocompile.SourceAccessorFromMap(map[string]string{"t.proto": source})
	compiler := protocompile.Compiler{Resolver: protocompile.CompositeResolver{
		&protocompile.SourceResolver{Accessor: sources},
		protocompile.ResolverFunc(func(path string) (protocompile.SearchResult, error) {
			file, err := protoregistry.GlobalFiles.FindFileByPath(path)
			return protocompile.SearchResult{Desc: file}, err
		}),
	}}
	row := testkit.Value(compiler.Compile(t.Context(), "t.proto"))[0].Messages().Get(0)
	table := testkit.Value(rowcodec.Compile(dynamicpb.NewMessageType(row)))
	table.Schema.Validate = true

	// These are 12 bytes of the SHA-256 of the field's name and its encoded option.
	testkit.Released(t, "the digest of a projection's rules", rulesOf(table), "cd3ffbfc397b61f20dc79544")
}
