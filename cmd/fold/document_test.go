package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// TestDocumentOfArtifacts: the document shows what the verbs for artifacts print.
func TestDocumentOfArtifacts(t *testing.T) {
	text := reference(t)
	w, s := newWorld(t, natskv.BucketConfig{}, natstest.Options{}), newShelf(t)
	w.put(t, "a", "b", "c")
	path, _ := w.fold(t, storePebble)
	out := t.TempDir()
	to, at := filepath.Join(out, "export"), filepath.Join(out, "new")
	names := []string{path, "/var/lib/node/fold", to, "/backup/fold", at, "/var/lib/new/fold", s.url, "s3://backup/folds"}
	key := []string{"--key", "routes"}
	server := []string{"--server", w.srv.URL()}
	for _, args := range [][]string{
		{"inspect", path}, {"inspect", path, "--json"},
		{"export", path, "--to", to},
		append(append([]string{"export", path, "--publish", s.url, "--json"}, key...), server...),
		append([]string{"verify", s.url}, key...),
		append(append([]string{"artifacts", s.url}, key...), server...),
		append(append([]string{"artifacts", s.url, "--json"}, key...), server...),
		append(append([]string{"import", s.url, "--to", at}, key...), server...),
	} {
		r := run(t, nil, args...)
		if r.code != cli.ExitOK {
			t.Errorf("%q: code %d, %s", args, r.code, r.err)
		}
		shows(t, text, r.out, names...)
	}
	r := run(t, nil, "import", to, "--to", at+"2", "--json")
	shows(t, text, r.out, append([]string{at + "2", "/var/lib/new/fold"}, names...)...)
	w.put(t, "b", "d")
	newer, _ := w.fold(t, storeLog)
	for _, args := range [][]string{{"diff", newer, to}, {"diff", newer, to, "--json"}} {
		r := run(t, nil, args...)
		if r.code != cli.ExitFailed {
			t.Errorf("%q: code %d, %s", args, r.code, r.err)
		}
		shows(t, text, r.out, append([]string{newer, "/var/lib/node/fold"}, names...)...)
	}
}

// reference returns the text of the command's reference pages, and of the samples that they link to.
func reference(t *testing.T) (text string) {
	t.Helper()
	for _, page := range []string{"../../docs/reference/fold.md", "../../docs/reference/fold-json.md", "testdata/outputs.txt"} {
		b, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		text += string(b)
	}
	return text
}

// The parts that differ from run to run, and their placeholders in the document.
var varying = []struct{ pattern, stands string }{
	{`"(began|ended|created|stored)": "[^"]*[^0-9"][^"]*"`, `"$1": "2026-01-02T03:04:05Z"`},
	{`\b20\d\d-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z`, "2026-01-02T03:04:05Z"},
	{`"age_seconds": [0-9.e-]+`, `"age_seconds": 41.5`},
	{`\b[0-9a-f]{64}\b`, "27d1d86ca0a6ae2bd9a3a8d6a2dd2c9b2e0a3a4b1e6bf3e4c2f6d0d5b1f2a3c4"},
	{`-[0-9a-f]{16}\b`, "-5d0a9c1be2f4a681"},
	{`\b\d+ bytes`, "1234 bytes"},
	{`("(?:disk_)?bytes"): \d+`, "$1: 1234"},
	{`  \d+s +\d+ `, "  42s  1234 "},
	{`\b\d{19}\b`, "1767323045000000000"},
}

// shows fails unless the document has this output, after the given pairs of replacements.
func shows(t *testing.T, document, out string, pairs ...string) {
	t.Helper()
	out = strings.NewReplacer(pairs...).Replace(out)
	for _, v := range varying {
		out = regexp.MustCompile(v.pattern).ReplaceAllString(out, v.stands)
	}
	if !strings.Contains(document, "\n"+out+"```\n") {
		t.Errorf("neither docs/reference/fold*.md nor testdata/outputs.txt shows\n%s", out)
	}
}

// TestDocument: the document shows what is printed.
func TestDocument(t *testing.T) {
	text := reference(t)
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	w.put(t, "a", "b", "c")
	path, _ := w.fold(t, storePebble)
	w.moveOn(t)
	for _, args := range [][]string{nil, {"--json"}} {
		shows(t, text, w.explain(t, path, args...).out, path, "/var/lib/node/fold")
	}
	r := run(t, nil, "repair", "--json")
	if !strings.Contains(text, "\n"+r.out+"```\n") {
		t.Errorf("neither docs/reference/fold*.md nor testdata/outputs.txt shows\n%s", r.out)
	}
	for _, c := range (&program{}).root().Commands() {
		if name := c.Name(); name != "help" && name != "completion" && !strings.Contains(text, "fold "+name) {
			t.Errorf("docs/reference/fold.md does not document fold %s", name)
		}
	}
	if !strings.Contains(text, "NATS_PASSWORD") {
		t.Error("docs/reference/fold.md does not name the environment")
	}
}
