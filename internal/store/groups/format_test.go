package groups

import (
	"reflect"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestFormatOfTheList(t *testing.T) {
	const want = "\x01\x01" + "\x03ia\x00" + "\x03da\x00" + // tokens, fields, prefix, rows
		"\x02\x03" + "\x03ic\x00" + "\x03dc\x00"

	testkit.Released(t, "the key of the list of groups", Key, "M.index.(groups).0000000000000000")
	testkit.Released(t, "the list of groups", two.Record(), want)
	if got := Parse([]byte(want)); !reflect.DeepEqual(got, two) {
		t.Errorf("read %q, want %q", got, two)
	}
}

func TestFormatOfAMember(t *testing.T) {
	const want = "\xc9\xa5\x4b\x7b" + "\x40\x27" + // the high 32 and the low 16 bits of the XXH64 of the row's key
		"path\x00"

	ix := Index{Prefix: []byte("ia\x00"), Rows: []byte("da\x00"), Tokens: 1, Fields: 2}
	got, _ := ix.AppendMember(nil, []byte("ia\x00host\x00path\x00b"), len("ia\x00host\x00"))
	testkit.Released(t, "a group's member", got, want)

	m, rest := Next([]byte(want), 1)
	if m.Row != RefOf([]byte("da\x00b")) || string(m.Tokens) != "path\x00" || len(rest) > 0 {
		t.Errorf("read %+v and the rest %q, want row a.b with the token path", m, rest)
	}
}
