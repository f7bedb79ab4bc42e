package rowcodec

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

const edition = `edition = "2023";`

// releases returns a table before and after its oneofs get the member redirect.
func releases(t *testing.T, options, action string) (older, newer *Table) {
	const fields = `string id = 1; %[1]s Part part = 4; repeated Part list = 5; map<string, Part> by_name = 6;
		Part group = 7 [features.message_encoding = DELIMITED]; message Part { %[1]s Part part = 4; }`
	options += ` key: "row.{id}" bind: BIND_FILL`
	return tableIn(t, edition, options, fmt.Sprintf(fields, action)),
		tableIn(t, edition, options, fmt.Sprintf(fields, "oneof action { int32 deny = 2; string redirect = 3; }"))
}

func fromJSON(t *testing.T, c *Table, text string) proto.Message {
	m := c.New()
	testkit.Must(t, protojson.Unmarshal([]byte(text), m))
	return m
}

func TestAKnownMemberOfAOneofWinsOverAnUnknownOne(t *testing.T) {
	for _, action := range []string{"oneof action { int32 deny = 2; }", "int32 deny = 2;"} {
		older, newer := releases(t, "", action)
		for _, place := range []string{
			`%s`, `{"part": %s}`, `{"part": {"part": %s}}`, `{"list": [{"deny": 1}, %s]}`, `{"byName": {"k": %s}}`,
			`{"group": %s}`, `{"redirect": "stays", "part": %s, "list": [{"redirect": "stays"}]}`,
		} {
			stored := testkit.Value(newer.Encode(fromJSON(t, newer, fmt.Sprintf(place, `{"redirect": "away"}`))))
			denied := fmt.Sprintf(place, `{"deny": 403}`)
			wanted := fromJSON(t, older, strings.NewReplacer(`"redirect": "stays",`, "", `"redirect": "stays"`, "").
				Replace(denied))

			m := testkit.Value(older.DecodeNew(stored, ""))
			edit := testkit.Value(older.Edit(stored, "", m))
			testkit.Must(t, Assign(m.ProtoReflect(), wanted.ProtoReflect()))
			replaced, _, err := older.Replace(&kv.Update{Value: stored}, testkit.Value(older.Encode(wanted)), WholeAnys)
			testkit.Must(t, err)

			for writer, value := range map[string][]byte{
				"Encode": testkit.Value(older.Encode(m)), "Edit": testkit.Value(edit.Encode(m)), "Replace": replaced,
			} {
				got, want := testkit.Value(newer.DecodeNew(value, "")), fromJSON(t, newer, denied)
				if !proto.Equal(got, want) {
					t.Errorf("%s, after %s: got %v, want %v", action, writer, got, want)
				}
			}
		}
	}
}

func TestTwoMembersOfAOneofInJSONAreRejected(t *testing.T) {
	for _, codec := range []string{"value: CODEC_JSON", "value: CODEC_PROTOJSON"} {
		older, newer := releases(t, codec, "oneof action { int32 deny = 2; }")
		value, _, err := older.Replace(&kv.Update{Value: []byte(`{"redirect":"away"}`)},
			[]byte(`{"deny":403}`), WholeAnys)
		testkit.Must(t, err)
		if m, err := newer.DecodeNew(value, ""); err == nil {
			t.Errorf("%s: %s is read as %v, want an error", codec, value, m)
		}
	}
}

func TestOnlyUnknownFieldsMove(t *testing.T) {
	older, _ := releases(t, "", "oneof action { int32 deny = 2; }")
	md := older.Message.Descriptor()

	plain := fromJSON(t, older, `{"deny": 1, "list": [{"deny": 2}, {}], "byName": {"k": {}}, "group": {"deny": 3}}`)
	want := testkit.Value(marshalStable(plain))
	if got := testkit.Value(older.Encode(plain)); !bytes.Equal(got, want) {
		t.Errorf("a row without unknown fields is %q, want %q", got, want)
	}
	if n := testing.AllocsPerRun(10, func() { moveUnknownFirst(want, md) }); n != 0 {
		t.Errorf("it takes %v allocations, want none", n)
	}

	a, b := bytesField(5, []byte{2 << 3, 1}), bytesField(5)
	x, y, malformed := bytesField(9, []byte("x")), bytesField(8), []byte{0xff}
	got := slices.Concat(a, x, b, y, malformed)
	moveUnknownFirst(got, md)
	if want := slices.Concat(x, y, a, b, malformed); !bytes.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAFlatRowHasItsUnknownFieldsFirst(t *testing.T) {
	c := tableOf(t, `key: "row.{id}"`, "string id = 1; oneof action { string origin = 2; }")
	known, unknown := bytesField(2, []byte("a")), bytesField(3, []byte("b"))
	got := testkit.Value(c.Encode(testkit.Value(c.DecodeNew(slices.Concat(known, unknown), ""))))
	if want := slices.Concat(unknown, known); !bytes.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
