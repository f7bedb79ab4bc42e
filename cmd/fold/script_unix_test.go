//go:build unix

package main

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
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
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

var updateScripts = flag.Bool("update-scripts", false, "rewrite the expected output in testdata/scripts")

// scriptFolders has the bucket and the schema that the scripts of each folder start with.
var scriptFolders = map[string]struct {
	bucket natskv.BucketConfig
	schema map[string]string
}{
	"apply": {schema: map[string]string{"a.proto": applySchema}},
	"rows":  {natskv.BucketConfig{MessageTTL: natskv.Required}, rowSchemaFiles},
	"usage": {},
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
			s := &scriptRun{world: newWorld(t, start.bucket, natstest.Options{}), t: t, dir: t.TempDir()}
			s.env = map[string]string{"NATS_URL": s.srv.URL(), "FOLD_SCHEMA": s.dir, "TMPDIR": s.dir}
			for name, text := range start.schema {
				s.write("proto/"+name, text)
			}
			s.play(path)
		})
	}
}

// scriptRun is one script's server, folder and environment.
type scriptRun struct {
	*world
	t   *testing.T
	dir string
	env map[string]string
}

var (
	// scriptStep matches a command and the indented lines below it.
	scriptStep = regexp.MustCompile(`(?m)^\$ (.*)\n((?:\n*  .*\n)*)`)
	scriptWord = regexp.MustCompile(`'[^']*'|"(?:[^"\\]|\\.)*"|\S+`)
	strayLine  = regexp.MustCompile(`(?m)^[^#\n].*`)
)

func (s *scriptRun) play(path string) {
	archive, err := txtar.ParseFile(path)
	must(s.t, err)
	for _, f := range archive.Files {
		s.write(f.Name, string(f.Data))
	}
	script := string(archive.Comment)
	if line := strayLine.FindString(scriptStep.ReplaceAllString(script, "")); line != "" {
		s.t.Fatalf("%s: %q is no command, output or comment", path, line)
	}
	placeholders := strings.NewReplacer(s.dir, "$DIR", s.srv.URL(), "$NATS_URL")
	updated, end := "", 0
	for _, at := range scriptStep.FindAllStringSubmatchIndex(script, -1) {
		command, want := script[at[2]:at[3]], script[at[4]:at[5]]
		got := prefixLines("  ", placeholders.Replace(s.do(s.words(command))))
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
		must(s.t, os.WriteFile(path, txtar.Format(archive), 0o600))
	}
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
	for _, word := range scriptWord.FindAllString(command, -1) {
		switch word[0] {
		case '\'':
			word = strings.Trim(word, "'")
		case '"':
			var err error
			word, err = strconv.Unquote(word)
			must(s.t, err)
		}
		words = append(words, strings.ReplaceAll(word, "$DIR", s.dir))
	}
	return words
}

// do runs a command, and returns its output.
func (s *scriptRun) do(words []string) string {
	switch verb, args := words[0], words[1:]; {
	case verb == "fold":
		return s.runFold(args)
	case verb == "stored" && len(args) == 0:
		return s.stored()
	case verb == "store" && len(args) == 2:
		_, err := s.bucket.Put(bounded(s.t), args[0], []byte(args[1]), kv.PutOptions{})
		must(s.t, err)
	case verb == "env" && len(args) == 2:
		s.env[args[0]] = args[1]
	case verb == "write" && len(args) == 2:
		s.write(args[0], args[1])
	case verb == "replace" && len(args) == 3:
		text, err := os.ReadFile(filepath.Join(s.dir, args[0]))
		if err != nil || !strings.Contains(string(text), args[1]) {
			s.t.Fatalf("%s has no %q: %v", args[0], args[1], err)
		}
		s.write(args[0], strings.ReplaceAll(string(text), args[1], args[2]))
	case verb == "rm" && len(args) == 1:
		must(s.t, os.Remove(filepath.Join(s.dir, args[0])))
	default:
		s.t.Fatalf("unknown command %q", words)
	}
	return ""
}

func (s *scriptRun) write(name, text string) {
	path := filepath.Join(s.dir, name)
	must(s.t, os.MkdirAll(filepath.Dir(path), 0o700))
	must(s.t, os.WriteFile(path, []byte(text), 0o600))
}

func (s *scriptRun) runFold(args []string) string {
	saveAs := ""
	if n := len(args) - 3; n >= 0 && args[n] == "|" && args[n+1] == "tee" {
		args, saveAs = args[:n], args[n+2]
	}
	before := s.stream().CachedInfo().State.LastSeq
	r := run(s.t, s.env, args...)
	if saveAs != "" {
		s.write(saveAs, r.out)
	}
	output := prefixLines("", r.out) + prefixLines("2> ", r.err)
	if s.stream().CachedInfo().State.LastSeq != before {
		output += "[wrote]\n"
	}
	if r.code != cli.ExitOK {
		output += fmt.Sprintf("[exit %d]\n", r.code)
	}
	return output
}

func (s *scriptRun) stream() jetstream.Stream {
	stream, err := s.js.Stream(bounded(s.t), "KV_test")
	must(s.t, err)
	return stream
}

// stored lists the last message of each key, as a plain client sees it.
func (s *scriptRun) stored() (list string) {
	stream := s.stream()
	info, err := stream.Info(bounded(s.t), jetstream.WithSubjectFilter(">"))
	must(s.t, err)
	for _, subject := range slices.Sorted(maps.Keys(info.State.Subjects)) {
		key := strings.TrimPrefix(subject, "$KV.test.")
		if kv.Reserved(key) {
			continue
		}
		m, err := stream.GetLastMsgForSubject(bounded(s.t), subject)
		must(s.t, err)
		list += key + " " + cmp.Or(m.Header.Get("KV-Operation"), fmt.Sprintf("%#q", m.Data))
		if ttl := m.Header.Get("Nats-TTL"); ttl != "" {
			list += " TTL " + ttl
		}
		list += "\n"
	}
	return list
}
