package scaffold

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// Package tutorial takes whole repositories to a running program.

func folderWith(t *testing.T, files map[string]string) string {
	p := project{t.Context(), t.TempDir(), io.Discard}
	for name, text := range files {
		testkit.Must(t, p.write(map[string][]byte{name: []byte(text)}))
	}
	return p.dir
}

func TestWhichFoldersAreRepositories(t *testing.T) {
	const intoBackend = "version: v2\nplugins: [{local: protoc-gen-go, out: backend/gen}]"
	for _, c := range []struct {
		files            map[string]string
		in, want, refuse string // want is the folder of the template
	}{
		{files: map[string]string{"buf.yaml": ""}, want: "."},
		{files: map[string]string{"go.mod": "", "proto/buf.gen.yaml": ""}, want: "proto"},
		{files: map[string]string{"buf.gen.yaml": intoBackend, "backend/go.mod": ""}, in: "backend", want: "."},
		{files: map[string]string{"buf.gen.yaml": intoBackend, "other/go.mod": ""}, in: "other"},
		{files: map[string]string{"buf.yaml": "", "backend/buf.gen.yaml": intoBackend}, want: "backend"},
		{files: map[string]string{"proto/buf.yaml": "", "buf.gen.yaml": intoBackend}, in: "proto", want: "."},
		{files: map[string]string{"buf.gen.yaml": "plugins: [{local: protoc-gen-go, out: .}]", "backend/go.mod": ""}, in: "backend", want: "."},
		{files: map[string]string{"buf.yaml": "", "go.mod": "", "new/x": ""}, in: "new"},
		{files: map[string]string{"project/buf.yaml": ""}}, // a folder of unrelated projects
		{files: map[string]string{"go.mod": "", "a/buf.yaml": "", "b/buf.yaml": ""}, refuse: "several folders have buf files: a, b"},
		{files: map[string]string{"buf.gen.yaml": "plugins: {"}, refuse: "buf.gen.yaml: "},
	} {
		dir, got := folderWith(t, c.files), ""
		r, err := findRepository(filepath.Join(dir, c.in))
		if r != nil {
			got = relative(dir, r.template.dir())
		}
		if got != c.want || (err == nil) != (c.refuse == "") || err != nil && !strings.Contains(err.Error(), c.refuse) {
			t.Errorf("%v, in %q: got %q, %v", c.files, c.in, got, err)
		}
	}
}

func TestTheCopyGoesIntoTheWorkspaceOfTheTemplate(t *testing.T) {
	const plugin = "plugins: [{local: protoc-gen-go, out: gen}]\n"
	for template, want := range map[string]string{
		plugin + "inputs: [{directory: ../proto}]": "- directory: ../proto # this entry is there already",
		plugin: "- directory: ../proto # buf generate ignores",
	} {
		dir := folderWith(t, map[string]string{".git/HEAD": "", "proto/buf.yaml": "", "backend/go.mod": "", "backend/buf.gen.yaml": template})
		for _, in := range []string{".", "backend"} {
			r := testkit.Value(findRepository(filepath.Join(dir, in)))
			file := testkit.Value(r.placeFor(options))
			testkit.Must(t, writeCopy(file, []byte("copy"), io.Discard))
			lines := r.instructions(testkit.Value(r.goModule()))
			if relative(dir, file) != "proto/"+options || !strings.Contains(lines, want) || !strings.Contains(lines, "- ../proto/fold/v1\n") {
				t.Errorf("in %s, the copy is %s, and the lines are\n%s", in, file, lines)
			}
		}
	}
}

func TestThePluginGetsTheOutputOfProtocGenGo(t *testing.T) {
	for template, want := range map[string]string{
		"version: v2\nplugins:\n- remote: buf.build/protocolbuffers/go:v1.36.0\n  out: pb\n  opt: [module=a.dev/x, default_api_level=API_OPAQUE]\n": "" +
			"plugins:\n- local: [\"go\", \"tool\", \"protoc-gen-fold\"]\n  out: pb\n" +
			"  opt: module=a.dev/x,default_api_level=API_OPAQUE\n  strategy: all",
		"\uFEFFversion: v1\r\nplugins:\r\n    - {name: go-grpc, out: rpc}\r\n    - {name: go, out: pb}\r\n": "" +
			"plugins:\n    - plugin: fold\n      path: [\"go\", \"tool\", \"protoc-gen-fold\"]\n      out: pb\n      strategy: all",
		"version: v2\nplugins: [{local: protoc-gen-es, out: web}]": "" +
			"plugins:\n  - local: [\"go\", \"tool\", \"protoc-gen-go\"]\n    out: gen\n",
	} {
		dir := folderWith(t, map[string]string{"go.mod": "", "buf.gen.yaml": template})
		if got := testkit.Value(findTemplate(dir)).pluginLines(dir); !strings.HasPrefix(got, want) {
			t.Errorf("for\n%s\ngot\n%s\nwant\n%s", template, got, want)
		}
	}
}

func TestAnIncompleteEntryOfThePlugin(t *testing.T) {
	const goPlugin = "plugins:\n- {local: protoc-gen-go, out: gen, opt: paths=source_relative}\n- "
	for entry, want := range map[string]string{
		"{local: protoc-gen-fold, out: ./gen, opt: [paths=source_relative], strategy: all}": "",
		"{local: protoc-gen-fold, out: pb}":                                                 "strategy: all; out: gen; the opt paths=source_relative",
	} {
		lacks := testkit.Value(findTemplate(folderWith(t, map[string]string{"buf.gen.yaml": goPlugin + entry}))).entryLacks()
		if got := strings.Join(lacks, "; "); got != want {
			t.Errorf("%s lacks %q, want %q", entry, got, want)
		}
	}
}

func TestAddValidateLeavesTheUsersOwnAlone(t *testing.T) {
	const dependency = "deps: [buf.build/bufbuild/protovalidate]\n"
	for _, files := range []map[string]string{
		{"buf.yaml": dependency},
		{"buf.work.yaml": "directories: [.]", "buf.yaml": dependency},
		{"buf.yaml": "", validateFile: "vendored"},
	} {
		dir := folderWith(t, files)
		next, err := AddValidate(dir, io.Discard)
		have, _ := os.ReadFile(filepath.Join(dir, validateFile))
		if err != nil || string(have) != files[validateFile] || !strings.Contains(next, "no copy is needed") {
			t.Errorf("%v: it says %q, writes %d bytes, and returns %v", files, next, len(have), err)
		}
	}
}

func TestTablesThatThePluginDoesNotGet(t *testing.T) {
	dir := folderWith(t, map[string]string{
		"buf.yaml":           "version: v2\nmodules: [{path: api}]\n",
		"api/a/v1/a.proto":   `message A { option (fold.v1.table) = {bucket: "edge" key: "a"}; }`,
		"api/b/v1/b.proto":   "option (fold.v1.file).bucket = 'edge';\n" + `message B { option (fold.v1.table) = {key: "a"}; }`,
		"api/c/v1/c.proto":   `message C { option (fold.v1.table) = {bucket: "other" key: "a"}; } // bucket: "edge"`,
		"outside/d/d.proto":  `message D { option (fold.v1.table) = {bucket: "edge" key: "a"}; }`,
		"backend/go.mod":     "",
		"api/e/v1/old.proto": `option (fold.v1.file) = {bucket: "edge"}; // option (fold.v1.table)`,
	})
	for _, from := range []string{dir, filepath.Join(dir, "backend")} {
		got := UnseenTables(from, []string{"edge"}, []string{"a/v1/a.proto"})
		if len(got) != 1 || !strings.Contains(got[0], "api/b/v1/b.proto: fold: warning") || !strings.Contains(got[0], "strategy: all") {
			t.Errorf("without b.proto: %q", got)
		}
		if got := UnseenTables(from, []string{"edge"}, []string{"a/v1/a.proto", "b/v1/b.proto"}); got != nil {
			t.Errorf("with both files: %q", got)
		}
	}
}

func TestACopyIsComparedByItsDeclarations(t *testing.T) {
	const text = "message Table {\n  // The key.\n  string key = 1;\n}\n"
	for other, same := range map[string]bool{
		"\uFEFF/* Licensed\r\n under ... */\r\nmessage Table { string key = 1; }": true,
		"message Table {}":                  false,
		"message Table { string key = 2; }": false,
	} {
		if got := string(declarations([]byte(other))) == string(declarations([]byte(text))); got != same {
			t.Errorf("%q counts as the same: %v", other, got)
		}
	}
}

func TestVersionV1beta1IsRefused(t *testing.T) {
	const (
		roots    = "version: v1beta1\nbuild: {roots: [api]}\n"
		plugins  = "\nplugins: [{name: go, out: gen}]\n"
		v1, beta = "version: v1" + plugins, "version: 'v1beta1'" + plugins
	)
	for want, files := range map[string]map[string]string{
		"buf config migrate --module .":               {"buf.yaml": roots},
		"(cd proto && buf config migrate --module .)": {"proto/buf.yaml": roots, "buf.gen.yaml": v1},
		"buf config migrate --workspace .":            {"buf.work.yaml": "directories: [a, b]", "b/buf.yaml": roots},
		"buf config migrate --buf-gen-yaml go.yaml":   {"buf.yaml": "version: v1", "go.yaml": beta},
	} {
		const goMod = "module own.test/a\n"
		files["go.mod"] = goMod
		dir := folderWith(t, files)
		t.Chdir(dir)
		_, initErr := Init(t.Context(), dir, Names{}, io.Discard)
		_, validateErr := AddValidate(dir, io.Discard)
		for _, err := range []error{initErr, validateErr} {
			if err == nil || !strings.HasSuffix(err.Error(), ": "+want) {
				t.Errorf("%v: got %v, want the hint %s", files, err, want)
			}
		}
		if have := string(testkit.Value(os.ReadFile("go.mod"))); have != goMod {
			t.Errorf("%v: go.mod has become\n%s", files, have)
		}
	}
}
