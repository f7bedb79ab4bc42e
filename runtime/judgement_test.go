package runtime_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/testkit"
	judgev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/judge/v1"
	jd "github.com/typedfold/fold/internal/testkit/foldtest/gen/judge/v1/judgev1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
)

// judged is one table that is judged in both ways.
type judged interface {
	// random returns a message of the bucket: valid, nearly valid or garbage.
	random(r *rand.Rand) (key, value string)
	// register adds the table to a fold, and returns a function that prints the fold's result.
	register(*runtime.Builder, ...runtime.TableOption) (func(context.Context) (string, error), error)
}

type judgedTable[K runtime.Key, V proto.Message] struct {
	desc  *runtime.Desc[K, V]
	keyOf func(V) (K, error)
	all   func() runtime.Prefix[K]
}

func (j judgedTable[K, V]) message(r *rand.Rand) V {
	var v V
	m := v.ProtoReflect().Type().New()
	randomMessage(r, m, 3)
	return m.Interface().(V)
}

func (j judgedTable[K, V]) random(r *rand.Rand) (key, value string) {
	v := j.message(r)
	for i := 0; key == "" && i < 100; i++ {
		if k, err := j.keyOf(v); err == nil {
			if b, err := k.AppendKey(nil); err == nil {
				key = string(b)
			}
		}
		if key == "" || r.IntN(12) == 0 {
			v = j.message(r)
		}
	}
	wire, _ := proto.MarshalOptions{AllowPartial: true}.Marshal(v)
	switch r.IntN(6) {
	case 0: // what comes later in a value wins, or adds to what is there
		more, _ := proto.MarshalOptions{AllowPartial: true}.Marshal(j.message(r))
		wire = append(wire, more...)
	case 1:
		for range 1 + r.IntN(3) {
			if len(wire) > 0 {
				wire[r.IntN(len(wire))] = byte(r.Uint32() >> r.IntN(8))
			}
		}
	case 2:
		wire = wire[:r.IntN(len(wire)+1)]
	case 3:
		wire = protowire.AppendTag(wire, protowire.Number(1+r.IntN(12)), protowire.Type(r.IntN(6)))
		wire = append(wire, "\x04abc\xff"[:r.IntN(6)]...)
	}
	return randomKey(r, key), string(wire)
}

// randomKey changes some keys a little.
func randomKey(r *rand.Rand, key string) string {
	if key == "" || r.IntN(4) > 0 {
		return key
	}
	tokens := strings.Split(key, ".")
	at := r.IntN(len(tokens))
	wrong := []string{"-", "a", "FF", "C3A9", "C3", "zFF", "zC3zA9", "/2F", "/2f", "a0", "b05", "pa0", "nz0", "nz8", "0", "1", "80000000", "7FFFFFFF", "_0", "z-", "é"}
	tokens[at] = wrong[r.IntN(len(wrong))]
	if r.IntN(6) == 0 {
		tokens = append(tokens, "more")
	}
	return strings.Join(tokens, ".")
}

// randomMessage sets some of the fields, those of small numbers mostly.
func randomMessage(r *rand.Rand, m protoreflect.Message, depth int) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		fd := fields.Get(i)
		switch {
		case r.IntN(12) == 0 || fd.ContainingOneof() != nil && r.IntN(2) == 0:
		case fd.IsMap():
			m.Mutable(fd).Map().Set(protoreflect.ValueOfString("k").MapKey(), protoreflect.ValueOfInt32(r.Int32N(3)))
		case fd.Message() != nil && depth == 0:
		case fd.IsList():
			randomMessage(r, m.Mutable(fd).List().AppendMutable().Message(), depth-1)
		case fd.Message() != nil:
			randomMessage(r, m.Mutable(fd).Message(), depth-1)
		default:
			m.Set(fd, randomScalar(r, fd))
		}
	}
}

func randomScalar(r *rand.Rand, fd protoreflect.FieldDescriptor) protoreflect.Value {
	texts := []string{"", "a", "B9", "a.b", "x/y", "é", "-", "\x00"}
	n := []int64{0, 1, -1, 7, 42, 1 << 40, -1 << 63}[r.IntN(7)]
	switch fd.Kind() {
	case protoreflect.StringKind:
		if r.IntN(2) == 0 {
			return protoreflect.ValueOfString(texts[1+r.IntN(2)])
		}
		return protoreflect.ValueOfString(texts[r.IntN(len(texts))])
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes([]byte(texts[r.IntN(len(texts))] + "\xff"[:r.IntN(2)]))
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(n != 0)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(protoreflect.EnumNumber(n))
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
		return protoreflect.ValueOfInt32(int32(n))
	case protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Sfixed64Kind:
		return protoreflect.ValueOfInt64(n)
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return protoreflect.ValueOfUint32(uint32(n))
	default:
		return protoreflect.ValueOfUint64(uint64(n))
	}
}

func (j judgedTable[K, V]) register(b *runtime.Builder, opts ...runtime.TableOption) (func(context.Context) (string, error), error) {
	t, err := runtime.Register(b, j.desc, opts...)
	return func(ctx context.Context) (string, error) {
		var text strings.Builder
		rows := 0
		for row, err := range t.List(ctx, j.all()) {
			if err != nil {
				return "", fmt.Errorf("list: %w", err)
			}
			wire, err := proto.MarshalOptions{AllowPartial: true, Deterministic: true}.Marshal(row.Value)
			if err != nil {
				return "", err
			}
			fmt.Fprintf(&text, "row %v: revision %d, stale %v, %x\n", row.Key, row.Rev.Seq(), row.Stale, wire)
			if len(opts) > 0 {
				if v, ok := t.Peek(row.Key); !ok || !proto.Equal(v, row.Value) {
					return "", fmt.Errorf("row %v: peek says %v, %v", row.Key, v, ok)
				}
			}
			rows++
		}
		if n, err := t.Count(ctx, j.all()); err != nil || n != uint64(rows) {
			return "", fmt.Errorf("%d rows are counted, and %d are there: %w", n, rows, err)
		}
		for rej, err := range t.Rejected(ctx) {
			if err != nil {
				return "", fmt.Errorf("rejected: %w", err)
			}
			fmt.Fprintln(&text, "rejected", rej.Code, rej.Key, rej.Field, rej.Revision)
		}
		return text.String(), nil
	}, err
}

// TestBothJudgementsAgree: a resident table, which decodes updates, accepts and rejects the same ones as a table that checks them
// on the wire.
func TestBothJudgementsAgree(t *testing.T) {
	for name, j := range map[string]judged{
		"Texts":        judgedTable[jd.TextsKey, *judgev1.Texts]{jd.TextsDesc, jd.TextsKeyOf, jd.TextsAll},
		"FilledTexts":  judgedTable[jd.FilledTextsKey, *judgev1.FilledTexts]{jd.FilledTextsDesc, jd.FilledTextsKeyOf, jd.FilledTextsAll},
		"FilledHex":    judgedTable[jd.FilledHexKey, *judgev1.FilledHex]{jd.FilledHexDesc, jd.FilledHexKeyOf, jd.FilledHexAll},
		"Numbers":      judgedTable[jd.NumbersKey, *judgev1.Numbers]{jd.NumbersDesc, jd.NumbersKeyOf, jd.NumbersAll},
		"Legacy":       judgedTable[jd.LegacyKey, *judgev1.Legacy]{jd.LegacyDesc, jd.LegacyKeyOf, jd.LegacyAll},
		"LegacyFilled": judgedTable[jd.LegacyFilledKey, *judgev1.LegacyFilled]{jd.LegacyFilledDesc, jd.LegacyFilledKeyOf, jd.LegacyFilledAll},
		"Lazy":         judgedTable[jd.LazyKey, *judgev1.Lazy]{jd.LazyDesc, jd.LazyKeyOf, jd.LazyAll},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for seed := range testkit.Seeds(t, 3) {
				bothJudge(t, j, rand.New(rand.NewPCG(seed, 77)))
			}
		})
	}
}

func bothJudge(t *testing.T, j judged, r *rand.Rand) {
	t.Helper()
	log := rig.NewLog()
	var keys []string
	for range 1500 {
		key, value := j.random(r)
		switch {
		case len(keys) > 0 && r.IntN(3) == 0: // another value for a key that is there
			key = keys[r.IntN(len(keys))]
		case len(keys) < 400:
			keys = append(keys, key)
		}
		if key != "" {
			log.Set(key, value)
		}
	}
	info, err := log.Info(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	var seen [2]string
	for i, opts := range [][]runtime.TableOption{nil, {runtime.Resident()}} {
		b := runtime.NewBuilder(resumeFromStart{log}, rig.OpenStore(t, rig.Backends[0], t.TempDir()), runtime.Options{Logger: rig.Quiet})
		read, err := j.register(b, opts...)
		if err != nil {
			t.Fatal(err)
		}
		f, err := b.Start(testkit.Context(t))
		if err != nil {
			t.Fatal(err)
		}
		if err := f.WaitApplied(testkit.Context(t), runtime.Seq(info.Last)); err != nil {
			t.Fatal(err)
		}
		if seen[i], err = read(testkit.Context(t)); err != nil {
			t.Errorf("resident %v: %v", i == 1, err)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if seen[0] != seen[1] {
		t.Errorf("checked on the wire:\n%s\ndecoded:\n%s", seen[0], seen[1])
	}
	if n := strings.Count(seen[0], "row "); n < 3 {
		t.Errorf("%d rows: the test says too little", n)
	}
	if n := strings.Count(seen[0], "rejected "); n < 3 {
		t.Errorf("%d rejections: the test says too little", n)
	}
}

// keyJudged is a table whose random messages are made valid in the fields where random ones would mostly be invalid.
type keyJudged[K runtime.Key, V proto.Message] struct{ judgedTable[K, V] }

func (j keyJudged[K, V]) random(r *rand.Rand) (key, value string) {
	right := j
	right.keyOf = func(v V) (K, error) {
		if r.IntN(8) > 0 {
			rightFields(r, v.ProtoReflect())
		}
		return j.keyOf(v)
	}
	return right.judgedTable.random(r)
}

// rightFields replaces UUIDs, enum values and times with ones that a key accepts.
func rightFields(r *rand.Rand, m protoreflect.Message) {
	m.Range(func(fd protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if fd.Message() != nil {
			rightFields(r, v.Message())
		}
		return true
	})
	fields := m.Descriptor().Fields()
	id := [16]byte{0: byte(r.IntN(9)), 7: 0xAB, 15: byte(r.IntN(20))}
	for i := range fields.Len() {
		switch fd := fields.Get(i); fd.Name() {
		case "uuid_text":
			m.Set(fd, protoreflect.ValueOfString(string(keyenc.AppendUUID(nil, id))))
		case "uuid_bytes":
			m.Set(fd, protoreflect.ValueOfBytes(id[:]))
		case "mode":
			m.Set(fd, protoreflect.ValueOfEnum([]protoreflect.EnumNumber{0, 1, 7}[r.IntN(3)]))
		case "nanos":
			nanos := int32(r.IntN(1_000_000_000))
			if seconds := m.Get(fields.ByName("seconds")).Int(); m.Descriptor().Name() == "Duration" && (seconds < 0 || seconds == 0 && r.IntN(2) == 0) {
				nanos = -nanos
			}
			m.Set(fd, protoreflect.ValueOfInt32(nanos))
		}
	}
}

// TestBothJudgementsAgreeOnKeyTypes runs the check of TestBothJudgementsAgree on the tables of keys.proto.
func TestBothJudgementsAgreeOnKeyTypes(t *testing.T) {
	text := func(r *rand.Rand) string { return []string{"a", "", "é", "\xff", "x.y", "B9"}[r.IntN(6)] }
	r := testkit.Rand(t, 5, 6)
	for name, j := range map[string]judged{
		"Times":      keyJudged[jd.TimesKey, *judgev1.Times]{judgedTable[jd.TimesKey, *judgev1.Times]{jd.TimesDesc, jd.TimesKeyOf, jd.TimesAll}},
		"Uuids":      keyJudged[jd.UuidsKey, *judgev1.Uuids]{judgedTable[jd.UuidsKey, *judgev1.Uuids]{jd.UuidsDesc, jd.UuidsKeyOf, jd.UuidsAll}},
		"Plain":      keyJudged[jd.PlainKey, *judgev1.Plain]{judgedTable[jd.PlainKey, *judgev1.Plain]{jd.PlainDesc, jd.PlainKeyOf, jd.PlainAll}},
		"FilledKeys": keyJudged[jd.FilledKeysKey, *judgev1.FilledKeys]{judgedTable[jd.FilledKeysKey, *judgev1.FilledKeys]{jd.FilledKeysDesc, jd.FilledKeysKeyOf, jd.FilledKeysAll}},
		"Leases": judgedTable[jd.LeasesKey, *judgev1.Leases]{jd.LeasesDesc, func(m *judgev1.Leases) (jd.LeasesKey, error) {
			return jd.LeasesKey{Region: text(r), Tenant: m.GetTenant(), Since: runtime.Time{Seconds: int64(r.IntN(3) - 1), Nanos: r.Int32N(9)}, N: m.GetN()}, nil
		}, jd.LeasesAll},
		"FilledLeases": judgedTable[jd.FilledLeasesKey, *judgev1.FilledLeases]{jd.FilledLeasesDesc, func(m *judgev1.FilledLeases) (jd.FilledLeasesKey, error) {
			return jd.FilledLeasesKey{Region: text(r), Tenant: text(r)}, nil
		}, jd.FilledLeasesAll},
		"KeyOnly": judgedTable[jd.KeyOnlyKey, *judgev1.KeyOnly]{jd.KeyOnlyDesc, func(m *judgev1.KeyOnly) (jd.KeyOnlyKey, error) {
			return jd.KeyOnlyKey{Region: text(r), Path: text(r) + "/" + text(r)}, nil
		}, jd.KeyOnlyAll},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range testkit.Seeds(t, 2) {
				bothJudge(t, j, rand.New(rand.NewPCG(seed, 78)))
			}
		})
	}
}

// The wire check accepts valid values by itself, so that decoding is the exception.
func TestWireCheckTakesEveryKeyType(t *testing.T) {
	r := testkit.Rand(t, 9, 9)
	taken := func(name string, c interface {
		random(*rand.Rand) (string, string)
	}, check func(key, value string) (onWire, accepted bool)) {
		t.Helper()
		both := 0
		for range 400 {
			key, value := c.random(r)
			onWire, accepted := check(key, value)
			if onWire && !accepted {
				t.Fatalf("%s: %q with %x is taken on the wire, and refused when decoded", name, key, value)
			}
			if onWire {
				both++
			}
		}
		if both < 40 {
			t.Errorf("%s: %d of 400 are taken on the wire", name, both)
		}
	}
	taken("Times", keyJudged[jd.TimesKey, *judgev1.Times]{judgedTable[jd.TimesKey, *judgev1.Times]{jd.TimesDesc, jd.TimesKeyOf, jd.TimesAll}}, checkBoth(jd.TimesDesc))
	taken("Uuids", keyJudged[jd.UuidsKey, *judgev1.Uuids]{judgedTable[jd.UuidsKey, *judgev1.Uuids]{jd.UuidsDesc, jd.UuidsKeyOf, jd.UuidsAll}}, checkBoth(jd.UuidsDesc))
	taken("Plain", keyJudged[jd.PlainKey, *judgev1.Plain]{judgedTable[jd.PlainKey, *judgev1.Plain]{jd.PlainDesc, jd.PlainKeyOf, jd.PlainAll}}, checkBoth(jd.PlainDesc))
}

func checkBoth[K runtime.Key, V proto.Message](d *runtime.Desc[K, V]) func(key, value string) (onWire, accepted bool) {
	return func(key, value string) (bool, bool) { return runtime.JudgeBoth(d, key, []byte(value)) }
}

// A second occurrence of the instant adds to the first, on the wire as when decoded.
func TestWireCheckMergesTimes(t *testing.T) {
	wire := func(number protowire.Number, fields ...uint64) []byte {
		var inner []byte
		for i, v := range fields {
			if v != 0 {
				inner = protowire.AppendVarint(protowire.AppendTag(inner, protowire.Number(i+1), protowire.VarintType), v)
			}
		}
		return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), inner)
	}
	took := protowire.AppendBytes(protowire.AppendTag(nil, 2, protowire.BytesType), wire(1, 0, 0))
	value := append(append(wire(1, 5, 0), took...), wire(1, 0, 7)...)
	if onWire, accepted := runtime.JudgeBoth(jd.TimesDesc, "times.pa5000000007.pa0000000000.pa5", value); !onWire || !accepted {
		t.Errorf("merged: on the wire %v, decoded %v", onWire, accepted)
	}
	for _, c := range []struct{ name, key string }{
		{"no length of time", "times.pa5000000000.pa0000000000.pa5"},
		{"another instant", "times.pa6000000000.pa0000000000.pa5"},
	} {
		value := wire(1, 5, 0)
		if strings.HasPrefix(c.name, "another") {
			value = append(value, took...)
		}
		if onWire, accepted := runtime.JudgeBoth(jd.TimesDesc, c.key, value); onWire || accepted {
			t.Errorf("%s: on the wire %v, decoded %v", c.name, onWire, accepted)
		}
	}
}

// An error in the value alone is rejected on the wire too, although the key has the same bytes.
func TestWireCheckRefusesOtherForms(t *testing.T) {
	const upper = "0123456A-0000-0000-0000-000000000000"
	id := make([]byte, 16)
	uuid, err := proto.Marshal(&judgev1.Uuids{UuidText: upper, UuidBytes: id})
	if err != nil {
		t.Fatal(err)
	}
	if onWire, accepted := runtime.JudgeBoth(jd.UuidsDesc, "uuids."+upper+".00000000-0000-0000-0000-000000000000", uuid); onWire || accepted {
		t.Errorf("an upper-case uuid: on the wire %v, decoded %v", onWire, accepted)
	}
	signs, err := proto.Marshal(&judgev1.Times{
		At: &timestamppb.Timestamp{}, Inner: &judgev1.Times_Inner{Took: &durationpb.Duration{Seconds: 1, Nanos: -1}},
	})
	if err != nil {
		t.Fatal(err)
	}
	if onWire, accepted := runtime.JudgeBoth(jd.TimesDesc, "times.pa0000000000.pa0999999999.pa0", signs); onWire || accepted {
		t.Errorf("a Duration of two signs: on the wire %v, decoded %v", onWire, accepted)
	}
}
