package golden

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/basic/gen/basic/v1/basicv1fold"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/collide/gen/collide/any/anyfold"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/collide/gen/collide/context/contextfold"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/collide/gen/collide/keywords/errfold"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/delimited/gen/delimited/v1/delimitedv1fold"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/fill/gen/fill/v1/fillv1fold"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/index/gen/index/v1/indexv1fold"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/keys/gen/keys/v1/keysv1fold"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/presence/gen/presence/v1/presencev1fold"
	samepkgv1 "github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/samepkg/gen/samepkg/v1"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/shapes/gen/shapes/v1/shapesv1tables"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/streams/gen/views/v1/viewsv1fold"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/types/gen/types/v1/typesv1fold"
	"github.com/typedfold/fold/internal/cli/tables"
	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1/codecv1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v2/foldtestv2fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1/indexedv1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/judge/v1/judgev1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v2/lifev2fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1/matchedv1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/pairs/v1/pairsv1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/spelled/v1/spelledv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// TestCommandWritesAsGeneratedCode gives random rows to the fold command's tables and to generated writers.
func TestCommandWritesAsGeneratedCode(t *testing.T) {
	compareWriters(t, basicv1fold.HostDesc)
	compareWriters(t, basicv1fold.Host_SlotDesc)
	compareWriters(t, basicv1fold.OriginDesc)
	compareWriters(t, basicv1fold.UserDesc)
	compareWriters(t, anyfold.ItemDesc)
	compareWriters(t, contextfold.ItemDesc)
	compareWriters(t, errfold.WordDesc)
	compareWriters(t, errfold.NameDesc)
	compareWriters(t, errfold.ImportDesc)
	compareWriters(t, errfold.GetDesc)
	compareWriters(t, delimitedv1fold.RunDesc)
	compareWriters(t, fillv1fold.EntryDesc)
	compareWriters(t, fillv1fold.OnlyDesc)
	compareWriters(t, indexv1fold.ItemDesc)
	compareWriters(t, indexv1fold.UnorderedDesc)
	compareWriters(t, keysv1fold.PlainDesc)
	compareWriters(t, keysv1fold.MomentDesc)
	compareWriters(t, keysv1fold.FilledDesc)
	compareWriters(t, keysv1fold.LeaseDesc)
	compareWriters(t, keysv1fold.BlobDesc)
	compareWriters(t, keysv1fold.MixedDesc)
	compareWriters(t, presencev1fold.EditionDesc)
	compareWriters(t, presencev1fold.OpaqueDesc)
	compareWriters(t, presencev1fold.ThreeDesc)
	compareWriters(t, presencev1fold.TwoDesc)
	compareWriters(t, samepkgv1.ThingDesc)
	compareWriters(t, shapesv1tables.SettingsDesc)
	compareWriters(t, shapesv1tables.BlobDesc)
	compareWriters(t, shapesv1tables.TreeDesc)
	compareWriters(t, shapesv1tables.MetaDesc)
	compareWriters(t, shapesv1tables.LeafDesc)
	compareWriters(t, viewsv1fold.OrderDesc)
	compareWriters(t, typesv1fold.TextDesc)
	compareWriters(t, typesv1fold.NumberDesc)
	compareWriters(t, typesv1fold.WideDesc)
	compareWriters(t, typesv1fold.ChoiceDesc)
	compareWriters(t, codecv1fold.BinaryDesc)
	compareWriters(t, codecv1fold.JsonDesc)
	compareWriters(t, codecv1fold.JsonFilledDesc)
	compareWriters(t, codecv1fold.SharedDesc)
	compareWriters(t, codecv1fold.RawBytesDesc)
	compareWriters(t, codecv1fold.RawTextDesc)
	compareWriters(t, codecv1fold.RawOneDesc)
	compareWriters(t, codecv1fold.AnyRawDesc)
	compareWriters(t, codecv1fold.AnyJsonDesc)
	compareWriters(t, codecv1fold.AnyBinaryDesc)
	compareWriters(t, codecv1fold.CheckedDesc)
	compareWriters(t, codecv1fold.CheckedFilledDesc)
	compareWriters(t, codecv1fold.CheckedHaltDesc)
	compareWriters(t, codecv1fold.StepOneDesc)
	compareWriters(t, codecv1fold.StepTwoDesc)
	compareWriters(t, codecv1fold.StepThreeDesc)
	compareWriters(t, codecv1fold.StepFourDesc)
	compareWriters(t, foldtestv1fold.RouteDesc)
	compareWriters(t, foldtestv1fold.RouteMetaDesc)
	compareWriters(t, foldtestv1fold.SettingsDesc)
	compareWriters(t, foldtestv1fold.SessionDesc)
	compareWriters(t, foldtestv1fold.DroppedDesc)
	compareWriters(t, foldtestv1fold.HaltedDesc)
	compareWriters(t, foldtestv1fold.DocDesc)
	compareWriters(t, foldtestv1fold.UnsetDesc)
	compareWriters(t, foldtestv1fold.ForeignDesc)
	compareWriters(t, foldtestv1fold.OverlappingDesc)
	compareWriters(t, foldtestv2fold.RouteDesc)
	compareWriters(t, indexedv1fold.RouteOneDesc)
	compareWriters(t, indexedv1fold.RouteThreeDesc)
	compareWriters(t, indexedv1fold.HostDesc)
	compareWriters(t, indexedv1fold.HostNoteDesc)
	compareWriters(t, indexedv1fold.TaggedDesc)
	compareWriters(t, indexedv1fold.LeaseDesc)
	compareWriters(t, indexedv1fold.ModeDesc)
	compareWriters(t, indexedv1fold.PlainDesc)
	compareWriters(t, indexedv1fold.DocDesc)
	compareWriters(t, indexedv1fold.BlobDesc)
	compareWriters(t, indexedv1fold.LegacyDesc)
	compareWriters(t, judgev1fold.TextsDesc)
	compareWriters(t, judgev1fold.FilledTextsDesc)
	compareWriters(t, judgev1fold.FilledHexDesc)
	compareWriters(t, judgev1fold.NumbersDesc)
	compareWriters(t, judgev1fold.TimesDesc)
	compareWriters(t, judgev1fold.UuidsDesc)
	compareWriters(t, judgev1fold.PlainDesc)
	compareWriters(t, judgev1fold.FilledKeysDesc)
	compareWriters(t, judgev1fold.LeasesDesc)
	compareWriters(t, judgev1fold.FilledLeasesDesc)
	compareWriters(t, judgev1fold.KeyOnlyDesc)
	compareWriters(t, judgev1fold.LazyDesc)
	compareWriters(t, judgev1fold.LegacyDesc)
	compareWriters(t, judgev1fold.LegacyFilledDesc)
	compareWriters(t, lifev1fold.ItemDesc)
	compareWriters(t, lifev1fold.TunnelDesc)
	compareWriters(t, lifev1fold.OrderDesc)
	compareWriters(t, lifev2fold.NoteDesc)
	compareWriters(t, pairsv1fold.LeftDesc)
	compareWriters(t, pairsv1fold.RightDesc)
	compareWriters(t, matchedv1fold.RuleDesc)
	compareWriters(t, matchedv1fold.SiteDesc)
	compareWriters(t, naturalv1fold.SiteDesc)
	compareWriters(t, naturalv1fold.PortDesc)
	compareWriters(t, ownedv1fold.TunnelDesc)
	compareWriters(t, ownedv1fold.NoteDesc)
	compareWriters(t, ownedv1fold.PolicyDesc)
	compareWriters(t, spelledv1fold.SiteDesc)
	compareWriters(t, spelledv1fold.PageDesc)
	compareWriters(t, spelledv1fold.ZoneDesc)
}

// lastPut is a bucket that keeps the last put.
type lastPut struct {
	kv.Bucket
	name string
	put  kv.Update
}

func (b *lastPut) Name() string { return b.name }

func (b *lastPut) Put(_ context.Context, key string, value []byte, o kv.PutOptions) (kv.Version, error) {
	b.put = kv.Update{Op: kv.OpPut, Key: key, Value: value, ContentType: o.ContentType}
	return kv.Revision(1), nil
}

func compareWriters[K runtime.Key, V proto.Message](t *testing.T, d *runtime.Desc[K, V]) {
	var zero V
	compareWrites(t, zero.ProtoReflect().Type(), func(table *tables.Table, b kv.Bucket, key string, m proto.Message) error {
		if !table.Schema.KeyOnly() {
			_, err := runtime.NewWriter(b, d, runtime.WithValidator(table)).Put(t.Context(), m.(V))
			return err
		}
		event, rejection := d.Parse(kv.Update{Op: kv.OpDelete, Key: key})
		if rejection != nil {
			return rejection
		}
		_, err := runtime.NewKeyedWriter(b, d, runtime.WithValidator(table)).PutAt(t.Context(), event.Key, m.(V))
		return err
	})
}

// loadTable returns the table of a message as the fold command gets it, from an image.
func loadTable(t *testing.T, md protoreflect.MessageDescriptor) *tables.Table {
	t.Helper()
	var image descriptorpb.FileDescriptorSet
	added := map[string]bool{}
	for files := []protoreflect.FileDescriptor{md.ParentFile()}; len(files) > 0; files = files[1:] {
		if fd := files[0]; !added[fd.Path()] {
			added[fd.Path()] = true
			image.File = append(image.File, protodesc.ToFileDescriptorProto(fd))
			for i := range fd.Imports().Len() {
				files = append(files, fd.Imports().Get(i))
			}
		}
	}
	path := filepath.Join(t.TempDir(), "schema.binpb")
	testkit.Must(t, os.WriteFile(path, testkit.Value(proto.Marshal(&image)), 0o600))
	s, err := tables.Load(t.Context(), path)
	testkit.Must(t, err)
	for _, table := range s.Tables {
		if proto.MessageName(table.Codec.New()) == md.FullName() {
			return table
		}
	}
	t.Fatalf("the image has no table %s", md.FullName())
	return nil
}

func compareWrites(t *testing.T, mt protoreflect.MessageType, generated func(*tables.Table, kv.Bucket, string, proto.Message) error) {
	t.Run(string(mt.Descriptor().FullName()), func(t *testing.T) {
		table, r, written := loadTable(t, mt.Descriptor()), testkit.Rand(t, 40, 1), 0
		for range 100 {
			m, dynamic, keyOnly := mt.New().Interface(), table.Codec.New(), map[string]string{}
			populate(r, m.ProtoReflect(), 0)
			for _, v := range table.Schema.Vars {
				keyOnly[v.Name] = someVarText(r, v.Kind)
				if texts := spellings[v.Spelling]; texts != nil && r.IntN(4) > 0 {
					keyOnly[v.Name] = texts[r.IntN(len(texts))]
					setText(m.ProtoReflect(), v.Path, keyOnly[v.Name])
				}
			}
			encoded := testkit.Value(proto.MarshalOptions{AllowPartial: true}.Marshal(m))
			testkit.Must(t, proto.UnmarshalOptions{AllowPartial: true}.Unmarshal(encoded, dynamic))
			key, _ := table.Key(dynamic, keyOnly) // Encode returns the error too
			got, err := table.Encode(dynamic, keyOnly)
			b := &lastPut{name: table.Schema.Bucket}
			if want := generated(table, b, key, m); (err == nil) != (want == nil) {
				t.Fatalf("%v: error %v, want %v", m, err, want)
			} else if err != nil {
				continue
			}
			written++
			if got.Key != b.put.Key || !bytes.Equal(got.Value, b.put.Value) || got.Put.ContentType != b.put.ContentType {
				t.Fatalf("%v: wrote %+v, want %+v", m, got, b.put)
			}
			checkReadsBack(t, table, &b.put)
		}
		if written == 0 {
			t.Error("no row was valid")
		}
	})
}

// checkReadsBack checks that the printed key fields and the decoded message both give the key again.
func checkReadsBack(t *testing.T, table *tables.Table, u *kv.Update) {
	t.Helper()
	pairs, err := table.Vars(u.Key)
	if err != nil {
		t.Fatal(err)
	}
	for i, v := range table.Schema.Vars {
		pairs[i] = v.Name + "=" + pairs[i]
	}
	for n := range len(pairs) + 1 {
		for _, some := range [][]string{pairs[:n], pairs[n:]} {
			if s, err := table.Select(some); err != nil || !s.Contains(u.Key) {
				t.Fatalf("%q does not select %s: %v", some, u.Key, err)
			}
		}
	}
	m, err := table.Decode(u)
	if err != nil {
		t.Fatal(err)
	}
	if key, err := table.Key(m, table.KeyOnly(u.Key)); key != u.Key {
		t.Fatalf("%s is read as %s: %v", u.Key, key, err)
	}
}

var spellings = map[schema.Match][]string{
	schema.MatchHost: {"a.example", "A.Example.", "*.B\u00fccher.example", "*", "[2001:DB8:0::1]", "a.example:80"},
	schema.MatchPath: {"", "/", "/api/", "//a//B", "=/a//", "=/a", "/a/../b"},
}

// setText sets the string field at path, if that is not empty.
func setText(m protoreflect.Message, path []protoreflect.FieldDescriptor, text string) {
	for _, fd := range path {
		fd = m.Descriptor().Fields().ByNumber(fd.Number()) // path may be from an image
		if fd.Message() != nil {
			m = m.Mutable(fd).Message()
		} else {
			m.Set(fd, protoreflect.ValueOfString(text))
		}
	}
}

func someText(r *rand.Rand) string {
	if r.IntN(2) == 0 {
		return uuidText
	}
	texts := []string{"", "a", "a.example", "/a//b", "/a", "10.0.0.0/8", "\u00e9 *>\x00", "-"}
	return texts[r.IntN(len(texts))]
}

func someVarText(r *rand.Rand, kind keyenc.Kind) string {
	switch kind {
	case keyenc.KindString:
		return someText(r)
	case keyenc.KindBytes:
		return []string{"", "YQ==", "/wA="}[r.IntN(3)]
	case keyenc.KindBool:
		return fmt.Sprint(r.IntN(2) == 0)
	case keyenc.KindUUID:
		return uuidText
	case keyenc.KindTimestamp:
		return time.Unix(0, int64(r.Uint64())).UTC().Format(time.RFC3339Nano)
	case keyenc.KindDuration:
		return time.Duration(r.Uint64()).String()
	case keyenc.KindInt32, keyenc.KindInt64:
		return fmt.Sprint(int32(r.Uint32()))
	}
	return fmt.Sprint(r.Uint32())
}

// populate sets most fields. A map gets one entry, since generated code writes entries in random order.
func populate(r *rand.Rand, m protoreflect.Message, depth int) {
	fields := m.Descriptor().Fields()
	switch name := m.Descriptor().FullName(); name {
	case "google.protobuf.Any", "google.protobuf.FieldMask":
		return
	case "google.protobuf.Value":
		m.Set(fields.ByName("string_value"), protoreflect.ValueOfString(someText(r)))
		return
	case "google.protobuf.Timestamp", "google.protobuf.Duration":
		seconds, nanos := int64(int32(r.Uint32())), r.Int32N(1e9)
		if seconds < 0 && name.Name() == "Duration" {
			nanos = -nanos
		}
		m.Set(fields.Get(0), protoreflect.ValueOfInt64(seconds))
		m.Set(fields.Get(1), protoreflect.ValueOfInt32(nanos))
		return
	}
	for i := range fields.Len() {
		switch fd := fields.Get(i); {
		case fd.Cardinality() != protoreflect.Required && (r.IntN(8) == 0 || depth > 2 && fd.Message() != nil):
		case fd.IsMap():
			entries := m.Mutable(fd).Map()
			entries.Set(someValue(r, fd.MapKey(), fd.MapKey().Default(), depth).MapKey(), someValue(r, fd.MapValue(), entries.NewValue(), depth))
		case fd.IsList():
			for range r.IntN(3) {
				list := m.Mutable(fd).List()
				list.Append(someValue(r, fd, list.NewElement(), depth))
			}
		default:
			m.Set(fd, someValue(r, fd, m.NewField(fd), depth))
		}
	}
}

func someValue(r *rand.Rand, fd protoreflect.FieldDescriptor, zero protoreflect.Value, depth int) protoreflect.Value {
	n := int64(r.Uint64()) >> r.IntN(64)
	switch zero.Interface().(type) {
	case bool:
		return protoreflect.ValueOf(n < 0)
	case int32:
		return protoreflect.ValueOf(int32(n))
	case int64:
		return protoreflect.ValueOf(n)
	case uint32:
		return protoreflect.ValueOf(uint32(n))
	case uint64:
		return protoreflect.ValueOf(uint64(n))
	case float32:
		return protoreflect.ValueOf(r.Float32())
	case float64:
		return protoreflect.ValueOf(r.NormFloat64())
	case string:
		return protoreflect.ValueOf(someText(r))
	case []byte:
		return protoreflect.ValueOf([][]byte{uuidBytes[:], []byte(someText(r))}[r.IntN(2)])
	case protoreflect.EnumNumber:
		return protoreflect.ValueOf(fd.Enum().Values().Get(r.IntN(fd.Enum().Values().Len())).Number())
	}
	populate(r, zero.Message(), depth+1)
	return zero
}
