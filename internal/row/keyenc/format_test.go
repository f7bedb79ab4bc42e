package keyenc

import (
	"fmt"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// TestFormatIsRead parses tokens of TestWrittenForms.
func TestFormatIsRead(t *testing.T) {
	for _, c := range []struct{ name, got, want string }{
		{"ESC", fmt.Sprintln(ParseESC("my__z-one/2Eb=3Az7B")), "my_zone.b:{"},
		{"INT", fmt.Sprintln(ParseInt[int]("ny57")), "-42"},
		{"INT unsigned", fmt.Sprintln(ParseInt[uint]("b42")), "42"},
		{"DECIMAL", fmt.Sprintln(ParseDecimal[int8]("-128")), "-128"},
		{"HEX", fmt.Sprintln(ParseHex("4A4B")), "JK"},
		{"HEX int32", fmt.Sprintln(ParseHexInt[int32]("80000000")), "0"},
		{"BOOL", fmt.Sprintln(ParseBool("1")), "true"},
		{"TIME", fmt.Sprintln(ParseTime("nz7500000000")), "-2 500000000"},
		{"tail", fmt.Sprintln(ParseTail("-.a/2Eb.c")), "/a.b/c"},
	} {
		testkit.Released(t, "a key's token ("+c.name+"), as it is read", c.got, c.want+" <nil>\n")
	}
}

func TestFormatOfEnumName(t *testing.T) {
	on := names.Values().ByName("ON").Number()
	testkit.Released(t, "an enum's name in a key", testkit.Value(AppendEnumName(nil, names, on)), "ON")

	if got, err := ParseEnumName(names, "ON"); got != on || err != nil {
		t.Errorf("read %d, %v; want %d", got, err, on)
	}
}
