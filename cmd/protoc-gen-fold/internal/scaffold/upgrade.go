package scaffold

import (
	"errors"
	"fmt"
	"go/version"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/sys/bufconfig"
	"github.com/typedfold/fold/internal/sys/shell"
)

// upgrade keeps a repository building while fold's requirements raise its own.
type upgrade struct {
	modules []userModule      // the first one gets fold, and the others depend on it
	work    string            // the go.work that uses the first module, or ""
	used    map[string]string // the versions that this workspace built with
	vendors []vendorFolder
	saved   map[string][]byte // the files that may change; nil for an absent one
	notes   string
	broken  bool // the notes say why
}

// errBroken means that fold was added, and that the user must mend the build.
var errBroken = errors.New("fold was added, but the repository does not build; the lines above say what to do")

type userModule struct {
	project
	before goFile
}

// keepBuilding calls change, which adds fold to the directory's module, and then mends what that has broken.
// It returns what is left to the user. After any error but errBroken, the files of Go's modules are as they were.
func (p project) keepBuilding(change func() error) (notes string, err error) {
	u, err := p.in(goModuleAround(p.dir)).beginUpgrade()
	if err != nil {
		return "", err
	}
	if err = change(); err == nil {
		err = u.finish()
	}
	if err != nil {
		return "", errors.Join(err, u.undo())
	}
	if u.broken {
		return u.notes, errBroken
	}
	return u.notes, nil
}

func (p project) beginUpgrade() (*upgrade, error) {
	own, err := p.goMod()
	if err != nil {
		return nil, err
	}
	u := &upgrade{saved: map[string][]byte{}}
	for _, m := range append([]project{p}, p.dependents(own.Module.Path)...) {
		before, err := m.goMod()
		if err := errors.Join(err, u.save(m.path("go.mod")), u.save(m.path("go.sum"))); err != nil {
			return nil, err
		}
		u.modules = append(u.modules, userModule{m, before})
		u.vendors = append(u.vendors, m.vendorFolders("mod")...)
	}
	return u, u.findWorkspace(p)
}

// workFile returns the go.work that the go command uses in the directory, or "".
func (p project) workFile() (string, error) {
	file, err := p.outputWith(nil, "go", "env", "GOWORK")
	if file == "off" {
		return "", err
	}
	return file, err
}

func (u *upgrade) findWorkspace(p project) error {
	file, err := p.workFile()
	if err != nil || file == "" {
		return err
	}
	work, err := p.readGoFile("work", file)
	if err != nil {
		return err
	}
	for _, use := range work.Use {
		if resolve(filepath.Dir(file), use.DiskPath) == p.dir {
			u.work, u.used = file, p.usedVersions()
			u.vendors = append(u.vendors, p.in(filepath.Dir(file)).vendorFolders("work")...)
			return u.save(file)
		}
	}
	u.notes += fmt.Sprintf("%s lacks this module, so run: go work use %s\n\n", shown(file), shell.Words(shown(p.dir)))
	return nil
}

func (u *upgrade) save(file string) (err error) {
	if u.saved[file], err = os.ReadFile(file); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (u *upgrade) undo() (err error) {
	for file, text := range u.saved {
		if text != nil {
			err = errors.Join(err, os.WriteFile(file, text, 0o644))
		} else if exists(file) {
			err = errors.Join(err, os.Remove(file))
		}
	}
	return err
}

func (u *upgrade) finish() error {
	first := u.modules[0]
	mod, err := first.goMod()
	if err != nil {
		return err
	}
	raised := map[int]bool{} // by the position of each module that has followed
	for i, m := range u.modules {
		switch changed, err := m.follow(mod.folderOf(module, first.dir)); {
		case err == nil:
			raised[i] = changed
			u.notes += m.tidyNote()
		case i == 0:
			return err
		default: // it may have been broken for long
			u.notes += fmt.Sprintf("%s depends on this module, and could not be updated: %v\n"+
				"Fix that, and run go mod tidy there.\n\n", shown(m.path("go.mod")), err)
		}
	}
	if err := u.raiseWorkspace(first.project); err != nil {
		return err
	}
	for _, v := range u.vendors { // before the compiler runs, which the user may interrupt
		if note := v.renew(); note != "" {
			u.notes, u.broken = u.notes+note, true
		}
	}
	for _, i := range slices.Sorted(maps.Keys(raised)) {
		if i > 0 || u.work == "" {
			u.check(u.modules[i].project, []string{"GOWORK=off"}, raised[i])
		}
	}
	if u.work != "" { // all its modules share their requirements
		changed := first.listRaised(u.work, u.used, first.usedVersions())
		u.check(first.project, nil, len(changed) > 0)
	}
	return nil
}

// follow completes the module's files, and lists what was raised. checkout is the folder that replaces fold, or "".
func (m userModule) follow(checkout string) (raised bool, err error) {
	now, err := m.goMod()
	if err == nil && checkout != "" && now.folderOf(module, m.dir) == "" { // no module inherits a replacement
		if bufconfig.Within(gitRoot(m.dir), checkout) {
			checkout = "./" + relative(m.dir, checkout)
		}
		err = m.run("go", "mod", "edit", "-replace", module+"="+checkout, m.path("go.mod"))
	}
	if err == nil {
		err = m.completeSums()
	}
	if err == nil {
		now, err = m.goMod()
	}
	if err != nil {
		return false, err
	}
	m.listRaised(m.path("go.mod"), map[string]string{"go": m.before.Go}, map[string]string{"go": now.Go})
	modules := m.listRaised(m.path("go.mod"), m.before.versions(), now.versions())
	if len(modules) == 0 {
		return false, nil
	}
	// A module that no file imports may be there for go run.
	_, err = m.output(append([]string{"go", "mod", "download"}, modules...)...)
	return true, err
}

// tidyNote names the step that a module needs if it does not require fold yet. Nothing there imports fold, so the next
// go mod tidy would drop a requirement that init added.
func (m userModule) tidyNote() string {
	if now, err := m.goMod(); err != nil || now.versions()[module] != "" {
		return ""
	}
	return fmt.Sprintf("%s depends on this module. If it imports a package that gets a table, it needs fold too.\n"+
		"After you generate that table, run: %s\n\n", shown(m.path("go.mod")), m.typed("go mod tidy"))
}

// raiseWorkspace raises the Go version of go.work, if there is one.
func (u *upgrade) raiseWorkspace(p project) error {
	if u.work == "" {
		return nil
	}
	mod, err := p.goMod()
	if err != nil {
		return err
	}
	work, err := p.readGoFile("work", u.work)
	if err == nil && version.Compare("go"+work.Go, "go"+mod.Go) < 0 {
		err = p.run("go", "work", "edit", "-go", mod.Go, u.work)
	}
	return err
}

// listRaised prints and returns the modules whose versions have changed.
func (p project) listRaised(file string, before, after map[string]string) (raised []string) {
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if after[name] != "" && after[name] != before[name] {
			fmt.Fprintf(p.log, "raised %s %s => %s for %s\n", name, before[name], after[name], shown(file))
			raised = append(raised, name)
		}
	}
	return raised
}

// listAll runs go list on the user's packages, tests and tools, and on what they import.
func (p project) listAll(env []string, flags ...string) (string, error) {
	list := []string{"go", "list", "-mod=readonly", "-buildvcs=false", "-e", "-deps"}
	own, err := p.outputWith(env, slices.Concat(list, flags, []string{"-test", "work"})...)
	if err != nil {
		return "", err
	}
	tools, err := p.outputWith(env, slices.Concat(list, flags, []string{"tool"})...)
	return strings.TrimSpace(own + "\n" + tools), err
}

// usedVersions returns the versions of the modules that the workspace builds with. One that does not load has none.
func (p project) usedVersions() map[string]string {
	text, _ := p.listAll(nil, "-f", "{{with .Module}}{{.Path}} {{.Version}}{{end}}")
	versions := map[string]string{}
	for line := range strings.Lines(text) {
		if name, selected, ok := strings.Cut(strings.TrimSpace(line), " "); ok {
			versions[name] = selected
		}
	}
	return versions
}

// check compiles the user's code if this run has raised a module, or if an earlier one may have.
func (u *upgrade) check(p project, env []string, raised bool) {
	if hadFold := u.modules[0].before.versions()[module] != ""; !raised && !hadFold {
		return
	}
	note := p.compile(env)
	u.notes += note
	// The compiler's errors follow a line "# package". Others are of missing packages, such as ungenerated ones.
	u.broken = u.broken || raised && strings.Contains(note, "\n  # ")
}

// compile returns a note if a package does not compile.
func (p project) compile(env []string) string {
	fmt.Fprintf(p.log, "compile the Go code in %s, which may take minutes\n", p.dir)
	text, err := p.listAll(env, "-export", "-f", "{{with .Error}}{{.}}{{end}}")
	if err != nil {
		text = err.Error()
	}
	if text == "" {
		return ""
	}
	const maxLines = 20
	lines := strings.Split(text, "\n")
	if len(lines) > maxLines {
		lines = append(lines[:maxLines], fmt.Sprintf("and %d more lines", len(lines)-maxLines))
	}
	return fmt.Sprintf("The Go code in %s does not compile:\n\n  %s\n\n"+
		"If generated code is missing, generate it and run init again.\n"+
		"If it compiled before, a raised module has changed. Adapt or upgrade the code that uses it.\n"+
		"Or try its old version: go mod edit -replace MODULE=MODULE@VERSION\n\n",
		p.dir, strings.Join(lines, "\n  "))
}
