package scaffold

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"go/format"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
)

// example is a program that Init can copy. Its files are read from fold's source, which a project needs anyway, so
// they fit the version that it builds with.
type example struct {
	dir       string   // in fold's module
	schema    string   // in dir
	generated string   // the folder in dir that buf writes
	workspace string   // the folder in fold's module that has its buf files, if not dir
	packages  []string // the folders in dir with further Go files
	omitted   []string // the files in dir that work only in fold's module
	extras    []string // the files elsewhere in fold's module that go to the top of the copy
	next      string
}

var examples = map[string]example{
	"flags": {
		dir:       "examples/flags",
		schema:    "proto/flags/v1/flags.proto",
		generated: "internal/gen/flags",
		omitted:   []string{"deploy_test.go"},
		extras:    []string{"deploy/kubernetes/flags.yaml"},
		next:      "Next, run go test . in the copy. Its README.md shows how to run it.\n",
	},
	"hashring": {
		dir:       "examples/hashring",
		schema:    "proto/ring/v1/ring.proto",
		generated: "gen/ring",
		workspace: "examples/routes/tunnel",
		packages:  []string{"ring"},
		omitted:   []string{"main_test.go", "ring/readme_test.go"},
		next:      "Next, run go test ./... in the copy, or go run . for a demo with NATS inside.\n",
	},
	"tunnel": {
		dir:       "examples/routes/tunnel",
		schema:    "proto/ingress/v1/ingress.proto",
		generated: "gen/ingress",
		next:      "Next, run go test . in the copy, or go run . for a demo with NATS inside.\n",
	},
}

const (
	readme = "README.md"
	// readmeSource is the file of an example that becomes its copy's README.
	readmeSource = "COPY.md"
)

func (n Names) checkExample() error {
	if _, ok := examples[n.Example]; !ok {
		known := strings.Join(slices.Sorted(maps.Keys(examples)), ", ")
		return fmt.Errorf("unknown example %q; choose one of: %s", n.Example, known)
	}

	if n.Bucket != "" || n.Table != "" || n.Template != "" {
		return errors.New("an example has its own schema and buf files; leave out --bucket, --table and --template")
	}
	return nil
}

// copyExample is Init for an example. It writes nothing until it has read all files and found their places free.
func (p project) copyExample(e example, importPath string, inModule bool) (next string, err error) {
	source, err := p.foldSource(importPath, inModule)
	if err != nil {
		return "", err
	}
	files, err := e.read(os.DirFS(source), importPath)
	if err != nil {
		return "", fmt.Errorf("read the example from %s: %w", source, err)
	}

	// A new repository often has a README already, which is no reason to refuse it.
	if text, ok := files[readme]; ok && p.has(readme) {
		delete(files, readme)
		if have, _ := os.ReadFile(p.path(readme)); !bytes.Equal(have, text) {
			fmt.Fprintf(p.log, "keep %s; the example's is %s\n", readme, path.Join(source, e.dir, readmeSource))
		}
	}

	if err := p.checkFree(files, e.schema, e.generated); err != nil {
		return "", err
	}
	if isRepeated := p.has("buf.yaml") || p.has("buf.gen.yaml"); !isRepeated {
		r, err := findRepository(p.dir)
		if err != nil {
			return "", err
		}
		if r != nil {
			return "", fmt.Errorf("%s has buf files, so init copies no example there; name a new directory", p.dir)
		}
	}

	files[".gitignore"] = []byte("/bin/\n" + ignoredStores)
	notes, err := p.create(importPath, inModule, files, e.schema)
	if err != nil {
		return notes, err
	}
	return notes + e.next, nil
}

// origins maps the path of each file in a copy to its path in source, which is fold's module.
func (e example) origins(source fs.FS) (map[string]string, error) {
	if _, err := fs.Stat(source, path.Join(e.dir, readmeSource)); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("this version of fold has no %s to copy; upgrade it", e.dir)
	}

	origins := map[string]string{e.schema: path.Join(e.dir, e.schema), readme: path.Join(e.dir, readmeSource)}
	for _, name := range []string{"buf.yaml", "buf.gen.yaml", "third_party/" + options} {
		origins[name] = path.Join(cmp.Or(e.workspace, e.dir), name)
	}
	for _, origin := range e.extras {
		origins[path.Base(origin)] = origin
	}

	// A checkout may also have a binary or a store in these folders.
	for _, folder := range append([]string{"."}, e.packages...) {
		programs, err := fs.Glob(source, path.Join(e.dir, folder, "*.go"))
		if err != nil {
			return nil, err
		}
		for _, origin := range programs {
			if name := path.Join(folder, path.Base(origin)); !slices.Contains(e.omitted, name) {
				origins[name] = origin
			}
		}
	}
	return origins, nil
}

// read returns the files of a copy by their paths in it, without the generated code. source is fold's module.
func (e example) read(source fs.FS, importPath string) (map[string][]byte, error) {
	origins, err := e.origins(source)
	if err != nil {
		return nil, err
	}

	files := map[string][]byte{}
	for name, origin := range origins {
		text, err := fs.ReadFile(source, origin)
		if err != nil {
			return nil, err
		}

		text = bytes.ReplaceAll(text, []byte(module+"/"+e.dir), []byte(importPath))
		if path.Ext(name) == ".go" {
			text = bytes.ReplaceAll(text, []byte("go run ./"+e.dir), []byte("go run ."))
			text, err = format.Source(text) // the new path changes the order of the imports
			if err != nil {
				return nil, fmt.Errorf("%s: %w", origin, err)
			}
		}
		files[name] = text
	}
	return files, nil
}
