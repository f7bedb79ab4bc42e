//go:build unix

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/tools/txtar"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

var updateScripts = flag.Bool("update-scripts", false, "rewrite the expected output in testdata/scripts")

// scriptStart is what a script starts with.
type scriptStart struct {
	bucket   natskv.BucketConfig
	noBucket bool
	schema   map[string]string
	// stores has the kinds of store. The script runs once with each.
	stores []string
}

var scriptFolders = map[string]scriptStart{
	"apply":      {schema: map[string]string{"a.proto": applySchema}},
	"bucket":     {noBucket: true},
	"fence":      {},
	"infer":      {},
	"rows":       {bucket: natskv.BucketConfig{MessageTTL: natskv.Required}, schema: rowSchemaFiles},
	"stores":     {stores: []string{storePebble, storeLog}},
	"slipstream": {stores: []string{storePebble, storeLog}},
	"usage":      {},
}

// TestScripts runs testdata/scripts. docs/internals/testing.md describes the format.
func TestScripts(t *testing.T) {
	t.Parallel()
	paths, err := filepath.Glob("testdata/scripts/*/*.txtar")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	for _, path := range paths {
		folder := filepath.Base(filepath.Dir(path))
		t.Run(folder+"/"+strings.TrimSuffix(filepath.Base(path), ".txtar"), func(t *testing.T) {
			t.Parallel()
			start := scriptFolders[folder]
			if start.stores == nil {
				newScriptRun(t, start, storeLog).play(path)
			}
			for _, kind := range start.stores {
				t.Run(kind, func(t *testing.T) {
					if !*updateScripts { // both runs rewrite the same file
						t.Parallel()
					}
					newScriptRun(t, start, kind).play(path)
				})
			}
		})
	}
}

// scriptRun is one script's server, folder and environment.
type scriptRun struct {
	*world
	t      *testing.T
	dir    string
	env    map[string]string
	kind   string // of the stores that follow makes
	silent string // the address of a listener that never responds
	digest string // of the rows that the last node had
	// files has the files that each node left.
	files map[string]map[string]string
	// keyboard is the terminal of the next run of fold.
	keyboard *scriptKeyboard
}

func newScriptRun(t *testing.T, start scriptStart, kind string) *scriptRun {
	s := &scriptRun{
		world:  newWorld(t, start.bucket, natstest.Options{}),
		t:      t,
		dir:    t.TempDir(),
		kind:   kind,
		silent: strings.TrimPrefix(silentServer(t), "nats://"),
		files:  map[string]map[string]string{},
	}
	s.env = map[string]string{"NATS_URL": s.srv.URL(), "TMPDIR": s.dir}
	for name, text := range start.schema {
		s.env["FOLD_SCHEMA"] = s.dir
		s.write("proto/"+name, text)
	}
	if start.noBucket {
		testkit.Must(t, s.js.DeleteKeyValue(testkit.Context(t), "test"))
	}
	return s
}

var (
	// scriptStep matches a command and the indented lines below it.
	scriptStep = regexp.MustCompile(`(?m)^\$ (.*)\n((?:\n*  .*\n)*)`)
	scriptWord = regexp.MustCompile(`'[^']*'|"(?:[^"\\]|\\.)*"|\S+`)
	strayLine  = regexp.MustCompile(`(?m)^[^#\n].*`)
	repetition = regexp.MustCompile(`\$REPEAT\((.),(\d+)\)`)
)

func (s *scriptRun) play(path string) {
	archive, err := txtar.ParseFile(path)
	testkit.Must(s.t, err)
	for _, f := range archive.Files {
		s.write(f.Name, string(f.Data))
	}
	script := string(archive.Comment)
	if line := strayLine.FindString(scriptStep.ReplaceAllString(script, "")); line != "" {
		s.t.Fatalf("%s: %q is no command, output or comment", path, line)
	}
	updated, end := "", 0
	for _, at := range scriptStep.FindAllStringSubmatchIndex(script, -1) {
		command, want := script[at[2]:at[3]], script[at[4]:at[5]]
		got := prefixLines("  ", s.withPlaceholders(s.do(s.words(command))))
		if outputMatches(got, want) {
			continue
		}
		if !*updateScripts {
			s.t.Fatalf("%s:%d: %s\ngot:\n%swant:\n%s", path, 1+strings.Count(script[:at[0]], "\n"), command, got, want)
		}
		updated, end = updated+script[end:at[4]]+got, at[5]
	}
	if *updateScripts {
		archive.Comment = []byte(updated + script[end:])
		testkit.Must(s.t, os.WriteFile(path, txtar.Format(archive), 0o600))
	}
}

// withPlaceholders replaces the values in an output that are known, but differ between runs.
func (s *scriptRun) withPlaceholders(output string) string {
	pairs := []string{s.dir, "$DIR", s.srv.URL(), "$NATS_URL", s.silent, "$SILENT"}
	if s.digest != "" {
		pairs = append(pairs, s.digest, "$DIGEST")
	}
	return strings.NewReplacer(pairs...).Replace(output)
}

// outputMatches reports whether got is want, in which [...] stands for any part of a line.
func outputMatches(got, want string) bool {
	pattern := strings.ReplaceAll(regexp.QuoteMeta(want), regexp.QuoteMeta("[...]"), ".*")
	return regexp.MustCompile("^" + pattern + "$").MatchString(got)
}

// prefixLines puts prefix before each line, and removes the spaces at its end.
func prefixLines(prefix, text string) (prefixed string) {
	for line := range strings.Lines(strings.TrimRight(text, "\n")) {
		prefixed += strings.TrimRight(prefix+line, " \n") + "\n"
	}
	return prefixed
}

func (s *scriptRun) words(command string) (words []string) {
	variables := strings.NewReplacer("$DIR", s.dir, "$NATS_URL", s.srv.URL(), "$SILENT", s.silent, "$KIND", s.kind)
	for _, word := range scriptWord.FindAllString(command, -1) {
		switch word[0] {
		case '\'':
			word = strings.Trim(word, "'")
		case '"':
			var err error
			word, err = strconv.Unquote(word)
			testkit.Must(s.t, err)
		}
		word = repetition.ReplaceAllStringFunc(word, func(call string) string {
			args := repetition.FindStringSubmatch(call)
			return strings.Repeat(args[1], s.number(args[2]))
		})
		words = append(words, variables.Replace(word))
	}
	return words
}

func (s *scriptRun) number(word string) int {
	n, err := strconv.Atoi(word)
	testkit.Must(s.t, err)
	return n
}

// cutEnd removes an operator and the words after it from a command, and returns those words.
func cutEnd(args []string, operator ...string) (before, after []string) {
	for i := range len(args) - len(operator) {
		if slices.Equal(args[i:i+len(operator)], operator) {
			return args[:i], args[i+len(operator):]
		}
	}
	return args, nil
}

func (s *scriptRun) runFold(args []string) string {
	args, saveAs := cutEnd(args, "|", "tee")
	args, fields := cutEnd(args, "|", "pick")
	args, pattern := cutEnd(args, "|", "grep")
	args, input := cutEnd(args, "<")
	p, keyboard := &program{}, s.keyboard
	if input != nil {
		p.stdin = strings.NewReader(s.read(input[0]))
	}
	if keyboard != nil {
		p.keyboard, s.keyboard = keyboard, nil
	}
	before := s.lastRevision()
	r := runProgram(s.t, p, s.env, args)
	if saveAs != nil {
		s.write(saveAs[0], r.out)
	}
	if fields != nil {
		r.out = s.pick([]byte(r.out), fields)
	}
	if pattern != nil {
		r.out = matchingLines(r.out, regexp.MustCompile(pattern[0]))
	}
	written := s.lastRevision() - before
	if keyboard != nil {
		r.err = strings.Replace(r.err, "[y/N] ", "[y/N] "+strings.TrimSpace(keyboard.answer)+"\n"+keyboard.output, 1)
		written -= keyboard.written
	}
	output := prefixLines("", r.out) + prefixLines("2> ", r.err)
	if written > 0 {
		output += "[wrote]\n"
	}
	if r.code != cli.ExitOK {
		output += fmt.Sprintf("[exit %d]\n", r.code)
	}
	return output
}

func matchingLines(text string, pattern *regexp.Regexp) (matching string) {
	for line := range strings.Lines(text) {
		if pattern.MatchString(line) {
			matching += line
		}
	}
	return matching
}

// lastRevision returns the last revision of the bucket test, or 0 if there is no such bucket.
func (s *scriptRun) lastRevision() int {
	stream, err := s.js.Stream(testkit.Context(s.t), "KV_test")
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		return 0
	}
	testkit.Must(s.t, err)
	return int(stream.CachedInfo().State.LastSeq)
}

// scriptKeyboard runs some commands when fold asks a question, and then answers.
type scriptKeyboard struct {
	s         *scriptRun
	answer    string
	meanwhile [][]string
	// output and written are what those commands printed, and by how much they changed the last revision.
	output  string
	written int
}

func (k *scriptKeyboard) Read(b []byte) (int, error) {
	before := k.s.lastRevision()
	for _, command := range k.meanwhile {
		k.output += prefixLines("meanwhile: ", k.s.do(command))
	}
	k.meanwhile = nil
	k.written += k.s.lastRevision() - before
	return copy(b, k.answer+"\n"), nil
}

// pick prints some fields of a JSON document. A field is a path such as changes.0.key.
func (s *scriptRun) pick(document []byte, fields []string) (picked string) {
	if !json.Valid(document) {
		s.t.Fatalf("this is not one JSON document:\n%s", document)
	}
	for _, field := range fields {
		value := json.RawMessage(document)
		for name := range strings.SplitSeq(field, ".") {
			value = jsonMember(value, name)
		}
		var text bytes.Buffer
		if value == nil {
			text.WriteString("absent")
		} else {
			testkit.Must(s.t, json.Compact(&text, value))
		}
		picked += field + ": " + text.String() + "\n"
	}
	return picked
}

// jsonMember returns a member of an object or an element of a list, or nil if there is none.
func jsonMember(value json.RawMessage, name string) json.RawMessage {
	var object map[string]json.RawMessage
	if json.Unmarshal(value, &object) == nil {
		return object[name]
	}
	var list []json.RawMessage
	i, err := strconv.Atoi(name)
	if err != nil || json.Unmarshal(value, &list) != nil || i >= len(list) {
		return nil
	}
	return list[i]
}
