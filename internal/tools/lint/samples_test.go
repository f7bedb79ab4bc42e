package lint

import (
	"go/doc"
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// isSample reports whether a block has some lines of Go, and not a whole file.
func (b block) isSample() bool { return b.lang == "go" && !strings.HasPrefix(b.text, "package ") }

// source is a file from which the documents may take samples.
type source struct {
	code string
	// outputs has what each of its Examples prints.
	outputs []string
}

// sampleSources returns the files example*_test.go, and the programs under examples, which have tests of their own.
func sampleSources(t *testing.T) (all []source) {
	for _, file := range repoFiles(t) {
		if hasExamples, _ := path.Match("example*_test.go", path.Base(file)); hasExamples {
			all = append(all, examplesIn(t, file))
		} else if strings.HasPrefix(file, "examples/") && path.Ext(file) == ".go" {
			all = append(all, source{code: bare(read(t, file))})
		}
	}
	return all
}

func examplesIn(t *testing.T, file string) source {
	text := read(t, file)
	syntax, err := parser.ParseFile(token.NewFileSet(), file, text, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	s := source{code: bare(text)}
	for _, e := range doc.Examples(syntax) {
		if e.Output == "" {
			t.Errorf("%s: Example%s has no output, so go test does not check it", file, e.Name)
		}
		s.outputs = append(s.outputs, bare(e.Output))
	}
	return s
}

// bare returns the lines of text that are not empty, with single spaces, and with a line break before and after each.
func bare(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) > 0 {
			b.WriteString("\n" + strings.Join(words, " ") + "\n")
		}
	}
	return b.String()
}

// quotes reports whether the lines of sample follow each other in code, which is bare. A line "// ..." stands for any lines.
func quotes(sample, code string) bool {
	for part := range strings.SplitSeq(bare(sample), "\n// ...\n") {
		_, rest, found := strings.Cut(code, part)
		if !found {
			return false
		}
		code = rest
	}
	return true
}

// TestSamplesAreRun checks that each sample is part of code that the tests run. A block of the language "output" must be
// printed by an Example in the file that has the sample before it.
func TestSamplesAreRun(t *testing.T) {
	sources := sampleSources(t)
	var outputs []string // of the sources that have the latest sample
	for _, b := range blocks(t, "go", "output") {
		if b.lang == "output" {
			if !slices.ContainsFunc(outputs, func(output string) bool { return quotes(b.text, output) }) {
				t.Errorf("%s: no Example in the file of the sample above prints these lines", b.at())
			}
			continue
		}
		found := false
		outputs = nil
		for _, s := range sources {
			if quotes(b.text, s.code) {
				found, outputs = true, append(outputs, s.outputs...)
			}
		}
		if b.isSample() && !found {
			t.Errorf("%s: these lines are in no file example*_test.go, and in no program under examples", b.at())
		}
	}
}

func TestQuotes(t *testing.T) {
	code := bare("func f() {\n\ta := 1\n\n\tb := 2   // two\n\tc := 3\n}\n")
	for sample, want := range map[string]bool{
		"a := 1\nb := 2 // two\n":  true,
		"a := 1\n// ...\nc := 3\n": true,
		"a := 1\nc := 3\n":         false,
		"c := 3\n// ...\na := 1\n": false,
		"b := 2\n":                 false,
	} {
		if got := quotes(sample, code); got != want {
			t.Errorf("%q: %t", sample, got)
		}
	}
}

// TestFragmentsAreCompiled checks that each block of the language "protobuf" is part of a proto file of the repository.
func TestFragmentsAreCompiled(t *testing.T) {
	var schemas []string
	for _, file := range repoFiles(t) {
		if path.Ext(file) == ".proto" {
			schemas = append(schemas, bare(read(t, file)))
		}
	}
	for _, b := range blocks(t, "proto", "protobuf") {
		if b.lang == "protobuf" && !slices.ContainsFunc(schemas, func(schema string) bool { return quotes(b.text, schema) }) {
			t.Errorf("%s: these lines are in no proto file", b.at())
		}
	}
}

func TestGuidesNeedNoRuntime(t *testing.T) {
	lower := regexp.MustCompile(`\bruntime\.[A-Z]\w*|\bkv\.Err\w*|fold/runtime(/kv)?"`)
	for _, file := range documents(t) {
		if !under(file, "README.md", tutorial, "docs/guides", "docs/streams/README.md", "docs/streams/projections.md") {
			continue
		}
		if names := lower.FindAllString(read(t, file), -1); names != nil {
			t.Errorf("%s has %v; give the root package a name for that, or move the text to the reference", file, names)
		}
	}
}
