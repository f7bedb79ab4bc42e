package rig

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
)

// Item is a message whose type is compiled during the test, so that its schema can differ in each run of a store.
type Item struct{ of itemMessage }

func (m *Item) ProtoReflect() protoreflect.Message {
	if m == nil { // a table asks the zero value for its type
		return itemMessage{Message: nextItem.Load().Zero(), typ: nextItem.Load()}
	}
	return m.of
}

// itemMessage is a protoreflect.Message that returns items as its messages.
type itemMessage struct {
	protoreflect.Message
	typ  protoreflect.MessageType
	self *Item
}

func (m itemMessage) Type() protoreflect.MessageType { return itemType{m.typ} }

func (m itemMessage) New() protoreflect.Message { return itemType{m.typ}.New() }

func (m itemMessage) Interface() protoreflect.ProtoMessage { return m.self }

type itemType struct{ protoreflect.MessageType }

func (t itemType) New() protoreflect.Message {
	m := &Item{}
	m.of = itemMessage{Message: t.MessageType.New(), typ: t.MessageType, self: m}
	return m.of
}

// nextItem is the type that the next table takes its messages from.
var nextItem itemTypeHolder

type itemTypeHolder struct {
	mu  sync.Mutex
	typ protoreflect.MessageType
}

func (h *itemTypeHolder) Load() protoreflect.MessageType {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.typ
}

func (h *itemTypeHolder) store(t protoreflect.MessageType) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.typ = t
}

func (m *Item) Get(name string) protoreflect.Value {
	return m.of.Get(m.of.Descriptor().Fields().ByName(protoreflect.Name(name)))
}

// ItemKey is the key of every version of the table: "item.{id}", or "item.{id}.{kind}" with an enum's name.
type ItemKey struct{ ID, kind string }

func (k ItemKey) AppendKey(dst []byte) ([]byte, error) {
	dst = keyenc.AppendESC(append(dst, "item."...), k.ID)
	if k.kind != "" {
		dst = append(append(dst, '.'), k.kind...)
	}
	return dst, nil
}

// ItemSchema is one version of the table's schema.
type ItemSchema struct {
	name    string
	Table   *schema.Table
	Message protoreflect.MessageType
	kinds   map[string]bool // the enum's names, where a key has one
	once    sync.Once
	of      *runtime.Desc[ItemKey, *Item]
}

// itemOption is the table option of a version; %s takes more of it.
const (
	itemFields = "  string id = 1;\n  uint32 n = 2;\n  string text = 3;\n"
	ItemTable  = "message Item {\n  option (fold.v1.table) = {key: \"item.{id}\" %s};\n" + itemFields + "}\n"
	kindTable  = "message Item {\n  option (fold.v1.table) = {key: \"item.{id}.{kind}\" part: {name: \"kind\" enc: ENCODING_ENUM_NAME} %s};\n" +
		itemFields + "  Kind kind = 4;\n}\n"
)

var itemSchemas sync.Map // of texts

// ItemOf compiles a version: the first message of the text, in package item.v1, which is Item but for tests of names.
func ItemOf(t testing.TB, name, text string) *ItemSchema {
	t.Helper()
	if s, ok := itemSchemas.Load(text); ok {
		return s.(*ItemSchema)
	}
	options, err := os.ReadFile(filepath.Join(moduleRoot(t), "proto/fold/v1/options.proto"))
	if err != nil {
		t.Fatal(err)
	}
	syntax := "proto3"
	if strings.Contains(text, "optional string id") {
		syntax = "proto2"
	}
	c := protocompile.Compiler{Resolver: protocompile.WithStandardImports(&protocompile.SourceResolver{
		Accessor: protocompile.SourceAccessorFromMap(map[string]string{
			"fold/v1/options.proto": string(options),
			"item.proto": "syntax = \"" + syntax + "\";\npackage item.v1;\nimport \"fold/v1/options.proto\";\n" +
				"option (fold.v1.file) = {bucket: \"test\"};\n" + text,
		}),
	})}
	files, err := c.Compile(context.Background(), "item.proto")
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	md := files[0].Messages().Get(0)
	table, problems := schema.Compile(md)
	for _, p := range problems {
		t.Fatalf("%s: %v", name, p)
	}
	s := &ItemSchema{name: name, Table: table, Message: dynamicpb.NewMessageType(md)}
	if kind := files[0].Enums().ByName("Kind"); kind != nil && len(table.Vars) > 1 {
		s.kinds = map[string]bool{}
		for i := range kind.Values().Len() {
			s.kinds[string(kind.Values().Get(i).Name())] = true
		}
	}
	itemSchemas.Store(text, s)
	return s
}

func (s *ItemSchema) parseKey(key string) (ItemKey, error) {
	bad := func(field string) error { return &runtime.Rejection{Code: runtime.KeySegment, Field: field} }
	tokens := strings.Split(key, ".")
	id, err := keyenc.ParseESC(tokens[1])
	if err != nil {
		return ItemKey{}, bad("id")
	}
	k := ItemKey{ID: id}
	if s.kinds != nil {
		if k.kind = tokens[2]; !s.kinds[k.kind] {
			return ItemKey{}, bad("kind")
		}
	}
	return k, nil
}

func (s *ItemSchema) keyOf(m *Item) (ItemKey, error) {
	k := ItemKey{ID: m.Get("id").String()}
	if s.kinds != nil {
		fd := m.of.Descriptor().Fields().ByName("kind")
		v := fd.Enum().Values().ByNumber(m.of.Get(fd).Enum())
		if v == nil {
			return k, &runtime.Rejection{Code: runtime.KeySegment, Field: "kind"}
		}
		k.kind = string(v.Name())
	}
	return k, nil
}

// registering guards nextItem between its setting and the first use of a table's description.
var registering sync.Mutex

// Desc returns the table as generated code would describe it.
func (s *ItemSchema) Desc() *runtime.Desc[ItemKey, *Item] {
	s.once.Do(func() {
		registering.Lock()
		defer registering.Unlock()
		nextItem.store(s.Message)
		s.of = runtime.NewDesc(runtime.DescConfig[ItemKey, *Item]{
			ParseKey: s.parseKey, KeyOf: s.keyOf,
			Fill: func(m *Item, k ItemKey) error {
				m.of.Set(m.of.Descriptor().Fields().ByName("id"), protoreflect.ValueOfString(k.ID))
				return nil
			},
		})
		s.of.Parse(runtime.RawEntry{Key: "item.x.y", Op: runtime.OpDelete})
	})
	return s.of
}

func (s *ItemSchema) Register(b *runtime.Builder, opts ...runtime.TableOption) (*runtime.Table[ItemKey, *Item], error) {
	return runtime.Register(b, s.Desc(), opts...)
}

// Parse judges one entry by the version.
func (s *ItemSchema) Parse(e runtime.RawEntry) (runtime.Event[ItemKey, *Item], *runtime.Rejection) {
	return s.Desc().Parse(e)
}

func (s *ItemSchema) String() string {
	if s == nil {
		return "without the table"
	}
	return fmt.Sprintf("version %q", s.name)
}

// ItemProto and itemJSON encode an Item in the two codecs. An absent key field is "".
func ItemProto(id string, n uint32, text string, kind int32) string {
	var b []byte
	if id != "" {
		b = protowire.AppendString(protowire.AppendTag(b, 1, protowire.BytesType), id)
	}
	b = protowire.AppendVarint(protowire.AppendTag(b, 2, protowire.VarintType), uint64(n))
	b = protowire.AppendString(protowire.AppendTag(b, 3, protowire.BytesType), text)
	if kind != 0 {
		b = protowire.AppendVarint(protowire.AppendTag(b, 4, protowire.VarintType), uint64(kind))
	}
	return string(b)
}

func ItemJSON(id string, n uint32, text string) string {
	return fmt.Sprintf(`{"id":%q,"n":%d,"text":%q}`, id, n, text)
}

// moduleRoot returns the nearest folder with a go.mod, from the test's own upwards.
func moduleRoot(t testing.TB) string {
	t.Helper()
	for dir := testkit.Value(os.Getwd()); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	t.Fatal("the test does not run inside the module")
	return ""
}
