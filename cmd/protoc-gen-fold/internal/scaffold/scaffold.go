// Package scaffold sets a project up for the plugin. It starts a new one, adds fold to a repository that uses buf, and keeps
// the copies of imported proto files current.
package scaffold

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const (
	module  = "github.com/typedfold/fold"
	options = "fold/v1/options.proto"
	// Buf is the version of buf that runs if none is installed.
	Buf = "github.com/bufbuild/buf/cmd/buf@v1.74.0"
)

// project is the directory that Init fills.
type project struct {
	ctx context.Context
	dir string
	log io.Writer
}

// Init starts a project in dir, which it creates if needed. Unless dir is in a Go module, it makes one. If dir has buf files of
// the user's, Init only adds what the plugin needs. With names.Example, the project is a copy of that example.
// It returns what the user does next.
//
// Of the existing files, it changes only a copy of options.proto and what the go command keeps: go.mod, go.sum, go.work
// and vendor. It may be run again after a failure. It prints its commands to log.
// If the repository does not build afterwards, Init returns both an error and what to do.
func Init(ctx context.Context, dir string, names Names, log io.Writer) (next string, err error) {
	if err := names.check(); err != nil {
		return "", err
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return "", err
	}
	p := project{ctx, dir, log}
	importPath, exists, err := p.importPath(names.Module)
	if err != nil {
		return "", err
	}
	if names.Example != "" {
		return p.copyExample(examples[names.Example], importPath, exists)
	}

	files, err := names.render(importPath)
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	taken := p.checkFree(files, names.schemaFile(), "gen/"+names.protoPackage())
	if isRepeated := taken == nil && p.has("buf.yaml"); !isRepeated || names.Template != "" {
		switch r, err := repositoryFor(dir, names.Template); {
		case err != nil:
			return "", err
		case r != nil && names.Table != "":
			return "", fmt.Errorf("%s has buf files, so init writes no schema there; leave out --bucket and --table, or name a new directory", dir)
		case r != nil:
			return addTo(ctx, r, log)
		case taken != nil:
			return "", taken
		}
	}

	files[".gitignore"] = []byte(ignoredStores + "/nats/\n")
	notes, err := p.create(importPath, exists, files, names.schemaFile())
	if err != nil {
		return notes, err
	}
	return notes + names.next(), nil
}

// ignoredStores are the lines of .gitignore for a program's store.
const ignoredStores = "/data/\n/data.old-*/\n"

// create makes the directory, and a module unless it is in one, and starts the project there.
func (p project) create(importPath string, inModule bool, files map[string][]byte, schema string) (string, error) {
	if err := os.MkdirAll(p.dir, 0o755); err != nil {
		return "", err
	}
	if !inModule {
		if err := p.run("go", "mod", "init", importPath); err != nil {
			return "", err
		}
	}
	return p.keepBuilding(func() error { return p.start(files, schema) })
}

// start writes the files of a new project, and generates its code.
func (p project) start(files map[string][]byte, schema string) (err error) {
	if files["third_party/"+options], err = p.addFold(tools); err != nil {
		return err
	}
	if err := p.write(files); err != nil {
		return err
	}
	return p.generate(schema)
}

// importPath returns that of the directory, and whether it is in a module already. The directory may be absent.
func (p project) importPath(name string) (importPath string, exists bool, err error) {
	nearest := p.dir
	for !p.in(nearest).has(".") && nearest != filepath.Dir(nearest) {
		nearest = filepath.Dir(nearest)
	}

	goMod, err := p.in(nearest).output("go", "env", "GOMOD")
	if err != nil {
		return "", false, err
	}
	if goMod == os.DevNull || goMod == "" {
		if name == "" {
			name = "example.com/" + cmp.Or(strings.Trim(notInPath.ReplaceAllString(strings.ToLower(filepath.Base(p.dir)), "-"), "-"), "edge")
		}
		return name, false, nil
	}
	mod, err := p.in(nearest).readGoFile("mod", goMod)
	if err != nil {
		return "", false, err
	}
	own := mod.Module.Path
	rel, err := filepath.Rel(filepath.Dir(goMod), p.dir)
	switch {
	case own == module:
		return "", false, fmt.Errorf(`%s is inside fold's own module; name a directory outside it by its full path, as in init "$PWD"`, p.dir)
	case name != "" && name != own:
		return "", false, fmt.Errorf("%s is in module %s already; leave out the name %s", p.dir, own, name)
	}
	return path.Join(own, filepath.ToSlash(rel)), true, err
}

var notInPath = regexp.MustCompile(`[^a-z0-9]+`)

// checkFree returns an error unless each file is absent or is what an earlier run wrote. generated is the folder
// of the schema's code.
func (p project) checkFree(files map[string][]byte, schema, generated string) error {
	var taken []string
	for name, text := range files {
		have, err := os.ReadFile(p.path(name))
		if !errors.Is(err, fs.ErrNotExist) && !bytes.Equal(have, text) {
			taken = append(taken, name)
		}
	}
	if !p.has(schema) { // main.go would not compile beside another package's files
		others, _ := fs.Glob(os.DirFS(p.dir), "*.go")
		for _, name := range append(others, generated) {
			if files[name] == nil && p.has(name) {
				taken = append(taken, name)
			}
		}
	}
	slices.Sort(taken)
	if len(taken) > 0 {
		return fmt.Errorf("%s already has %s, and init overwrites nothing; name a new directory, which may be inside this module",
			p.dir, strings.Join(taken, ", "))
	}
	return nil
}

// write writes the files that are absent.
func (p project) write(files map[string][]byte) error {
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if p.has(name) {
			continue
		}
		fmt.Fprintln(p.log, "write", name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(p.path(name)), 0o755), os.WriteFile(p.path(name), files[name], 0o644)); err != nil {
			return err
		}
	}
	return nil
}

// Generate renews the project's copy of options.proto, and runs buf generate with args. Without args it may be called
// in any folder of the project.
func Generate(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	r, _ := repositoryAround(".") // buf reports what is wrong with its files
	if r != nil {
		if err := r.renewOptions(ctx, stderr); err != nil {
			return fmt.Errorf("renew the copy of %s: %w", options, err)
		}
	}
	dir := ""
	if r != nil && len(args) == 0 { // arguments are relative to the current directory
		dir = filepath.Dir(r.template.file)
		if dir != r.template.dir() { // that is a guess, and a template with clean: true deletes files
			if len(r.template.commands) > 0 || filepath.Base(r.template.file) != defaultTemplate {
				return fmt.Errorf("%s seems to be run from %s; go there, and give generate the arguments of buf, "+
					"such as %s", shown(r.template.file), r.template.dir(), strings.Join(r.template.flags(), " "))
			}
			r.template.runsIn = dir
		}
		if r.template.foldPlugin() != nil {
			args = r.template.flags()
		}
	}
	line := append(bufGenerate(stderr), args...)
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Dir = dir
	cmd.Stdout, cmd.Stderr = stdout, stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w", strings.Join(line, " "), err)
	}
	return nil
}

// bufGenerate returns the command line of buf generate. It prefers the buf on the PATH.
func bufGenerate(log io.Writer) []string {
	if _, err := exec.LookPath("buf"); err == nil {
		return []string{"buf", "generate"}
	}
	fmt.Fprintln(log, "buf is not installed, so Go compiles it, which takes a few minutes the first time")
	return []string{"go", "run", Buf, "generate"}
}

func (p project) generate(schema string) error {
	if err := p.run(append(bufGenerate(p.log), "--path", schema)...); err != nil {
		return err
	}
	return p.run("go", "mod", "tidy")
}

// in returns the project in another directory.
func (p project) in(dir string) project { return project{p.ctx, dir, p.log} }

func (p project) path(name string) string { return filepath.Join(p.dir, filepath.FromSlash(name)) }

func (p project) has(name string) bool {
	_, err := os.Lstat(p.path(name))
	return !errors.Is(err, fs.ErrNotExist)
}

// run prints a command and runs it.
func (p project) run(args ...string) error {
	fmt.Fprintln(p.log, strings.Join(args, " "))
	_, err := p.output(args...)
	return err
}

// output runs a command in the directory. Its error has what the command printed.
func (p project) output(args ...string) (string, error) { return p.outputWith(aloneEnv(), args...) }

// outputWith is output with other additions to the user's environment.
func (p project) outputWith(env []string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(p.ctx, args[0], args[1:]...)
	cmd.Dir, cmd.Stderr = p.dir, &stderr
	cmd.Env = append(cmd.Environ(), env...)
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return strings.TrimSpace(string(out)), nil
}
