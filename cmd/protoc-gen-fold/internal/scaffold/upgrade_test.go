//go:build unix

package scaffold

import (
	"archive/zip"
	"bytes"
	"errors"
	"io"
	"maps"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// These tests add a tiny stand-in for fold to a repository. It raises the module lib, whose new version lacks a name,
// and imports other modules on Windows and under a build tag.

const (
	requiresLib = "\ngo 1.24\nrequire lib.test/lib v0.1.0\n"
	usesKept    = "package own\nimport \"lib.test/lib\"\nvar _ = lib.Kept\n"
	usesGone    = "package own\nimport \"lib.test/lib\"\nvar _ = lib.Gone\n"
	emptyMain   = "package main\nfunc main() {}\n"
)

// serveModules makes the go command get its modules from a folder.
func serveModules(t *testing.T) {
	proxy := tree{}
	for release, sources := range map[string]tree{
		"lib.test/lib@v0.1.0": {"lib.go": "package lib\nconst Kept, Gone = 1, 2\n", "tool/main.go": emptyMain},
		"lib.test/lib@v0.2.0": {
			"go.mod":         "require lib.test/windows v0.1.0\nrequire lib.test/debug v0.1.0\n",
			"debug.go":       "//go:build debug\n\npackage lib\nimport _ \"lib.test/debug\"\n",
			"lib.go":         "package lib\nconst Kept = 1\n",
			"lib_windows.go": "package lib\nimport _ \"lib.test/windows\"\n", "tool/main.go": emptyMain,
		},
		"lib.test/debug@v0.1.0":   {"debug.go": "package debug\n"},
		"lib.test/windows@v0.1.0": {"windows.go": "package windows\n"},
	} {
		path, version, _ := strings.Cut(release, "@")
		sources["go.mod"] = "module " + path + "\ngo 1.24\n" + sources["go.mod"]
		var archive bytes.Buffer
		z := zip.NewWriter(&archive)
		for name, text := range sources {
			testkit.Value(io.WriteString(testkit.Value(z.Create(release+"/"+name)), text))
		}
		testkit.Must(t, z.Close())
		base := path + "/@v/" + version
		proxy[base+".info"] = `{"Version": "` + version + `"}`
		proxy[base+".mod"], proxy[base+".zip"] = sources["go.mod"], archive.String()
	}
	for name, value := range map[string]string{
		"GOPROXY": "file://" + folderWith(t, proxy), "GONOPROXY": "none", "GOSUMDB": "off", "GOWORK": "",
		"GOMODCACHE": t.TempDir(), "GOFLAGS": "-modcacherw -buildvcs=false",
	} {
		t.Setenv(name, value)
	}
}

// upgradeCase has the shell commands that run before and after fold is added. want is in the notes, if there are any.
type upgradeCase struct {
	files               tree
	before, after, want string
}

var upgradeCases = map[string]upgradeCase{
	"a package": {after: "go build . && GOOS=windows go list -deps ."},
	"a tool": {
		files:  tree{"own.go": "package own"},
		before: "go mod edit -tool lib.test/lib/tool", after: "go list -deps tool",
	},
	"a module for go run": {files: tree{"own.go": "package own"}, after: "go list -deps lib.test/lib/tool"},
	"a build tag": {
		files: tree{"own.go": "package own", "tag.go": "//go:build e2e\n\n" + usesKept},
		after: "GOOS=windows go list -tags e2e -deps .",
	},
	"a name is gone":        {files: tree{"gone.go": usesGone}, want: "undefined: lib.Gone"},
	"a test's name is gone": {files: tree{"gone_test.go": usesGone}, want: "undefined: lib.Gone"},
	"vendored":              {before: "go mod vendor", after: "go build ."},
	"vendored and patched": {
		before: "go mod vendor && echo // mine >>vendor/lib.test/lib/lib.go",
		after:  "grep mine vendor/lib.test/lib/lib.go", want: "&& go mod vendor",
	},
	"a workspace":          {files: tree{"go.work": "go 1.24\nuse .\n"}, after: "go build ."},
	"a vendored workspace": {files: tree{"go.work": "go 1.24\nuse .\n"}, before: "go work vendor", after: "go build ."},
	"outside a workspace":  {files: tree{"go.work": "go 1.24\n"}, want: "go work use ."},
	"another module of the workspace": {want: "undefined: lib.Gone", files: tree{
		"go.work": "go 1.24\nuse .\nuse ./b\n", "b/go.mod": "module own.test/b" + requiresLib, "b/b.go": usesGone,
	}},
	"code that is not generated yet": {
		files: tree{"use.go": "package own\nimport _ \"own.test/a/gen\"\n"}, want: "generate it and run init again",
	},
	"a dependent module that was broken": {after: "go build .", want: "b/go.mod depends on this module", files: tree{
		"b/go.mod": "module own.test/b\ngo 1.24\nrequire own.test/a v0.0.0\nreplace own.test/a => ../\n" +
			"require lib.test/lost v0.1.0\n",
		"b/b.go": "package b\nimport _ \"own.test/a\"\n",
	}},
	"a module that depends on this one": {
		before: "go -C b mod tidy", after: "go -C b build .", want: "go mod tidy -C b",
		files: tree{
			"b/go.mod": "module own.test/b\ngo 1.24\nrequire own.test/a v0.0.0\nreplace own.test/a => ../\n",
			"b/b.go":   "package b\nimport _ \"own.test/a\"\n",
		},
	},
}

func tinyCheckout(t *testing.T) string {
	return folderWith(t, tree{
		"go.mod": "module " + module + "\ngo 1.26.0\nrequire lib.test/lib v0.2.0\n", "fold.go": "package fold\n",
	})
}

func TestTheRepositoryStillBuilds(t *testing.T) {
	testkit.Long(t)
	serveModules(t)
	checkout := tinyCheckout(t)
	for name, c := range upgradeCases {
		t.Run(name, func(t *testing.T) {
			files := tree{".git/HEAD": "", "go.mod": "module own.test/a" + requiresLib, "own.go": usesKept}
			maps.Copy(files, c.files)
			var log strings.Builder
			p := project{testkit.Context(t), folderWith(t, files), &log}
			t.Chdir(p.dir)
			_, err := p.outputWith(nil, "sh", "-ec", "GOWORK=off go mod download lib.test/lib\n"+c.before)
			testkit.Must(t, err)

			notes, err := p.keepBuilding(func() error {
				return p.run("go", "mod", "edit", "-require", module+"@v0.0.0", "-replace", module+"="+checkout)
			})
			if broken := strings.Contains(c.want, "undefined") || strings.Contains(c.want, "vendor"); broken {
				if !errors.Is(err, errBroken) {
					t.Errorf("the repository does not build, and the error is %v", err)
				}
				err = nil
			}
			if err != nil || !strings.Contains(notes, c.want) || c.want == "" && notes != "" {
				t.Errorf("got the notes %q, want %q: %v", notes, c.want, err)
			}
			const raised = "raised go 1.24 => 1.26.0 for go.mod\nraised lib.test/lib v0.1.0 => v0.2.0 for go.mod\n"
			if !strings.Contains(log.String(), raised) {
				t.Errorf("the log lacks what was raised:\n%s", &log)
			}
			_, err = p.outputWith(nil, "sh", "-ec", c.after)
			testkit.Must(t, err)

			if c.want != "" {
				again, err := p.keepBuilding(func() error { return nil })
				if !strings.Contains(again, c.want) {
					t.Errorf("a second run has the notes %q, want %q: %v", again, c.want, err)
				}
			}
		})
	}
}

// TestThePrintedStepsWork adds fold to the module in the folder "api(1)", and then gives that module a table.
// The printed commands, typed in the root, must quote that name and make the repository build.
func TestThePrintedStepsWork(t *testing.T) {
	testkit.Long(t)
	serveModules(t)
	checkout := tinyCheckout(t)
	const (
		workspace = "go work init './api(1)' && "
		service   = "go mod init own.test/b && go mod edit -replace 'own.test/a=./api(1)' && " +
			`echo 'package b; import _ "own.test/a"' >b.go && go mod tidy`
		patch = " && echo // mine >>vendor/lib.test/lib/lib.go"
	)
	step := regexp.MustCompile(`run: (.*)`)
	for name, c := range map[string]struct{ before, build string }{
		"a dependent module":          {service, "go build ."},
		"a vendored dependent module": {service + " && go mod vendor", "go build ."},
		"a vendored subfolder":        {"go mod vendor -C 'api(1)'", "go build -C 'api(1)'"},
		"a vendored workspace":        {workspace + "go work vendor", "go build own.test/a"},
		"a patched workspace":         {workspace + "go work vendor" + patch, "go build own.test/a"},
		"a vendored module in a workspace": {
			workspace + "GOWORK=off go mod vendor -C 'api(1)'", "GOWORK=off go build -C 'api(1)'",
		},
	} {
		t.Run(name, func(t *testing.T) {
			var log strings.Builder
			files := tree{
				".git/HEAD": "", "api(1)/go.mod": "module own.test/a" + requiresLib, "api(1)/own.go": usesKept,
			}
			root := project{testkit.Context(t), folderWith(t, files), &log}
			t.Chdir(root.dir)
			shell := func(commands string) {
				t.Helper()
				_, err := root.outputWith(nil, "sh", "-ec", commands)
				testkit.Must(t, err)
			}
			shell("go mod tidy -C 'api(1)' && " + c.before)

			api := root.in(root.path("api(1)"))
			notes, err := api.keepBuilding(func() error {
				return api.run("go", "mod", "edit", "-require", module+"@v0.0.0", "-replace", module+"="+checkout)
			})
			if !errors.Is(err, errBroken) {
				testkit.Must(t, err)
			}
			shell(`echo 'package own; import _ "` + module + `"' >'api(1)/table.go'`)
			for _, m := range step.FindAllStringSubmatch(log.String()+notes, -1) {
				shell(m[1])
			}
			shell(c.build)
		})
	}
}

func TestAFailureLeavesTheModuleAsItWas(t *testing.T) {
	testkit.Long(t)
	serveModules(t)
	const goMod = "module own.test/a" + requiresLib
	p := project{testkit.Context(t), folderWith(t, tree{"go.mod": goMod, "own.go": usesKept}), io.Discard}
	_, err := p.keepBuilding(func() error { // the proxy lacks what the real fold requires
		_, err := p.addFold(tools)
		return err
	})
	if have := string(testkit.Value(os.ReadFile(p.path("go.mod")))); err == nil || have != goMod || p.has("go.sum") {
		t.Errorf("after the error %v, go.mod is:\n%s", err, have)
	}
}
