package rowcodec

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/testkit"
)

func TestAKeyFieldThatGetsPresenceIsReadAsZero(t *testing.T) {
	const proto3 = `syntax = "proto3";`
	const key = `key: "row.{s}.{b}.{on}.{state}.{i}.{u}.{big}.{in.n}" `
	const fields = `? string s = 1; ? bytes b = 2; ? bool on = 3; ? State state = 4; ? sint32 i = 5; ? fixed32 u = 6;
		? int64 big = 7; In in = 8; ? string other = 9; enum State { ACTIVE = 0; } message In { ? uint64 n = 1; }`
	const zeros = `{"s": "", "b": "", "on": false, "state": 0, "i": 0, "u": 0, "big": 0, "in": {"n": 0},
		"other": "o"}`
	plain := strings.ReplaceAll(fields, "?", "")

	for _, codec := range []string{"", "value: CODEC_JSON", "value: CODEC_PROTOJSON"} {
		before := tableIn(t, proto3, key+codec, plain)
		stored := testkit.Value(before.Encode(fromJSON(t, before, zeros)))
		for name, c := range map[string]*Table{
			"edition":  tableIn(t, edition, key+codec, plain),
			"default":  tableIn(t, edition, key+codec, strings.Replace(plain, "i = 5", "i = 5 [default = 7]", 1)),
			"optional": tableIn(t, proto3, key+codec, strings.ReplaceAll(fields, "?", "optional")),
		} {
			m, reused := testkit.Value(c.DecodeNew(stored, "")), c.New()
			testkit.Must(t, c.Decode(stored, "", reused))
			if want := fromJSON(t, c, zeros); !proto.Equal(m, want) || !proto.Equal(reused, want) {
				t.Errorf("%s %s: got %v and %v, want %v", name, codec, m, reused, want)
			}

			edit := testkit.Value(c.Edit(stored, "", m))
			m.ProtoReflect().Set(field(m.ProtoReflect(), "other"), protoreflect.ValueOfString("x"))
			value, err := edit.Encode(m)
			if err != nil || !proto.Equal(testkit.Value(c.DecodeNew(value, "")), m) {
				t.Errorf("%s %s: an edit gives %q, %v; want %v", name, codec, value, err, m)
			}
		}
	}
}

func TestAMessageAroundAKeyFieldStaysUnset(t *testing.T) {
	c := tableIn(t, edition, `key: "row.{in.n}.{at}"`,
		"In in = 1; google.protobuf.Timestamp at = 2; message In { uint64 n = 1; }")
	if m := testkit.Value(c.DecodeNew(nil, "")); proto.Size(m) != 0 {
		t.Errorf("got %v, want an empty message", m)
	}
}
