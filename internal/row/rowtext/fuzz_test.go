package rowtext

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
)

func corpus() []string {
	texts := slices.Clone(sameRows)
	for _, c := range valueCases {
		texts = append(texts, "$table: K\nzone: z\n"+c[0])
	}
	return texts
}

// check verifies that the rows of a text survive every format. It reports whether the text has no mistakes.
func (ts testTables) check(t *testing.T, text string) bool {
	want, err := ts.convert(text, JSONLines)
	if err != nil {
		return false
	}
	for _, f := range []Format{JSONLines, JSON, YAML, YAMLRow} {
		printed, _ := ts.convert(text, f)
		got, err := ts.convert(printed, JSONLines)
		if got != want || err != nil || cli.EscapeLines(printed) != printed || f == JSON && !json.Valid([]byte(printed)) {
			t.Fatalf("%q is printed as %q, which gives %q, %v", text, printed, got, err)
		}
	}
	return true
}

func FuzzRead(f *testing.F) {
	ts := newTables(f)
	for _, text := range corpus() {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) { ts.check(t, text) })
}

func TestSeededMutations(t *testing.T) {
	ts, texts, random := newTables(t), corpus(), rand.New(rand.NewPCG(1, 2))
	pieces := append(strings.Split(" \n\t\r-:,#[]{}\"'\\&*!|>?%~.01aé\u0085\u2028\ufeff😀", ""),
		"- ", ": ", " #", "\n  ", "\n- ", "\n---\n", "a: ", "<<", "null", strings.Repeat("k", 1030))
	piece := func() string { return pieces[random.IntN(len(pieces))] }
	const runs = 5000
	valid := 0
	for i := range runs {
		text := texts[random.IntN(len(texts))]
		for range 1 + random.IntN(3) {
			at := random.IntN(len(text))
			text = text[:at] + piece() + text[min(at+random.IntN(3), len(text)):]
		}
		if ts.check(t, text) {
			valid++
		}
		if i%10 == 0 {
			word, _ := json.Marshal(piece() + piece() + piece())
			if row := fmt.Sprintf(`{"T":{"id":%s,"labels":{%[1]s:%[1]s}}}`, word); !ts.check(t, row) {
				t.Fatalf("%s is refused", row)
			}
		}
	}
	if valid < runs/20 {
		t.Errorf("only %d texts were valid", valid)
	}
}

func BenchmarkRead(b *testing.B) {
	ts := newTables(b)
	for _, c := range []struct{ name, head, row, tail string }{
		{"lines", "", `{"$table":"T","id":"a.example","node_id":"10.0.0.1:80","up":true,"port":80}` + "\n", ""},
		{"json", `{"T":[`, `{"id":"a.example","node_id":"10.0.0.1:80","up":true,"port":80},`, "]}"},
		{"yaml", "T:\n", "- id: a.example\n  node_id: 10.0.0.1:80\n  up: true\n  port: 80\n", ""},
		{"aliases", "T:\n- &a {id: a, port: 80}\n", "- id: a.example\n  node_id: 10.0.0.1:80\n  up: true\n  <<: *a\n", ""},
	} {
		for _, rows := range []int{10_000, 100_000} {
			b.Run(fmt.Sprint(c.name, "/", rows), func(b *testing.B) {
				text := c.head + strings.Repeat(c.row, rows) + c.tail
				b.ReportAllocs()
				for b.Loop() {
					r := ts.reader(func(Row) error { return nil })
					r.Read("f", strings.NewReader(text))
					if err := r.Err(); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
