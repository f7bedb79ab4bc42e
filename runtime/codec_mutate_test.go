package runtime_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/typedfold/fold/internal/testkit"
	codecv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1"
	cd "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1/codecv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
)

// foreignJSON writes a Rich as other programs might, and lists changes of one field each.
type foreignJSON struct {
	strings.Builder
	r       *rand.Rand
	plain   bool
	changes []fieldChange
}

// fieldChange may touch only the bytes from start to end.
type fieldChange struct {
	kind       string
	start, end int
	apply      func(*codecv1.Rich)
}

// locator finds a message inside the outermost one.
type locator func(*codecv1.Rich) protoreflect.Message

func (g *foreignJSON) oneOf(texts ...string) { g.WriteString(texts[g.r.IntN(len(texts))]) }

func (g *foreignJSON) space() { g.oneOf("", "", "", " ", "\r\n\t") }

func (g *foreignJSON) allow(kind string, start, end int, apply func(*codecv1.Rich)) {
	g.changes = append(g.changes, fieldChange{kind, start, end, apply})
}

// container writes n children, and returns where the last one ends. A child may return how to remove it.
func (g *foreignJSON) container(brackets string, n int, child func(i int) (remove func(*codecv1.Rich))) (end int) {
	g.WriteByte(brackets[0])
	end = g.Len()
	for i := range n {
		g.space()
		if i > 0 {
			g.WriteByte(',')
			g.space()
		}
		if remove := child(i); remove != nil && i > 0 {
			g.allow("remove", end, g.Len(), remove)
		}
		end = g.Len()
	}
	if n > 0 {
		g.space()
	}
	g.WriteByte(brackets[1])
	return end
}

func (g *foreignJSON) name(name string) {
	if g.r.IntN(8) == 0 {
		name = fmt.Sprintf(`\u%04x%s`, name[0], name[1:])
	}
	g.WriteString(`"` + name + `"`)
	g.space()
	g.WriteByte(':')
	g.space()
}

func (g *foreignJSON) message(at locator, depth int) {
	fields := (&codecv1.Rich{}).ProtoReflect().Descriptor().Fields()
	var chosen []protoreflect.FieldDescriptor // nil for a member that the schema lacks
	var absent protoreflect.FieldDescriptor
	for _, i := range g.r.Perm(fields.Len()) {
		switch fd := fields.Get(i); {
		case fd.Name() == "name" || fd.Name() == "number": // "other" is the one member of the oneof
		case g.r.IntN(4) == 0 && (depth > 0 || fd.Message() == nil):
			chosen = append(chosen, fd)
		case g.r.IntN(12) == 0:
			chosen = append(chosen, nil)
		case fd.Message() == nil && !fd.IsList():
			absent = fd
		}
	}
	end := g.container("{}", len(chosen), func(i int) func(*codecv1.Rich) {
		fd := chosen[i]
		if fd == nil {
			g.name([]string{"theirs", "Text", "id"}[g.r.IntN(3)])
			g.oneOf(`null`, `1e400`, `{"a": [1.0, {}], "a": 2}`, `"\u00e9"`)
			return nil
		}
		g.name([]string{fd.JSONName(), fd.TextName()}[g.r.IntN(2)])
		if g.field(at, fd, depth) && fd.HasPresence() {
			return func(m *codecv1.Rich) { at(m).Clear(fd) }
		}
		return nil
	})
	if absent != nil {
		g.allow("add", end, end, func(m *codecv1.Rich) { at(m).Set(absent, richScalar(g.r, absent)) })
	}
}

// field writes the value of a field, and returns false if that is null.
func (g *foreignJSON) field(at locator, fd protoreflect.FieldDescriptor, depth int) bool {
	start := g.Len()
	switch {
	case g.r.IntN(8) == 0:
		g.WriteString("null")
		g.allow("null", start, g.Len(), func(m *codecv1.Rich) { setRandom(g.r, at(m), fd, 1) })
		return false
	case fd.IsList():
		g.list(func(m *codecv1.Rich) protoreflect.List { return at(m).Mutable(fd).List() }, fd, depth)
	case fd.IsMap():
		g.entries(func(m *codecv1.Rich) protoreflect.Map { return at(m).Mutable(fd).Map() }, fd, depth)
	default:
		g.single(fd, depth, func(m *codecv1.Rich) protoreflect.Value { return at(m).Get(fd) }, func(m *codecv1.Rich, v protoreflect.Value) { at(m).Set(fd, v) })
	}
	return true
}

func (g *foreignJSON) list(at func(*codecv1.Rich) protoreflect.List, fd protoreflect.FieldDescriptor, depth int) {
	n := g.r.IntN(4)
	end := g.container("[]", n, func(i int) func(*codecv1.Rich) {
		g.single(fd, depth, func(m *codecv1.Rich) protoreflect.Value { return at(m).Get(i) }, func(m *codecv1.Rich, v protoreflect.Value) { at(m).Set(i, v) })
		if i < n-1 {
			return nil
		}
		return func(m *codecv1.Rich) { at(m).Truncate(i) }
	})
	g.allow("append", end, end, func(m *codecv1.Rich) {
		if fd.Message() != nil {
			at(m).Append(protoreflect.ValueOfMessage(randomRich(g.r, 1).ProtoReflect()))
		} else {
			at(m).Append(richScalar(g.r, fd))
		}
	})
}

func (g *foreignJSON) entries(at func(*codecv1.Rich) protoreflect.Map, fd protoreflect.FieldDescriptor, depth int) {
	keys := map[protoreflect.Kind][]any{protoreflect.StringKind: {"z", "a"}, protoreflect.Int32Kind: {int32(7), int32(-1)}, protoreflect.BoolKind: {true, false}}[fd.MapKey().Kind()]
	g.container("{}", g.r.IntN(3), func(i int) func(*codecv1.Rich) {
		k := protoreflect.ValueOf(keys[i]).MapKey()
		g.name(k.String())
		g.single(fd.MapValue(), depth, func(m *codecv1.Rich) protoreflect.Value { return at(m).Get(k) }, func(m *codecv1.Rich, v protoreflect.Value) { at(m).Set(k, v) })
		return func(m *codecv1.Rich) { at(m).Clear(k) }
	})
}

func (g *foreignJSON) single(fd protoreflect.FieldDescriptor, depth int, get func(*codecv1.Rich) protoreflect.Value, set func(*codecv1.Rich, protoreflect.Value)) {
	start := g.Len()
	if fd.Message() == nil {
		g.scalar(fd.Kind())
		g.allow("scalar", start, g.Len(), func(m *codecv1.Rich) { set(m, richScalar(g.r, fd)) })
		return
	}
	switch name := fd.Message().FullName(); name.Name() {
	case "Rich":
		g.message(func(m *codecv1.Rich) protoreflect.Message { return get(m).Message() }, depth-1)
	case "Struct":
		g.WriteString(`{"z": 12345678901234567890, "a": [0.10, null, {"b": 1.0`)
		g.allow("untyped", g.Len()-3, g.Len(), func(m *codecv1.Rich) {
			inner := get(m).Message().Interface().(*structpb.Struct).Fields["a"].GetListValue().Values[2]
			inner.GetStructValue().Fields["b"] = structpb.NewNumberValue(float64(g.r.IntN(100)) / 4)
		})
		g.WriteString(`}]}`)
	case "StringValue":
		g.scalar(protoreflect.StringKind)
	default:
		g.oneOf(map[protoreflect.Name][]string{
			"Timestamp": {`"2026-03-02T10:15:30+05:30"`, `"1999-12-31T23:59:59.5000Z"`}, "Duration": {`"1.50s"`, `"-0s"`},
		}[name.Name()]...)
		g.allow("time", start, g.Len(), func(m *codecv1.Rich) { set(m, protoreflect.ValueOfMessage(randomInner(g.r, name, 0).ProtoReflect())) })
	}
}

func (g *foreignJSON) scalar(kind protoreflect.Kind) {
	switch kind {
	case protoreflect.BoolKind:
		g.oneOf("true", "false")
	case protoreflect.StringKind:
		g.oneOf([]string{`""`, `"a"`, `"\u0061"`, `"\/<"`, `1.10`, `12345678901234567890`}[:map[bool]int{false: 4, true: 6}[g.plain]]...)
	case protoreflect.BytesKind:
		g.oneOf(`""`, `"_w"`, `"/w=="`)
	case protoreflect.EnumKind:
		g.oneOf(`"MODE_ON"`, `1`, `9`, `"BANNED"`, `"mode_on"`)
	case protoreflect.DoubleKind, protoreflect.FloatKind:
		g.oneOf(`0`, `0.0`, `1.50`, `"1.5"`, `1E2`, `"NaN"`, `0.1234567890123456789012345`)
	case protoreflect.Int64Kind, protoreflect.Uint64Kind:
		g.oneOf(`1`, `"1"`, `9007199254740993`, `"9007199254740993"`)
	default:
		g.oneOf(`0`, `1`, `"42"`, `42.0`, `1e2`)
	}
}

type richRow interface {
	proto.Message
	GetRich() *codecv1.Rich
}

func checkOneChange[K runtime.Key, V richRow](t *testing.T, d *runtime.Desc[K, V], k K, plain bool) {
	log, r, key := rig.NewLog(), testkit.Rand(t, 27, 1), runtime.KeyString(k)
	w, seen := runtime.NewWriter(log, d), map[string]int{}
	for i := range testkit.Rounds(3000) {
		g := &foreignJSON{r: r, plain: plain}
		g.WriteString(`{"id": {"theirs": 1}, "rich": `)
		g.message(func(m *codecv1.Rich) protoreflect.Message { return m.ProtoReflect() }, 2)
		g.WriteString("}\n")
		g.allow("nothing", 0, 0, func(*codecv1.Rich) {})
		before, change := g.String(), g.changes[r.IntN(len(g.changes))]
		log.Set(key, before)
		var read, returned V
		_, err := w.Mutate(t.Context(), k, func(v V, _ bool) (V, error) {
			// A copy does not show which of two equal elements was removed.
			read = proto.CloneOf(v)
			if i%2 == 0 && change.kind != "remove" {
				v = proto.CloneOf(v)
			}
			change.apply(v.GetRich())
			returned = v
			return v, nil
		})
		if err != nil {
			t.Fatalf("%s at %d of %s: %v", change.kind, change.start, before, err)
		}
		entry := rig.LastOf(t, log, key)
		rest, prefixKept := strings.CutPrefix(string(entry.Value), before[:change.start])
		written, suffixKept := strings.CutSuffix(rest, before[change.end:])
		if !prefixKept || !suffixKept || (change.kind == "remove" || change.kind == "nothing") && written != "" {
			t.Fatalf("%s at %d to %d turned\n%q into\n%q", change.kind, change.start, change.end, before, entry.Value)
		}
		if e, rej := d.Parse(entry.Update); rej != nil || !proto.Equal(e.New, returned) {
			t.Fatalf("%q is read as %v (%v), want %v", entry.Value, e.New, rej, returned)
		}
		if !proto.Equal(read, returned) {
			seen[change.kind]++
		}
	}
	for _, kind := range []string{"scalar", "add", "remove", "append", "null", "time", "untyped"} {
		if seen[kind] < testkit.Rounds(10) {
			t.Errorf("only %d changes of kind %s", seen[kind], kind)
		}
	}
}

// A Mutate of one field changes no byte of the rest, and its result is read as the message that the function returned.
func TestMutateChangesOneMember(t *testing.T) {
	t.Run("JSON", func(t *testing.T) { checkOneChange(t, cd.SharedDesc, cd.SharedKey{ID: "a"}, true) })
	t.Run("PROTOJSON", func(t *testing.T) { checkOneChange(t, cd.JsonFilledDesc, cd.JsonFilledKey{ID: "a"}, false) })
}
