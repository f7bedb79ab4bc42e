package groups

import (
	"reflect"
	"testing"

	"github.com/typedfold/fold/runtime/store"
)

var two = List{
	{Prefix: []byte("ia\x00"), Rows: []byte("da\x00"), Tokens: 1, Fields: 1},
	{Prefix: []byte("ic\x00"), Rows: []byte("dc\x00"), Tokens: 2, Fields: 3},
}

func TestKeyIsAnIndexMark(t *testing.T) {
	if want := store.MetaKey(store.IndexMark("(groups)", "0000000000000000")); Key != string(want) {
		t.Errorf("%q, want %q", Key, want)
	}
}

func TestParseRefusesAnUnsortedOrTruncatedRecord(t *testing.T) {
	if got := Parse(List{two[1], two[0]}.Record()); got != nil {
		t.Errorf("an unsorted record gives %q", got)
	}
	record := two.Record()
	if got := Parse(record); !reflect.DeepEqual(got, two) {
		t.Errorf("%q, want %q", got, two)
	}
	for n := len(two[:1].Record()) + 1; n < len(record); n++ {
		if got := Parse(record[:n]); got != nil {
			t.Errorf("%d bytes give %q", n, got)
		}
	}
}

func TestFind(t *testing.T) {
	for key, want := range map[string]string{
		"ia\x00x\x00row":           "ia\x00x\x00",
		"ia\x00\x00row":            "ia\x00\x00",
		"ic\x00x\x00y\x00z\x00row": "ic\x00x\x00y\x00",
		"ic\x00x\x00y":             "",
		"ia\x00":                   "",
		"ib\x00x\x00y\x00":         "",
		"da\x00x\x00":              "",
		"i":                        "",
		"":                         "",
	} {
		if ix, group := two.Find([]byte(key)); string(group) != want || (ix == nil) != (want == "") {
			t.Errorf("%q: group %q of %v, want %q", key, group, ix, want)
		}
	}
}
