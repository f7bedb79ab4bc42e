package rowcodec

import (
	"bytes"
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

const anyFields = `string id = 1; google.protobuf.Any one = 2; repeated google.protobuf.Any list = 3;
	map<string, google.protobuf.Any> by_name = 4; repeated Part parts = 5; bool up = 6 [(fold.v1.field).status = true];
	message Part { google.protobuf.Any any = 1; }`

// bytesField encodes a length-delimited field.
func bytesField(number protowire.Number, parts ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), slices.Concat(parts...))
}

func packed(name string, content ...[]byte) []byte {
	return slices.Concat(bytesField(1, []byte("type.googleapis.com/"+name)), bytesField(2, content...))
}

// mapOf encodes a Struct with its keys in the given order.
func mapOf(keys ...string) (b []byte) {
	for _, key := range keys {
		entry := &structpb.Struct{Fields: map[string]*structpb.Value{key: structpb.NewBoolValue(true)}}
		b = append(b, testkit.Value(proto.Marshal(entry))...)
	}
	return b
}

// placesOfAny encode a row of anyFields around an Any.
var placesOfAny = map[string]func([]byte) []byte{
	"field":   func(b []byte) []byte { return bytesField(2, b) },
	"list":    func(b []byte) []byte { return bytesField(3, b) },
	"map":     func(b []byte) []byte { return bytesField(4, bytesField(1, []byte("k")), bytesField(2, b)) },
	"element": func(b []byte) []byte { return bytesField(5, bytesField(1, b)) },
	"any":     func(b []byte) []byte { return bytesField(2, packed("google.protobuf.Any", b)) },
}

func TestRowsAreComparedByTheMessageInAnAny(t *testing.T) {
	const known, unknown = "google.protobuf.Struct", "other.Type"
	c := tableOf(t, `key: "row.{id}"`, anyFields)
	for name, pair := range map[string]struct {
		a, b []byte
		want bool
	}{
		"another order":             {packed(known, mapOf("a", "b")), packed(known, mapOf("b", "a")), true},
		"another key":               {packed(known, mapOf("a", "b")), packed(known, mapOf("a", "c")), false},
		"another type":              {packed(known, mapOf("a")), packed(unknown, mapOf("a")), false},
		"unknown type, same bytes":  {packed(unknown, mapOf("a", "b")), packed(unknown, mapOf("a", "b")), true},
		"unknown type, other bytes": {packed(unknown, mapOf("a", "b")), packed(unknown, mapOf("b", "a")), false},
		"malformed":                 {packed(known, []byte{0xff}), packed(known, []byte{0xfe}), false},
	} {
		for place, row := range placesOfAny {
			a, b := &kv.Update{Value: row(pair.a)}, &kv.Update{Value: row(pair.b)}
			_, same, err := c.Replace(a, b.Value, WholeAnys)
			got := []bool{same, c.EqualValues(a, b), c.Reordered(a, b), c.SameButStatus(a, b)}
			if err != nil || slices.Contains(got, !pair.want) {
				t.Errorf("%s, in %s: got %v, %v; want all %t", name, place, got, err, pair.want)
			}
		}
	}
}

func TestReplaceKeepsUnknownFieldsInAnAny(t *testing.T) {
	const known = "google.protobuf.Struct"
	c := tableOf(t, `key: "row.{id}"`, anyFields)
	newer := bytesField(9, []byte("newer"))
	for place, row := range placesOfAny {
		old := &kv.Update{Value: row(packed(known, mapOf("b", "a"), newer))}
		if _, same, err := c.Replace(old, row(packed(known, mapOf("a", "b"))), MergeAnys); !same || err != nil {
			t.Errorf("in %s: an equal row gives %t, %v; want true", place, same, err)
		}

		got, _, err := c.Replace(old, row(packed(known, mapOf("c"))), MergeAnys)
		if want := row(packed(known, newer, mapOf("c"))); err != nil || !bytes.Equal(got, want) {
			t.Errorf("in %s: got %q, %v; want %q", place, got, err, want)
		}
	}
}

func TestReplaceTakesAWholeAny(t *testing.T) {
	const known = "google.protobuf.Struct"
	c := tableOf(t, `key: "row.{id}"`, anyFields)
	newer := bytesField(9, []byte("newer"))
	for place, row := range placesOfAny {
		old := &kv.Update{Value: slices.Concat(newer, row(packed(known, mapOf("b", "a"), newer)))}
		if _, same, err := c.Replace(old, row(packed(known, newer, mapOf("a", "b"))), WholeAnys); !same || err != nil {
			t.Errorf("in %s: an equal row gives %t, %v; want true", place, same, err)
		}

		for _, content := range [][]byte{mapOf("b", "a"), mapOf("c"), bytesField(8, []byte("other"))} {
			wanted := row(packed(known, content))
			got, _, err := c.Replace(old, wanted, WholeAnys)
			if want := slices.Concat(newer, wanted); err != nil || !bytes.Equal(got, want) {
				t.Errorf("in %s: got %q, %v; want %q", place, got, err, want)
			}
		}
	}
}

func TestReplaceOfAListWithWholeAnys(t *testing.T) {
	c := tableOf(t, `key: "row.{id}"`, anyFields)
	// part encodes an element whose Any holds only an unknown field.
	part := func(inside string, outside ...byte) []byte {
		return bytesField(5, outside, bytesField(1, packed("google.protobuf.Struct", bytesField(9, []byte(inside)))))
	}
	a, b, other := part("a"), part("b"), part("other")
	marked := part("a", bytesField(9, []byte("newer"))...)

	for name, test := range map[string]struct{ old, wanted, want []byte }{
		"two become another":          {slices.Concat(a, b), other, other},
		"an unknown field moves":      {slices.Concat(marked, b), slices.Concat(b, a), slices.Concat(b, marked)},
		"an unknown field is unclear": {slices.Concat(marked, b), other, nil},
	} {
		got, _, err := c.Replace(&kv.Update{Value: test.old}, test.wanted, WholeAnys)
		if refused := test.want == nil; (err != nil) != refused || !bytes.Equal(got, test.want) {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, test.want)
		}
	}
}

func TestBytesDecideBelowTheDeepestAny(t *testing.T) {
	c := tableOf(t, `key: "row.{id}"`, anyFields)
	a, b := packed("google.protobuf.Struct", mapOf("a", "b")), packed("google.protobuf.Struct", mapOf("b", "a"))
	for depth := 1; depth <= maxAnyDepth+1; depth++ {
		got := c.EqualValues(&kv.Update{Value: bytesField(2, a)}, &kv.Update{Value: bytesField(2, b)})
		if want := depth <= maxAnyDepth; got != want {
			t.Errorf("at depth %d: got %t, want %t", depth, got, want)
		}

		name := string(proto.MessageName(new(anypb.Any)))
		a = packed(name, a)
		b = packed(name, b)
	}
}

func TestReorderedDecodesOnlyValuesWithTheSameBytes(t *testing.T) {
	c := tableOf(t, `key: "row.{id}"`, `string id = 1; string note = 2;`)
	note, unknown := bytesField(2, []byte("ab")), bytesField(9, []byte("later"))
	stored := &kv.Update{Value: slices.Concat(note, unknown)}

	if !c.Reordered(stored, &kv.Update{Value: slices.Concat(unknown, note)}) {
		t.Error("got a change for a row whose unknown field has moved, want none")
	}
	if c.Reordered(stored, &kv.Update{Value: slices.Concat(bytesField(2, []byte("ba")), unknown)}) {
		t.Error("got no change for another note with the same letters, want one")
	}

	changed := &kv.Update{Value: slices.Concat(bytesField(2, []byte("ac")), unknown)}
	if allocs := testing.AllocsPerRun(10, func() { c.Reordered(stored, changed) }); allocs != 0 {
		t.Errorf("got %v allocations for an ordinary update, want 0", allocs)
	}
}
