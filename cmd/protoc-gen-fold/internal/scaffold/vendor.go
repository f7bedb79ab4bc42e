package scaffold

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// vendorFolder is the folder vendor of a module or a workspace. Go builds nothing while it differs from go.mod.
type vendorFolder struct {
	project
	kind string // "mod" or "work"
	// plain says that it has only what Go wrote, so that writing it again loses nothing.
	plain bool
}

// vendorFolders returns the directory's vendor folder, if it has one of that kind.
func (p project) vendorFolders(kind string) []vendorFolder {
	list := p.path("vendor/modules.txt")
	if !exists(list) || contains(list, "## workspace") != (kind == "work") {
		return nil
	}
	v := vendorFolder{project: p, kind: kind}
	v.plain = v.compare() == nil
	return []vendorFolder{v}
}

func (v vendorFolder) goCommand(args ...string) error {
	var env []string
	if v.kind == "mod" {
		env = []string{"GOWORK=off"}
	}
	_, err := v.outputWith(env, append([]string{"go"}, args...)...)
	return err
}

// compare returns an error if the folder has a file that Go would remove or change.
func (v vendorFolder) compare() error {
	fresh, err := os.MkdirTemp("", "fold-vendor")
	if err != nil {
		return err
	}
	defer os.RemoveAll(fresh)
	if err := v.goCommand(v.kind, "vendor", "-o", fresh); err != nil {
		return err
	}
	return fs.WalkDir(os.DirFS(v.path("vendor")), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || name == "modules.txt" {
			return err
		}
		have, haveErr := os.ReadFile(v.path("vendor/" + name))
		want, wantErr := os.ReadFile(filepath.Join(fresh, name))
		if withUnixLines(have) != withUnixLines(want) { // git may have converted them
			return fmt.Errorf("%s differs", name)
		}
		return errors.Join(haveErr, wantErr)
	})
}

func (v vendorFolder) write() error {
	err := v.goCommand(v.kind, "vendor")
	if err == nil || v.kind != "mod" {
		return err
	}
	// Go also vendors what other modules import under any build tag. Only tidy adds that to go.sum.
	if err := v.run("go", "mod", "tidy"); err != nil {
		return err
	}
	return v.goCommand("mod", "vendor")
}

// renew writes the folder again if that is safe. It returns what is left to the user.
func (v vendorFolder) renew() string {
	folder := shown(v.path("vendor"))
	if v.plain {
		fmt.Fprintf(v.log, "renew %s; after your first table, run: %s\n", folder, v.command())
		if err := v.write(); err != nil {
			return fmt.Sprintf("Go builds nothing until %s is renewed, and that failed: %v\n\n", folder, err)
		}
		return ""
	}
	if v.goCommand("list", "-mod=vendor", "tool") == nil { // the user has renewed it
		return ""
	}
	return fmt.Sprintf("%s may have changes of yours, so init left it alone.\n"+
		"Go builds nothing until you run: %s\n\n", folder, v.command())
}

// command returns what the user types to write the folder again.
func (v vendorFolder) command() string {
	if v.kind == "work" { // its root may be no module, and tidy does not see the modules of a workspace
		return v.typed("go work vendor")
	}
	command := v.typed("go mod vendor")
	if work, _ := v.workFile(); work != "" { // an error has ended init before
		command = "GOWORK=off " + command
	}
	return v.typed("go mod tidy") + " && " + command
}
