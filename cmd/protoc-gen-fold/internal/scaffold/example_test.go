package scaffold

import (
	"bytes"
	"go/format"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestCopyOfAnExampleFitsItsModule(t *testing.T) {
	const importPath = "acme.dev/app"
	for name, e := range examples {
		files := testkit.Value(e.read(os.DirFS("../../../.."), importPath))
		if want := `go_package = "` + importPath + "/" + e.generated; !bytes.Contains(files[e.schema], []byte(want)) {
			t.Errorf("%s: the schema is\n%s\nwant it to have %s", name, files[e.schema], want)
		}

		if len(files[readme]) == 0 {
			t.Errorf("%s: the copy has no %s", name, readme)
		}

		tests := 0
		for file, text := range files {
			for _, stale := range []string{"go run ./examples", "](../"} {
				if bytes.Contains(text, []byte(stale)) {
					t.Errorf("%s: %s has %q, which is right only in fold's checkout", name, file, stale)
				}
			}
			if path.Ext(file) != ".go" {
				continue
			}
			if strings.HasSuffix(file, "_test.go") {
				tests++
			}
			if !bytes.Equal(text, testkit.Value(format.Source(text))) {
				t.Errorf("%s: gofmt would change %s", name, file)
			}

			parsed := testkit.Value(parser.ParseFile(token.NewFileSet(), file, text, parser.ImportsOnly))
			for _, spec := range parsed.Imports {
				pkg := strings.Trim(spec.Path.Value, `"`)
				isInternal := inPath(module, pkg) && strings.Contains(pkg+"/", "/internal/")
				if isInternal || inPath(module+"/"+e.dir, pkg) {
					t.Errorf("%s: %s imports %s, want only its own packages and fold's public ones", name, file, pkg)
				}
			}
		}
		if tests == 0 {
			t.Errorf("%s: the copy has no tests", name)
		}
	}
}

func TestRefusedExampleWritesNothing(t *testing.T) {
	const oldFold = "module acme.dev/app\nrequire " + module + " v0.0.0\nreplace " + module + " => ./old\n"
	for _, c := range []struct {
		has         map[string]string
		dir, module string
		want        string
	}{
		{has: map[string]string{"main.go": "mine", "flags.yaml": "mine"}, want: "already has flags.yaml, main.go,"},
		{has: map[string]string{"main.go": "mine", "README.md": "mine"}, want: "already has main.go,"},
		{has: map[string]string{"lib.go": "mine"}, want: "already has lib.go,"},
		{has: map[string]string{"internal/gen/flags/v1/flags.pb.go": "mine"}, want: "already has internal/gen/flags,"},
		{has: map[string]string{".git/HEAD": "", "api/buf.yaml": "version: v2\n"}, want: "has buf files"},
		{dir: "a/b", module: "no module", want: "malformed module path"},
		{has: map[string]string{"go.mod": "module acme.dev/app\n"}, dir: "a/b", module: "b", want: "in module acme"},
		{has: map[string]string{"go.mod": "module " + module + "\n"}, dir: "a/b", want: "inside fold's own module"},
		{has: map[string]string{"go.mod": oldFold, "old/go.mod": "module " + module}, dir: "a", want: "upgrade it"},
	} {
		root := t.TempDir()
		for name, text := range c.has {
			testkit.Must(t, project{t.Context(), root, io.Discard}.write(map[string][]byte{name: []byte(text)}))
		}
		before := contents(t, root)

		_, err := Init(t.Context(), filepath.Join(root, c.dir), Names{Example: "flags", Module: c.module}, io.Discard)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("with %q, Init returns %v, want %q", c.has, err, c.want)
		}
		if after := contents(t, root); !maps.Equal(after, before) {
			t.Errorf("Init leaves %q, want %q", after, before)
		}
	}
}

// contents returns the files and folders below dir. A folder has no text.
func contents(t *testing.T, dir string) map[string]string {
	all := map[string]string{}
	testkit.Must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		var text []byte
		if err == nil && !d.IsDir() {
			text, err = os.ReadFile(filepath.Join(dir, name))
		}
		all[name] = string(text)
		return err
	}))
	return all
}
