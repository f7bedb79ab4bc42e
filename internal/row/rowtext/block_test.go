package rowtext

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
)

func TestTextsAsBlocks(t *testing.T) {
	for text, want := range map[string]string{
		"a\n  b\n":      "|\n  a\n    b\n",
		"a\n\n\tb":      "|-\n  a\n\n  \tb\n",
		"a\nb ":         `"a\nb "` + "\n",
		"a\t\nb\n":      `"a\u0009\nb\n"` + "\n",
		"a\n\n":         `"a\n\n"` + "\n",
		"\n a\nb\n":     "|2\n\n   a\n  b\n",
		"\ta\nb":        "|2-\n  \ta\n  b\n",
		"a\u00a0!\nb\n": "|\n  a\u00a0!\n  b\n",
		"a\n":           `"a\n"` + "\n",
		"\n\n":          `"\n\n"` + "\n",
		"a\r\nb":        `"a\u000d\nb"` + "\n",
		"a\n\x1b[2J":    `"a\n\u001b[2J"` + "\n",
		"a\n\u202eb":    `"a\n\u202eb"` + "\n",
		"a\n\u200fb":    `"a\n\u200fb"` + "\n",
	} {
		if got := string(appendYAML(nil, &node{kind: quoted, text: text}, 2, true)); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestARowWithTooManyLinesHasNoBlock(t *testing.T) {
	row := &node{kind: mapping, kids: []node{textNode("id", strings.Repeat("a\n", maxValues))}}
	if got := (&Printer{Blocks: true}).appendRow(nil, row, 0); !strings.HasPrefix(string(got), `id: "a\n`) {
		t.Errorf("the row begins with %q, want a quoted text", got[:10])
	}
}

// printWithBlocks reads a text, and prints its rows.
func (ts testTables) printWithBlocks(t *testing.T, text string, f Format) string {
	var out strings.Builder
	p := NewPrinter(&out, f, nil)
	p.Blocks = true
	r := ts.reader(p.Print)
	r.Read("f", strings.NewReader(text))
	testkit.Must(t, r.Err())
	return out.String()
}

func TestBlocksReadBackAsTheSameBytes(t *testing.T) {
	// The text is in each place where YAML indents differently, and at the end of a document.
	const rows = `{"$table":"T","id":%[1]s,"tags":[%[1]s,%[1]s],"labels":{%[1]s:%[1]s,"%[2]s":%[1]s},` +
		`"more":[{"id":%[1]s}],"free":[[%[1]s],{"a":%[1]s}]}
		{"$table":"T","id":"b","note":%[1]s}
		{"$table":"K","zone":%[1]s}`
	plain := []string{
		"\n", "\n", "\n", "\n", " ", " ", "  ", "\t", "\t", "a", "b: c",
		"- ", "# ", "---", "...", "%YAML 1.2", "|", `"`,
		`\`, "é", "\u00a0", "😀",
	}
	escaped := []string{"\r", "\r\n", "\x00", "\x1b", "\x7f", "\u0085", "\u2028", "\u202e", "\ufeff", "\uffff"}
	ts, longName := newTables(t), strings.Repeat("k", maxSimpleName+1)
	trimmed := regexp.MustCompile(`[ \t](\n|$)|\n\n$`)

	for seed := range testkit.Seeds(t, 1500) {
		random := rand.New(rand.NewPCG(seed, 0))
		var pieces []string
		for range 1 + random.IntN(8) {
			pieces = append(pieces, plain[random.IntN(len(plain))])
		}
		hasEscape := random.IntN(5) == 0
		if hasEscape {
			pieces[random.IntN(len(pieces))] = escaped[random.IntN(len(escaped))]
		}
		text := strings.Join(pieces, "")
		input := fmt.Sprintf(rows, testkit.Value(json.Marshal(text)), longName)
		want := testkit.Value(ts.convert(input, JSONLines))

		lines := 0
		for range strings.Lines(text) {
			lines++
		}
		wantsBlock := !hasEscape && lines > 1 && !trimmed.MatchString(text)
		for _, f := range []Format{YAML, YAMLRow} {
			printed := ts.printWithBlocks(t, input, f)
			if got, err := ts.convert(printed, JSONLines); got != want || err != nil {
				t.Fatalf("%q is printed as\n%s\nwhich reads as %s (%v), want %s", text, printed, got, err, want)
			}
			if cli.EscapeLines(printed) != printed {
				t.Fatalf("%q is printed as %q, want its control characters escaped", text, printed)
			}
			if isBlock := strings.Contains(printed, "note: |"); isBlock != wantsBlock {
				t.Fatalf("%q is printed as a block: %t, want %t", text, isBlock, wantsBlock)
			}
			if quoted := testkit.Value(ts.convert(input, f)); !wantsBlock && printed != quoted {
				t.Fatalf("%q is printed as\n%s\nwant\n%s", text, printed, quoted)
			}
		}
	}
}
