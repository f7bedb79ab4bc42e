package rowtext

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
)

// everyBytesField has %[1]s wherever a row can hold bytes, and %[2]s in strings.
const everyBytesField = `{id: "%[2]s", key: %[1]s, data: %[1]s, blobs: [%[1]s, %[1]s], blob_of: {"%[2]s": %[1]s}, wrapped: %[1]s,
  wrapped_of: {a: %[1]s}, list: [{data: %[1]s, key: %[1]s}], named: {a: {data: %[1]s, any: {"@type": x/S, id: "%[2]s", data: %[1]s}}},
  any: {"@type": x/google.protobuf.BytesValue, value: %[1]s}}`

// randomBytes returns bytes, whose base64 often looks like hex.
func randomBytes(random *rand.Rand) []byte {
	letters := []string{"0123456789abcdef", "0123456789ABCDEF", "0123456789abcdefABCDEF", "AAAB", "0aA+/zZx"}[random.IntN(5)]
	text := []byte([]string{"", "", "0x"}[random.IntN(3)])
	for length := 4 * (1 + random.IntN(16)); len(text) < length; {
		text = append(text, letters[random.IntN(len(letters))])
	}
	b := testkit.Value(base64.StdEncoding.DecodeString(string(text)))
	return b[:len(b)-random.IntN(4)/3]
}

func TestPrintedBytesReadBack(t *testing.T) {
	s, random := newSecretTable(t), rand.New(rand.NewPCG(3, 4))
	for range 100 {
		value := randomBytes(random)
		plain := base64.StdEncoding.EncodeToString(value)
		want := s.row(fmt.Sprintf(everyBytesField, fmt.Sprintf("hex:%x", value), plain))
		if m := want.Message.ProtoReflect(); !bytes.Equal(m.Get(m.Descriptor().Fields().ByName("data")).Bytes(), value) {
			t.Fatalf("hex:%x is read as %v", value, want.Message)
		}
		hidden, raw := want, Row{Table: s.Schema, Raw: value}
		hidden.Hide = true
		for _, f := range []Format{JSONLines, JSON, YAML, YAMLRow} {
			for _, row := range []Row{want, hidden, raw} {
				var out strings.Builder
				p := NewPrinter(&out, f, s.types)
				testkit.Must(t, p.Print(row))
				testkit.Must(t, p.Close())
				got := s.row(out.String())
				m, err := got.Complete(want.Message)
				if err != nil || !proto.Equal(m, row.Message) || !bytes.Equal(got.Raw, row.Raw) {
					t.Fatalf("%x is printed as %s, which gives %v, %x, %v", value, &out, m, got.Raw, err)
				}
			}
		}
		logged := s.row(fmt.Sprintf("{id: %q, blobs: [hex:%x]}", plain, value)).Message
		if text := testkit.Value(ShownJSON(logged)); !proto.Equal(s.row(string(text)).Message, logged) {
			t.Fatalf("%x is logged as %s", value, text)
		}
	}
}

func TestHexWithoutPrefixIsAMistakeInEveryField(t *testing.T) {
	const digits = "77777777777777777777777777777777"
	_, err := newSecretTable(t).read(fmt.Sprintf(everyBytesField, digits, digits))
	text := strings.ReplaceAll(fmt.Sprint(err), "blob_of."+digits, "") // that is the key of a map
	if strings.Count(text, "put hex: before") != strings.Count(everyBytesField, "%[1]s") || strings.Contains(text, "7777") {
		t.Error(err)
	}
}
