package scaffold

import (
	"bytes"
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
		next:      "Next, run go test . in the copy. fold's docs/guides/stateless.md shows how to run and deploy it.\n",
	},
	"tunnel": {
		dir:       "examples/routes/tunnel",
		schema:    "proto/ingress/v1/ingress.proto",
		generated: "gen/ingress",
		next:      "Next, run go test . in the copy, or go run . for a demo with NATS inside.\n",
	},
}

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

// read returns the files of a copy by their paths in it, without the generated code. source is fold's module.
func (e example) read(source fs.FS, importPath string) (map[string][]byte, error) {
	// A checkout may also have a binary or a store in the folder.
	programs, err := fs.Glob(source, e.dir+"/*.go")
	if err != nil {
		return nil, err
	}
	if len(programs) == 0 {
		return nil, fmt.Errorf("this version of fold has no %s; upgrade it", e.dir)
	}

	origins := map[string]string{}
	for _, name := range []string{"buf.yaml", "buf.gen.yaml", e.schema, "third_party/" + options} {
		origins[name] = path.Join(e.dir, name)
	}
	for _, origin := range slices.Concat(programs, e.extras) {
		if name := path.Base(origin); !slices.Contains(e.omitted, name) {
			origins[name] = origin
		}
	}

	files := map[string][]byte{}
	for name, origin := range origins {
		text, err := fs.ReadFile(source, origin)
		if err != nil {
			return nil, err
		}

		text = bytes.ReplaceAll(text, []byte(module+"/"+e.dir), []byte(importPath))
		if path.Ext(name) == ".go" {
			text, err = format.Source(text) // the new path changes the order of the imports
			if err != nil {
				return nil, fmt.Errorf("%s: %w", origin, err)
			}
		}
		files[name] = text
	}
	return files, nil
}
