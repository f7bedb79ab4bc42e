package scaffold

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/typedfold/fold/internal/sys/bufconfig"
	"github.com/typedfold/fold/internal/sys/shell"
	"github.com/typedfold/fold/internal/sys/textin"
)

// This file finds the parts of a repository that uses buf. All paths are absolute.

// repository is a user's buf workspace, and the template that generates its Go code.
type repository struct {
	config   string // its buf.yaml or buf.work.yaml; "" if it has none
	modules  []bufconfig.Module
	template *bufTemplate
	start    string // the folder in which the search began
}

const (
	// searchDepth is how many folders below the root of a repository its buf files and its go.mod may be.
	searchDepth = 3
	// maxEntries bounds a walk through a repository.
	maxEntries = 100_000
)

// findRepository returns the repository that dir is the root of, has the buf files of, or has the Go module of. It returns nil if
// dir is none of these.
func findRepository(dir string) (*repository, error) {
	root, err := bufRoot(dir)
	if root == "" || err != nil {
		return nil, err
	}
	r := &repository{start: dir}
	if r.template, err = findTemplate(root); err != nil {
		return nil, err
	}
	return r, r.findModules()
}

// repositoryFor is findRepository for a user who may have named the template.
func repositoryFor(dir, template string) (*repository, error) {
	if template == "" {
		return findRepository(dir)
	}
	t, err := readTemplate(resolve(dir, template))
	if err != nil {
		return nil, err
	}
	r := &repository{start: dir, template: t}
	return r, r.findModules()
}

// repositoryAround is findRepository for a command that may also run in a folder below the buf files, as go generate does.
func repositoryAround(dir string) (*repository, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	for _, above := range upToGitRoot(dir) {
		if r, err := findRepository(above); r != nil || err != nil {
			return r, err
		}
	}
	return nil, nil
}

// bufRoot returns the folder of the user's template, or "". One with a template for Go goes before any other.
func bufRoot(dir string) (string, error) {
	if goTemplate(dir) != nil {
		return dir, nil
	}
	usesBuf, isModule := hasBufFiles(dir), exists(filepath.Join(dir, "go.mod"))
	if !usesBuf && !isModule && !exists(filepath.Join(dir, ".git")) { // what is below may be unrelated projects
		return "", nil
	}
	for _, rank := range []int{generatesTables, generatesGo, generatesGoForTests} {
		below, err := onlyBelow(dir, "a buf template for Go", func(dir string) bool {
			t := goTemplate(dir)
			return t != nil && t.rank() >= rank
		})
		if below != "" || err != nil {
			return below, err
		}
	}
	for _, above := range upToGitRoot(dir) {
		if t := goTemplate(above); t != nil && (usesBuf || bufconfig.Within(dir, t.out()) || bufconfig.Within(t.out(), dir)) {
			return above, nil
		}
	}
	if usesBuf {
		return dir, nil
	}
	return onlyBelow(dir, "buf files", hasBufFiles)
}

// upToGitRoot returns dir and the folders above it, up to the root of its git repository if it has one.
func upToGitRoot(dir string) []string {
	all := bufconfig.Ancestors(dir)
	if i := slices.IndexFunc(all, func(dir string) bool { return exists(filepath.Join(dir, ".git")) }); i >= 0 {
		return all[:i+1]
	}
	return all
}

// gitRoot returns the root of the git repository that has dir, or "".
func gitRoot(dir string) string {
	above := upToGitRoot(dir)
	if root := above[len(above)-1]; exists(filepath.Join(root, ".git")) {
		return root
	}
	return ""
}

// goTemplate returns the template in dir that generates Go code, or nil.
func goTemplate(dir string) *bufTemplate {
	if t, err := findTemplate(dir); err == nil && t.rank() > isDefault {
		return t
	}
	return nil
}

func hasBufFiles(dir string) bool { return hasConfig(dir) || len(templatesIn(dir)) > 0 }

func hasConfig(dir string) bool {
	return exists(filepath.Join(dir, "buf.yaml")) || exists(filepath.Join(dir, "buf.work.yaml"))
}

// findModules finds the workspace that the template generates. That is around its first input. Without inputs, it may also be
// elsewhere in the repository, as for buf generate proto.
func (r *repository) findModules() (err error) {
	t := r.template
	inputs := t.namedInputs()
	input, named := t.dir(), len(inputs) > 0
	switch {
	case named && inputs[0].Directory != "":
		input = t.path(inputs[0].Directory)
	case named && bufconfig.Find(t.path(inputs[0].ProtoFile)) != "":
		input = filepath.Dir(t.path(inputs[0].ProtoFile))
	case !named && hasConfig(filepath.Dir(t.file)):
		input = filepath.Dir(t.file)
	}
	r.config, r.modules = bufconfig.Find(input), []bufconfig.Module{{Path: input}}
	above := upToGitRoot(input)
	for _, dir := range []string{input, above[len(above)-1]} {
		if r.config != "" || named || dir != input && !exists(filepath.Join(dir, ".git")) {
			break
		}
		below, err := onlyBelow(dir, "a buf.yaml", hasConfig)
		if err != nil {
			return err
		}
		if below != "" {
			r.config = bufconfig.Find(below)
		}
	}
	if r.config != "" {
		r.modules, err = bufconfig.Modules(r.config)
	}
	return err
}

// configs returns the files that may configure the workspace. In version 1, each module has its own.
func (r *repository) configs() []string {
	files := []string{r.config}
	for _, m := range r.modules {
		files = append(files, filepath.Join(m.Path, "buf.yaml"))
	}
	return files
}

// checkVersions refuses buf's version v1beta1, which names the roots of imports and the plugins in other ways.
func (r *repository) checkVersions() error {
	isBeta := func(file string) bool {
		var content struct{ Version string }
		text, err := textin.ReadFile(file)
		return err == nil && yaml.Unmarshal(text, &content) == nil && content.Version == "v1beta1"
	}
	const refusal = "%s has buf's version v1beta1, and fold needs v1 or v2; run this, and try again: %s"
	for _, file := range r.configs() {
		if isBeta(file) {
			kind := "--module"
			if filepath.Base(r.config) == "buf.work.yaml" {
				kind = "--workspace"
			}
			return fmt.Errorf(refusal, shown(file), migrateIn(r.workspace(), kind+" ."))
		}
	}
	if file := r.template.file; isBeta(file) {
		flags := "--buf-gen-yaml " + shell.Words(filepath.Base(file))
		return fmt.Errorf(refusal, shown(file), migrateIn(filepath.Dir(file), flags))
	}
	return nil
}

// migrateIn returns the command that migrates buf's files. buf writes the new buf.yaml into the current directory.
func migrateIn(dir, flags string) string {
	command := "buf config migrate " + flags
	if shown(dir) == "." {
		return command
	}
	return fmt.Sprintf("(cd %s && %s)", shell.Words(shown(dir)), command)
}

// workspace returns the folder that buf takes as its input.
func (r *repository) workspace() string {
	if r.config == "" {
		return r.modules[0].Path
	}
	return filepath.Dir(r.config)
}

// goModule returns the folder of the Go module that gets the generated code.
func (r *repository) goModule() (string, error) {
	// The Go packages decide where below out the code goes.
	if isGoModule(r.start) && bufconfig.Within(r.template.out(), r.start) {
		return r.start, nil
	}
	if dir := goModuleAround(r.template.out()); dir != "" {
		return dir, nil
	}
	dir, err := onlyBelow(r.template.dir(), "a go.mod", isGoModule)
	if dir == "" && err == nil {
		err = fmt.Errorf("no Go module has the generated code in %s; run go mod init first", r.template.out())
	}
	return dir, err
}

// copyOf returns the path of an imported file in the workspace, or "".
func (r *repository) copyOf(name string) string {
	for _, m := range r.modules {
		if file := filepath.Join(m.Path, filepath.FromSlash(name)); exists(file) && m.Has(file) {
			return file
		}
	}
	return ""
}

// placeFor returns where a copy of an imported file belongs. That is a module which exists, so that buf.yaml needs no change, and
// buf push takes the copy along.
func (r *repository) placeFor(name string) (string, error) {
	var read, others []string
	for _, m := range r.modules {
		file := filepath.Join(m.Path, filepath.FromSlash(name))
		switch {
		case !m.Has(file):
		case exists(filepath.Join(m.Path, filepath.FromSlash(options))):
			return file, nil
		case r.reads(m):
			read = append(read, file)
		default: // another template would generate it there
			others = append(others, file)
		}
	}
	places := append(read, others...)
	if len(places) == 0 {
		folder := filepath.Dir(filepath.Join(r.modules[0].Path, filepath.FromSlash(name)))
		return "", fmt.Errorf("no module of %s may have the file %s; add %s to the includes of the first one", r.config, name, relative(r.workspace(), folder))
	}
	isOwn := func(file string) bool { // other tools fill the folders of borrowed files
		rel := relative(r.workspace(), file)
		return !strings.Contains(rel, "third_party") && !strings.Contains(rel, "vendor")
	}
	return places[max(slices.IndexFunc(places, isOwn), 0)], nil
}

// onlyBelow returns the one outermost folder below dir that has something, or "" if there is none.
func onlyBelow(dir, what string, has func(dir string) bool) (string, error) {
	var found []string
	walk(dir, func(path string, d fs.DirEntry) (enter bool) {
		if d.IsDir() && has(path) {
			found = append(found, relative(dir, path))
			return false
		}
		return strings.Count(relative(dir, path), "/") < searchDepth-1
	})
	switch len(found) {
	case 0:
		return "", nil
	case 1:
		return filepath.Join(dir, found[0]), nil
	}
	return "", fmt.Errorf("several folders have %s: %s; run this in the one that is for your tables", what, strings.Join(found, ", "))
}

// walk calls visit for what is below dir. It leaves out what can't be read, and the folders that hold no sources of the user.
func walk(dir string, visit func(path string, d fs.DirEntry) (enter bool)) {
	entries := 0
	_ = fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error { // this function returns no error
		entries++
		switch {
		case entries > maxEntries:
			return fs.SkipAll
		case err != nil || name == ".":
			return nil
		}
		foreign := d.Name()[0] == '.' || slices.Contains([]string{"node_modules", "vendor", "testdata"}, d.Name())
		if (foreign || !visit(filepath.Join(dir, name), d)) && d.IsDir() {
			return fs.SkipDir
		}
		return nil
	})
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// resolve returns the absolute path of what a file in dir names.
func resolve(dir, name string) string {
	if filepath.IsAbs(name) {
		return filepath.Clean(name)
	}
	return filepath.Join(dir, name)
}

// relative returns a path as a file in dir would name it.
func relative(dir, path string) string {
	rel, err := filepath.Rel(dir, path)
	if err != nil {
		rel = path
	}
	return filepath.ToSlash(rel)
}
