package infer

import (
	"encoding/hex"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/tools/txtar"

	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/testkit"
)

var update = flag.Bool("update", false, "rewrite testdata/schemas.golden")

func writeFile(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// fixture is a bucket of testdata/buckets.txtar.
type fixture struct {
	Options
	compiled        bool
	today, tomorrow []Entry
	misfits         []string
}

func fixtures(t *testing.T) (all []fixture) {
	for _, file := range testkit.Value(txtar.ParseFile("testdata/buckets.txtar")).Files {
		f := parseFixture(file.Name, string(file.Data))
		if f.Bucket == "binary" {
			text := testkit.Value(txtar.ParseFile("testdata/types.txtar")).Files[0].Data
			f.Messages = testkit.Value(LoadMessages(t.Context(), writeFile(t, filepath.Join(t.TempDir(), "types.proto"), string(text)), nil))
		}
		all = append(all, f)
	}
	return all
}

func parseFixture(name, text string) (f fixture) {
	f.Bucket, f.compiled = strings.CutSuffix(name, "*")
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		e := Entry{Key: strings.TrimLeft(key, "+!"), Value: []byte(value)}
		if digits, ok := strings.CutPrefix(value, "hex:"); ok {
			e.Value = testkit.Value(hex.DecodeString(strings.ReplaceAll(digits, " ", "")))
		}
		if key[0] == '+' {
			f.tomorrow = append(f.tomorrow, e)
			continue
		}
		f.today = append(f.today, e)
		if key[0] == '!' {
			f.misfits = append(f.misfits, e.Key)
		}
	}
	slices.Sort(f.misfits)
	return f
}

// infer returns the schema, after checking that it has exactly the expected misfits and reads the later keys.
func (f fixture) infer(t *testing.T) *Result {
	t.Helper()
	s := NewSample(DefaultSample)
	for _, e := range f.today {
		s.Add(e)
	}
	r, err := Infer(t.Context(), s, f.Options)
	if err != nil {
		t.Fatalf("%s: %v", f.Bucket, err)
	}
	if !slices.EqualFunc(r.Misfits, f.misfits, func(m Misfit, key string) bool { return m.Key == key }) {
		t.Errorf("%s: misfits %v, want %v", f.Bucket, r.Misfits, f.misfits)
	}
	for _, c := range testkit.Value(compileTables(t.Context(), r.Proto)) {
		record := c.Schema.Record() + c.Schema.FieldRecord()
		if v := schema.ClassifyStored(record, record, func(string) bool { return true }); v.Class != schema.Safe {
			t.Errorf("%s: a store of this schema would not open again: %v", f.Bucket, v)
		}
	}
	for _, e := range f.tomorrow {
		later := Result{Proto: r.Proto}
		if err := later.check(t.Context(), []*row{newRow(e, false)}); err != nil || later.Misfits != nil {
			t.Errorf("%s: a later key does not fit: %v %v", f.Bucket, later.Misfits, err)
		}
	}
	return r
}

func TestSchemas(t *testing.T) {
	var got strings.Builder
	for _, f := range fixtures(t) {
		r := f.infer(t)
		fmt.Fprintf(&got, "-- %s --\n%s", f.Bucket, r.Report(0))
		if f.compiled {
			got.WriteString(r.Proto)
		}
	}
	const golden = "testdata/schemas.golden"
	if *update {
		writeFile(t, golden, got.String())
	}
	if diff := cmp.Diff(string(testkit.Value(os.ReadFile(golden))), got.String()); diff != "" {
		t.Errorf("run with -update if this is intended:\n%s", diff)
	}
}

func TestGivenPatterns(t *testing.T) {
	f := parseFixture("b", "a.x.1 1\na.x.2.3 2\nb.y 3\nb.z 4\n+a.other.k 5")
	f.Keys = []string{"a.{tenant}.{rest...}"}
	if r := f.infer(t); len(r.Tables) != 2 || r.Tables[0].Pattern != f.Keys[0] || r.Tables[1].Pattern != "b.{name}" {
		t.Errorf("tables %v", r.Tables)
	}
	f = parseFixture("b", "user.count 2\n!user.1 {}\n!user.2 {}")
	f.Keys = []string{"user.count"}
	f.infer(t)
	for _, keys := range [][]string{{""}, {"a.*"}, {"a.{b...}.c"}, {"a.x{b}"}, {"a.{b}", "{c}.d"}} {
		if (Options{Bucket: "b", Keys: keys}).Validate() == nil {
			t.Errorf("%q is accepted", keys)
		}
	}
}

// TestCheckFindsWrongSchemas damages an inferred schema in ways that a wrong guess could.
func TestCheckFindsWrongSchemas(t *testing.T) {
	f := parseFixture("b", `user.007 {"name":"x","n":9007199254740993,"v":"1.10","at":"2026-01-05T10:00:00+02:00","utc":"2026-01-05T10:00:00Z"}`)
	good := f.infer(t).Proto
	for _, edit := range [][]string{
		{"string id", "int64 id"}, {"int64 n", "double n"}, {"int64 n", "int32 n"}, {"string name", "string other"},
		{"string at", "google.protobuf.Timestamp at"}, {"{id}", "{name}"}, {"BIND_FILL", "BIND_MATCH"}, {"user.", "users."},
		{"string v", "double v"},
	} {
		r := Result{Proto: strings.Replace(good, edit[0], edit[1], 1)}
		if err := r.check(t.Context(), []*row{newRow(f.today[0], false)}); err != nil || len(r.Misfits) != 1 {
			t.Errorf("%q: misfits %v, error %v", edit, r.Misfits, err)
		}
	}
}

// TestRandomBuckets checks that any valid keys with any valid JSON get a schema that compiles and reads them.
func TestRandomBuckets(t *testing.T) {
	for seed := range testkit.Seeds(t, 600) {
		rng := rand.New(rand.NewPCG(seed, 0))
		pick := func(list string) string { words := strings.Fields(list); return words[rng.IntN(len(words))] }
		var value func(depth int) string
		value = func(depth int) string {
			var parts []string
			switch n := rng.IntN(2 + 3*depth); {
			case n < 2 && (depth > 0 || seed%3 > 0):
				names := strings.Fields(`id ID name value key_id a_b aB a_1 a1 labels labels_entry string é 1 _ path item key`)
				for _, i := range rng.Perm(len(names))[:rng.IntN(4)] {
					parts = append(parts, fmt.Sprintf("%q:%s", names[i], value(depth+1)))
				}
				return "{" + strings.Join(parts, ",") + "}"
			case n == 2:
				for range rng.IntN(3) {
					parts = append(parts, value(depth+1))
				}
				return "[" + strings.Join(parts, ",") + "]"
			}
			return pick(`null true 0 1 -0 1.50 1e3 "1" "a" "user" "007" "" "NaN" "2026-01-05T10:00:00.5Z" [] {}`)
		}
		var text strings.Builder
		for range 1 + rng.IntN(12) {
			key := pick("user user config a 1 _kv")
			for range rng.IntN(4) {
				key += "." + pick("a a user key 1 1 007 -0 com prod x/y = _ string")
			}
			fmt.Fprintln(&text, key, value(0))
		}
		if !t.Run(fmt.Sprint(seed), func(t *testing.T) { parseFixture("b", text.String()).infer(t) }) {
			t.Fatal(text.String())
		}
	}
}

func TestSampleKeepsRareEntries(t *testing.T) {
	f := parseFixture("b", `lock.main held
		user.007 {"n":1}
		user.60001 {"n":1.5}
		user.60002 {"n":1,"deep":{"x":1}}
		user.60003 {"n":1,"deep":{"y":1}}
		user.60004 {"n":1
		user.5.avatar hex:ff`)
	s := NewSample(100)
	for i := range 50_000 {
		s.Add(Entry{Key: fmt.Sprint("user.", i), Value: fmt.Appendf(nil, `{"n":%d}`, i)})
	}
	for _, e := range f.today {
		s.Add(e)
	}
	kept := s.entries()
	if len(kept) < 80 || len(kept) > 200 || s.read != 50_007 {
		t.Errorf("kept %d of %d", len(kept), s.read)
	}
	for _, e := range f.today {
		if !slices.ContainsFunc(kept, func(k Entry) bool { return k.Key == e.Key }) {
			t.Errorf("%s is not in the sample", e.Key)
		}
	}
}
