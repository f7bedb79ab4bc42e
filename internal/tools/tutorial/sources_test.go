//go:build unix

package tutorial

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

const (
	repository = "../../.."
	// installPage says how to get fold without a checkout.
	installPage = page
	// fromCheckout and fromCommit are the manual's two ways to run init.
	fromCheckout = `go run -C "$FOLD" ./cmd/protoc-gen-fold init "$PWD"`
	fromCommit   = "go run " + module + "/cmd/protoc-gen-fold@$COMMIT init"
	// fromGo is the page's way to write the first row without the fold command.
	fromGo = "go run . 10.0.0.7:80"
)

// TestFromAGitURL clones the repository, reads a row, and runs the examples of the package comments. It then runs the
// program of the guide for buf with and without NATS.
func TestFromAGitURL(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	origin := t.TempDir()
	for name, text := range moduleFiles(t) {
		writeFile(t, filepath.Join(origin, name), text)
	}
	commitAll(t, origin)
	steps := firstRow(t, `git clone -q "file://`+origin+`" ../fold`+"\n"+strings.Replace(fromCheckout, `"$FOLD"`, "../fold", 1))
	play(t, stableDir(t), slices.Concat(steps, goDocSteps(t), guideSteps(t)))
}

// TestFromAPrivateURL checks that the page's settings make Go fetch a commit from another repository, which has no tag.
// It then moves a project there from a checkout.
func TestFromAPrivateURL(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	text, err := os.ReadFile(installPage)
	settings := regexp.MustCompile("(?m)^1\\. `(git config .*?)`.*\n2\\. `(.*?)`").FindStringSubmatch(string(text))
	if err != nil || settings == nil {
		t.Fatalf("%s lacks the two settings: %v", installPage, err)
	}
	move := regexp.MustCompile("`(go mod edit -dropreplace .*?)`").FindStringSubmatch(string(text))
	if move == nil {
		t.Fatalf("%s does not say how to leave a checkout", installPage)
	}
	origin, home, project := t.TempDir(), t.TempDir(), t.TempDir()
	writeFile(t, filepath.Join(origin, "go.mod"), []byte("module "+module+"\n"))
	writeFile(t, filepath.Join(origin, "fold.go"), []byte("package fold\n"))
	commitAll(t, origin)
	commit := output(t, origin, "git", "rev-parse", "HEAD")
	writeFile(t, filepath.Join(project, "go.mod"),
		[]byte("module own.test/a\nrequire "+module+" v0.0.0\nreplace "+module+" => ../gone\n"))
	writeFile(t, filepath.Join(project, "a.go"), []byte("package a\nimport _ \""+module+"\"\n"))
	got := output(t, project, "env", "URL=file://"+origin, "COMMIT="+commit, "GIT_ALLOW_PROTOCOL=file",
		"GOPROXY=off", "GONOPROXY=", "GOFLAGS=-modcacherw", "GOWORK=off", "GOTOOLCHAIN=local",
		"GIT_CONFIG_GLOBAL="+filepath.Join(home, "gitconfig"), "GOMODCACHE="+filepath.Join(home, "modules"),
		"PATH="+filepath.Join(goOutput(t, "env", "GOROOT"), "bin")+string(os.PathListSeparator)+os.Getenv("PATH"),
		"sh", "-ec", strings.Join([]string{settings[1], settings[2], move[1], "go list -m " + module}, "\n"))
	if !strings.HasSuffix(got, "-"+commit[:12]) {
		t.Errorf("Go finds %q, want the commit %s", got, commit)
	}
}

// commitAll makes a git repository of the files in dir.
func commitAll(t *testing.T, dir string) {
	output(t, dir, "git", "init", "-q")
	output(t, dir, "git", "add", "-A")
	output(t, dir, "git", "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false", "commit", "-qm", "all")
}

// TestFromAModuleZip gets fold without a checkout, from a module proxy in a directory. It also copies an example.
func TestFromAModuleZip(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	if text, err := os.ReadFile(installPage); err != nil || !bytes.Contains(text, []byte(fromCommit)) {
		t.Fatalf("%s lacks %q: %v", installPage, fromCommit, err)
	}
	// The version is part of a path in the module cache, so it must be stable too. The lock of dir covers it.
	dir := stableDir(t)
	version, proxy := "v0.0.1-test"+shortHash(dir), t.TempDir()
	uncache(t, version) // a killed run may have left it
	files := moduleFiles(t)
	var archive bytes.Buffer
	z := zip.NewWriter(&archive)
	for name, text := range files {
		w, err := z.Create(module + "@" + version + "/" + name)
		if err == nil {
			_, err = w.Write(text)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string][]byte{
		"list": []byte(version + "\n"), version + ".info": []byte(`{"Version":"` + version + `"}`), version + ".mod": files["go.mod"], version + ".zip": archive.Bytes(),
	} {
		writeFile(t, filepath.Join(proxy, module, "@v", name), text)
	}
	t.Cleanup(func() { uncache(t, version) })
	initProject := strings.Replace(fromCommit, "$COMMIT", version, 1)
	hasVersion := step{commands: "go list -m " + module, prints: []string{module + " " + version}}
	steps := append(firstRow(t, initProject),
		hasVersion,
		step{
			commands: "cd ..\n" + initProject + " flags acme.dev/toggles --example flags\ncd flags",
			prints:   afterCopy,
		},
		hasVersion,
		step{commands: "find . ! -perm -u+w"}, // the originals in the module cache are read-only
		step{commands: "go list -deps -test . >/dev/null\ngo build -o bin/ .\nls bin", prints: []string{"toggles"}})
	// Go's index of the module cache assumes that the files of a version never change.
	play(t, dir, steps, "GODEBUG=goindex=0", "GOPROXY=file://"+proxy+","+goProxy(t))
}

// firstRow returns the page's steps up to the first row read, with other commands in place of its init.
func firstRow(t *testing.T, init string) []step {
	steps := pageSteps(t)
	last := slices.IndexFunc(steps, func(s step) bool { return s.commands == fromGo+"\n" && s.prints != nil })
	if last < 0 {
		t.Fatalf("%s lacks %q with its output", page, fromGo)
	}
	steps = steps[:last+1]
	if !strings.Contains(steps[0].commands, fromCheckout) {
		t.Fatalf("%s does not begin with %q", page, fromCheckout)
	}
	steps[0].commands = strings.Replace(steps[0].commands, fromCheckout, init, 1)
	commands := 0
	for _, s := range steps {
		commands += strings.Count(s.commands, "\n")
	}
	if commands > 5 {
		t.Errorf("the first row takes %d commands", commands)
	}
	return steps
}

// guideSteps run the guide's program on the tables of init, which are the same, while NATS is up and then while it is down.
func guideSteps(t *testing.T) []step {
	text, err := os.ReadFile(bufGuide)
	program := regexp.MustCompile("(?s)```go\n(package main\n.*?)```").FindSubmatch(text)
	if err != nil || program == nil {
		t.Fatalf("the guide has no program: %v", err)
	}
	body := regexp.MustCompile(`(?s)\nfunc main\(\) \{\n(.*?\n)\}\n`).FindSubmatch(program[1])
	if n := bytes.Count(body[1], []byte("\n")); n > 15 {
		t.Errorf("main has %d lines", n)
	}
	if !bytes.Contains(program[1], []byte("nats.DefaultURL")) {
		t.Fatal("the test can't give the guide's program its server")
	}
	source := strings.NewReplacer(
		"nats.DefaultURL", `nats.DefaultURL[:0]+os.Getenv("EDGE_NATS")`,
		module+"/examples/routes/gen/routes/v1", "example.com/edge/gen/edge/v1", "routesv1fold", "edgev1fold",
	).Replace(string(program[1]))
	row := []string{"...10.0.0.9:80..."}
	return []step{
		{file: "main.go", text: source},
		{commands: "rm -r data\ngo run . 10.0.0.9:80", prints: row},
		{commands: "kill $NATS; wait\ngo run .", prints: row},
	}
}

// moduleFiles returns the files that a release of the working tree would have.
func moduleFiles(t *testing.T) map[string][]byte {
	files := map[string][]byte{}
	for name := range strings.SplitSeq(output(t, repository, "git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"), "\x00") {
		if name == "" || strings.HasPrefix(name, "tools/") { // another module
			continue
		}
		text, err := os.ReadFile(filepath.Join(repository, name))
		if err == nil {
			files[name] = text
		} else if !errors.Is(err, fs.ErrNotExist) {
			t.Fatal(err)
		}
	}
	return files
}

// uncache removes a version of this module from the module cache, whose directories are read-only.
func uncache(t *testing.T, version string) {
	cache := goOutput(t, "env", "GOMODCACHE")
	paths, _ := filepath.Glob(filepath.Join(cache, "cache", "download", module, "@v", version+".*"))
	tree := filepath.Join(cache, module+"@"+version)
	_ = filepath.WalkDir(tree, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			return os.Chmod(path, 0o700)
		}
		return err
	})
	for _, path := range append(paths, tree) {
		if err := os.RemoveAll(path); err != nil {
			t.Error(err)
		}
	}
}

// goProxy returns a GOPROXY that asks the module cache first.
func goProxy(t *testing.T) string {
	return "file://" + filepath.Join(goOutput(t, "env", "GOMODCACHE"), "cache", "download") + "," + goOutput(t, "env", "GOPROXY")
}

func goOutput(t *testing.T, args ...string) string { return output(t, repository, "go", args...) }

func output(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	var stderr bytes.Buffer
	ctx, cancel := context.WithTimeout(context.Background(), compiling) // not the test's, which ends before its cleanup
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, &stderr)
	}
	return strings.TrimSpace(string(out))
}

func writeFile(t *testing.T, path string, text []byte) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, text, 0o600)); err != nil {
		t.Fatal(err)
	}
}
