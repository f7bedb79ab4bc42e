package rowtext

import (
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"runtime"
	"strings"
	"testing"
)

// longForms have several places at which a piece can end, and some at which it only seems so.
var longForms = []string{
	"# rows\nx-base: &base\n  port: 80\n  tags: [a]\nT: # first\n\n  - id: a\n    <<: *base\n# b\n  - &b\n    id: b\n" +
		"    tags:\n    - x\n    - y\n  - {<<: *b, id: c}\n  -\n    id: d\n$comment: more\nK:\n- zone: a\n- zone: b\n",
	"T:\n- id: |+\n   a\n   - b\n\n- id: >\n    c\n- id: \"d\n- e\nT:\n    - f\"\n  more:\n    - id: g\n    - id: h\n" +
		"- {id: i,\nport: 1}\n- id: 'j\nK:\n- k'\n- id: l\n",
	"  - $table: T\n    id: &a a\n  - T:\n    - id: *a\n    - id: &a b\n  - {$table: K, zone: *a}\n",
	"$undo: label\nT:\n  - id: a\n  - id: b\n---\nU:\n  - id: a\n  - id: b\n  - id: c\n" +
		"T: {id: d}\nT: []\nT:\n- id: *a\n",
	"x-all: &all\n- id: a\n- id: b\nx-bad:\n- &bad {id: c, port: x}\n- 2\nT: *all\nT:\n- id: d\n- *bad\n- up: 2\n",
	"tags:\n- a\n- b\nmore:\n- id: c\n- id: d\nid: e\n",
	"more:\n- id: c\n- id: d\nid: e\n$table: T\n",
	"T:\n- id: a\n- id: b\n<<: {T: [{id: c}], K: [{zone: d}]}\n",
	"T: [\n{id: a},\n{id: b}\n]\n? K\n: - zone: a\n  - zone: b\n",
}

// describe returns the rows of a text with their lines, or else its mistakes.
func (ts testTables) describe(text, table string, pieceBytes int) string {
	var out strings.Builder
	p := NewPrinter(&out, JSONLines, nil)
	r := ts.reader(func(row Row) error {
		fmt.Fprint(&out, row.Line, row.InUndoFile)
		return p.Print(row)
	})
	r.Default, r.pieceBytes = table, pieceBytes
	r.Read("f.yaml", strings.NewReader(text))
	if r.Err() != nil {
		return r.Err().Error()
	}
	return fmt.Sprint(&out, r.Undoes, r.Empty)
}

func TestPiecesReadLikeTheWholeDocument(t *testing.T) {
	ts, random := newTables(t), rand.New(rand.NewPCG(3, 4))
	insertions := append(strings.Split(" \n\t-:,#[]{}\"'&*|>?a", ""), "- ", ": ", "\n  ", "\n- ", "\nT:\n", "\n---\n")
	// Only the pieces show such a flaw if one of syntax follows.
	foundAfterParsing := regexp.MustCompile("<< needs|a name must be text|nested deeper")
	for i := range 3000 {
		text := longForms[i%len(longForms)]
		for range min(i/len(longForms), 1+random.IntN(2)) {
			at := random.IntN(len(text))
			text = text[:at] + insertions[random.IntN(len(insertions))] + text[min(at+random.IntN(3), len(text)):]
		}
		for _, table := range []string{"", "T"} {
			size := 1 + random.IntN(2)*random.IntN(40)
			got, want := ts.describe(text, table, size), ts.describe(text, table, math.MaxInt)
			hasTwoFlaws := foundAfterParsing.MatchString(got) && strings.Contains(want, "invalid YAML")
			if got != want && !hasTwoFlaws {
				t.Errorf("%q with the table %q:\ngot  %s\nwant %s", text, table, got, want)
			}
		}
	}
}

func liveBytes() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestALongDocumentIsNotParsedAtOnce(t *testing.T) {
	ts := newTables(t)
	for name, form := range map[string]struct{ head, row string }{
		"under a table": {"x-base: &base {up: true}\nT:\n", "  - id: a\n    <<: *base\n    tags: [a, b, c]\n"},
		"a list":        {"", "- {$table: T, id: a, tags: [a, b, c]}\n"},
		"joined files":  {"", "T:\n  id: a\n  tags: [a, b, c]\n"},
	} {
		for _, rows := range []int{10_000, 30_000} {
			text := form.head + strings.Repeat(form.row, rows)
			before, held, read := liveBytes(), 0, 0
			r := ts.reader(func(Row) error {
				if read++; read == rows/2 {
					held = liveBytes() - before
				}
				return nil
			})
			r.Read("f", strings.NewReader(text))
			if want := 2*len(text) + 30*pieceBytes; held > want || read != rows {
				t.Errorf("%s: got %d rows with %d bytes in use (%v), want %d with at most %d",
					name, read, held, r.Err(), rows, want)
			}
		}
	}
}

func TestYAMLThatWouldNotFitInMemoryIsRefused(t *testing.T) {
	ts := newTables(t)
	var anchored strings.Builder
	for i := range 15_000 {
		fmt.Fprintf(&anchored, "- &r%d {id: a, up: true}\n", i)
	}
	const atOnce = "reading the YAML that begins here takes about"
	for name, c := range map[string]struct{ text, want string }{
		"rows that fit": {"T:\n" + strings.Repeat("- id: a\n", 20_000), "<nil>"},
		"too many rows": {"T:\n" + strings.Repeat("- id: a\n", 200_000), "f.yaml: reading the file takes about 5"},
		"long texts":    {"T:\n" + strings.Repeat("- id: '"+strings.Repeat("::1,", 200)+"'\n", 1000), "<nil>"},
		"a quoted text": {"T:\n- id: '" + strings.Repeat(`{"a": [1]},`, 60_000) + "'\n", "<nil>"},
		"escapes":       {"T:\n- id: \"" + strings.Repeat(`{\"a\": [1]},`, 60_000) + "\"\n", "<nil>"},
		"a block":       {"T:\n- id: |-\n" + strings.Repeat("    a: [::1]\n", 60_000), "<nil>"},
		"a plain text":  {"T:\n- id: " + strings.Repeat("a::1,", 100_000) + "\n", "<nil>"},
		"texts in brackets": {
			"T: [\n" + strings.Repeat("{id: '"+strings.Repeat("[1],", 200)+"'},\n", 1000) + "]", "<nil>",
		},
		"dense after texts": {
			"T:\n- id: |\n    it's\n  note: it's\n  tags: [" + strings.Repeat("'a',", 60_000) + "]",
			"f.yaml:1: " + atOnce,
		},
		"in brackets":   {"T: [\n" + strings.Repeat("{id: a},\n", 20_000) + "]", "f.yaml:1: " + atOnce},
		"one dense row": {"T:\n- id: a\n  tags: [" + strings.Repeat("a,", 60_000) + "]", "f.yaml:1: " + atOnce},
		"an early flaw": {"T:\n- id: @\n" + strings.Repeat("- id: a\n", 60_000), "f.yaml:2: invalid YAML"},
		"many anchors":  {"T:\n" + anchored.String(), "the process may use 24 MiB"},
	} {
		r := ts.reader(func(Row) error { return nil })
		r.memory, r.pieceBytes = 24<<20, 8<<10
		r.Read("f.yaml", strings.NewReader(c.text))
		if got := fmt.Sprint(r.Err()); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
