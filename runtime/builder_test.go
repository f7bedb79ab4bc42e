package runtime_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	foldtestv2 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v2"
	ft2 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v2/foldtestv2fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store"
)

// strange is the message of a table that was generated without the other tables. Each pattern needs its own type, because a Desc
// reads its type's descriptor.
type strange[P pattern] struct{ protoreflect.Message }

type pattern interface{ key() string }

type (
	sameShape    struct{}
	otherFirst   struct{}
	underATail   struct{}
	longerLookup struct{}
)

func (sameShape) key() string    { return "route.{x}.{y}" }
func (otherFirst) key() string   { return "routes.{x}.{y}" }
func (underATail) key() string   { return "doc.{x}.fixed" }
func (longerLookup) key() string { return "route.{x}.{y}.other" }

func (s *strange[P]) ProtoReflect() protoreflect.Message {
	if s != nil && s.Message != nil {
		return s.Message
	}
	var p P
	return dynamicpb.NewMessageType(strangeTable(p.key())).Zero()
}

func strangeTable(key string) protoreflect.MessageDescriptor {
	o := &descriptorpb.MessageOptions{}
	proto.SetExtension(o, foldv1.E_Table, &foldv1.Table{Key: key, Bucket: "test"})
	m := &descriptorpb.DescriptorProto{Name: new("Strange"), Options: o}
	for i, name := range []string{"x", "y"} {
		m.Field = append(m.Field, &descriptorpb.FieldDescriptorProto{
			Name: new(name), Number: new(int32(i + 1)),
			Label: descriptorpb.FieldDescriptorProto_LABEL_OPTIONAL.Enum(), Type: descriptorpb.FieldDescriptorProto_TYPE_STRING.Enum(),
		})
	}
	f, err := protodesc.NewFile(&descriptorpb.FileDescriptorProto{
		Name: new("strange.proto"), Package: new("strange"), Syntax: new("proto3"),
		MessageType: []*descriptorpb.DescriptorProto{m}, Dependency: []string{"fold/v1/options.proto"},
	}, protoregistry.GlobalFiles)
	if err != nil {
		panic(err)
	}
	return f.Messages().Get(0)
}

func registerStrange[P pattern](b *runtime.Builder) error {
	_, err := runtime.Register(b, runtime.NewDesc(runtime.DescConfig[ft.RouteKey, *strange[P]]{ParseKey: ft.ParseRouteKey}))
	return err
}

func TestRegisterFindsOverlaps(t *testing.T) {
	s := rig.OpenStore(t, rig.Backends[0], t.TempDir())
	defer func() { _ = s.Close() }()
	for _, c := range []struct {
		name     string
		register func(*runtime.Builder) error
		with     string
	}{
		{"the same shape", registerStrange[sameShape], "Route"},
		{"a key under a tail", registerStrange[underATail], "Doc"},
		{"another first token", registerStrange[otherFirst], ""},
		{"another last token", registerStrange[longerLookup], ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := runtime.NewBuilder(rig.NewLog(), s, runtime.Options{Logger: rig.Quiet})
			for _, err := range []error{second(ft.RegisterRoute(b)), second(ft.RegisterRouteMeta(b)), second(ft.RegisterDoc(b))} {
				if err != nil {
					t.Fatal(err)
				}
			}
			err := c.register(b)
			var overlap *runtime.OverlapError
			switch {
			case c.with == "" && err != nil:
				t.Error(err)
			case c.with == "":
			case !errors.As(err, &overlap) || !errors.Is(err, runtime.ErrOverlap) || overlap.A != c.with || overlap.B != "Strange" || overlap.PatternA == "" || overlap.PatternB == "":
				t.Errorf("%v", err)
			default:
				for _, parse := range []func(string) error{func(k string) error { return second(ft.ParseRouteKey(k)) }, func(k string) error { return second(ft.ParseDocKey(k)) }} {
					if parse(overlap.Witness) == nil {
						return
					}
				}
				t.Errorf("no table reads the witness %q", overlap.Witness)
			}
		})
	}
}

// TestStoreOfAnotherSchema: a store that was written with another schema of a table is refused, line by line.
func TestStoreOfAnotherSchema(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		dir, log := t.TempDir(), rig.NewLog()
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		tb := rig.Start(t, log, rig.OpenStore(t, b, dir), rig.StartOptions{})
		tb.Hydrated(t)
		tb.Close(t)

		s := rig.OpenStore(t, b, dir)
		defer func() { _ = s.Close() }()
		key := store.MetaKey("schema.foldtest.v1.Route")
		var v store.Value
		if ok, err := s.Get(key, &v); err != nil || !ok {
			t.Fatal("no schema record", err)
		}
		now := string(v.Bytes)
		v.Release()
		old := strings.Replace(now, "key: route.{tenant}.{domain}", "key: route.{domain}.{tenant}", 1)
		old = strings.Replace(old, "on_reject: KEEP_OLD", "on_reject: DROP_ROW", 1)
		if old == now {
			t.Fatalf("record %s", now)
		}
		if err := s.Apply(testkit.Context(t), &store.Batch{Ops: []store.Op{{Key: key, Value: []byte(old)}}}, s.Cursor()); err != nil {
			t.Fatal(err)
		}
		_, err := rig.TryStart(t, log, s, rig.StartOptions{})
		var changed *runtime.SchemaError
		if !errors.As(err, &changed) || !errors.Is(err, runtime.ErrSchemaChanged) || changed.Table != "foldtest.v1.Route" || changed.Stored != old || changed.Now != now || changed.Hint() == "" {
			t.Fatalf("%v", err)
		}
		for _, line := range []string{"- key: route.{domain}.{tenant}", "+ key: route.{tenant}.{domain}", "- on_reject: DROP_ROW", "+ on_reject: KEEP_OLD"} {
			if !strings.Contains(err.Error(), "\n"+line) {
				t.Errorf("%v\nlacks %q", err, line)
			}
		}
		if strings.Contains(err.Error(), "bucket: test") {
			t.Errorf("%v\nshows what did not change", err)
		}
		if s.Cursor().Revision() != 1 {
			t.Errorf("the store is at %v", s.Cursor())
		}
	})
}

// TestTablesOfOneShortName: two packages may name a table alike; what the fold keeps of each is its own.
func TestTablesOfOneShortName(t *testing.T) {
	dir, log := t.TempDir(), rig.NewLog()
	for i := range 3 {
		rig.Set(t, log, fmt.Sprintf("route2.a%d", i), &foldtestv2.Route{Id: uint32(i)})
	}
	rig.SetRoute(t, log, rig.Route("t", "a", "1"))
	for life := range 3 {
		b := runtime.NewBuilder(log, rig.OpenStore(t, rig.Backends[0], dir), runtime.Options{Logger: rig.Quiet})
		one, err1 := ft.RegisterRoute(b)
		two, err2 := ft2.RegisterRoute(b)
		f, err3 := b.Start(testkit.Context(t))
		if err := errors.Join(err1, err2, err3); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			rev := rig.Set(t, log, "nobody", &foldtestv1.Settings{})
			if err := f.WaitApplied(testkit.Context(t), runtime.Seq(rev)); err != nil {
				t.Fatal(err)
			}
			n1, err1 := one.Count(testkit.Context(t), ft.RouteAll())
			n2, err2 := two.Count(testkit.Context(t), ft2.RouteAll())
			if err := errors.Join(err1, err2); err != nil || n1 != 1 || n2 != 3 {
				t.Errorf("run %d: %d and %d rows, want 1 and 3: %v", life, n1, n2, err)
			}
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestScopeOfASingleton: a prefix that is longer than a table's only key holds no row of it.
func TestScopeOfASingleton(t *testing.T) {
	s := rig.OpenStore(t, rig.Backends[0], t.TempDir())
	defer func() { _ = s.Close() }()
	for prefix, admitted := range map[string]bool{"settings": true, "set": true, "settings.x": false, "settingsx": false} {
		scope, err := runtime.Prefixes(prefix)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := ft.RegisterSettings(runtime.NewBuilder(rig.NewLog(), s, runtime.Options{Scope: scope})); (err == nil) != admitted {
			t.Errorf("scope %s: %v", prefix, err)
		}
	}
}

// wordKey is the pattern and the only key of a table beside route2.{id}, whose variable is an integer.
type wordKey struct{}

func (wordKey) key() string { return "route2.meta" }

func (k wordKey) AppendKey(dst []byte) ([]byte, error) { return append(dst, k.key()...), nil }

// TestTablesThatDifferOnlyInEncoding registers n (route2.{id}) and w (route2.meta) in the given order at each start. A
// table that an earlier start lacked checks the stored rows.
func TestTablesThatDifferOnlyInEncoding(t *testing.T) {
	desc := runtime.NewDesc(runtime.DescConfig[wordKey, *strange[wordKey]]{ParseKey: func(string) (wordKey, error) { return wordKey{}, nil }})
	for _, starts := range [][]string{{"nw"}, {"wn"}, {"w", "wn"}, {"n", "nw"}, {"nw", "w", "nw"}} {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("%v: %v", starts, err)
			}
		}
		ctx, dir, log := testkit.Context(t), t.TempDir(), rig.NewLog()
		rig.Set(t, log, "route2.a1", &foldtestv2.Route{Id: 1})
		log.Set("route2.meta", "\n\x01x")
		log.Set("route2.neither", "")
		var f *runtime.Fold
		var numbers ft2.RouteTable
		var word *runtime.Table[wordKey, *strange[wordKey]]
		var err error
		for _, order := range starts {
			if f != nil {
				check(f.Close())
			}
			b := runtime.NewBuilder(log, rig.OpenStore(t, rig.Backends[0], dir), runtime.Options{Logger: rig.Quiet})
			for _, table := range order {
				if table == 'n' {
					numbers, err = ft2.RegisterRoute(b)
				} else {
					word, err = runtime.Register(b, desc)
				}
				check(err)
			}
			f, err = b.Start(ctx)
			check(err)
			check(f.WaitHydrated(ctx))
		}
		n, err1 := numbers.Count(ctx, ft2.RouteAll())
		has, err2 := word.Has(ctx, wordKey{})
		check(errors.Join(err1, err2))

		check(f.WaitApplied(ctx, runtime.Seq(log.Set("route2.meta", "\xff"))))
		var rejected []string
		for r, err := range numbers.Rejected(ctx) {
			check(err)
			rejected = append(rejected, r.Key)
		}
		if n != 1 || !has || !slices.Equal(rejected, []string{"route2.neither"}) {
			t.Errorf("%v: route2.meta exists: %v; route2.{id} has %d rows and rejects %v", starts, has, n, rejected)
		}
		check(f.Close())
	}
}
