//go:build unix

package tutorial

import (
	"bytes"
	"context"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/typedfold/fold/internal/testkit"
)

const bufGuide = repository + "/docs/guides/buf.md"

// layout is a repository that uses buf. Each has the file shop/v1/shop.proto in the folder protos, and gets the guide's table there.
type layout struct {
	name   string
	files  map[string]string
	protos string
	goDir  string // of go.mod; the generated code is in its folder gen
	input  string // of buf lint
	// initIn is where init runs. managed is true if the files need no go_package.
	initIn            string
	managed, validate bool
	// inGuide is the number of the guide's YAML block that init must print, counted from 1.
	inGuide int
}

const (
	goPluginV2 = "plugins:\n  - local: [go, tool, protoc-gen-go]\n    out: gen\n    opt: paths=source_relative\n"
	goPluginV1 = "plugins:\n  - plugin: go\n    path: [go, tool, protoc-gen-go]\n    out: gen\n    opt: paths=source_relative\n"
	managedV2  = "managed:\n  enabled: true\n  override:\n    - {file_option: go_package_prefix, value: example.com/repo/gen}\n"
	managedV1  = "managed:\n  enabled: true\n  go_package_prefix:\n    default: example.com/repo/gen\n"
)

var layouts = []layout{
	{name: "v2 with managed mode", protos: "api", managed: true, inGuide: 1, files: map[string]string{
		"buf.yaml":     "version: v2\nmodules:\n  - path: api\nlint:\n  use: [STANDARD, COMMENTS]\n",
		"buf.gen.yaml": "version: v2\n" + managedV2 + goPluginV2,
	}},
	{name: "a v1 workspace with managed mode", protos: "api", managed: true, inGuide: 2, files: map[string]string{
		"buf.work.yaml":            "version: v1\ndirectories: [third_party, api]\n",
		"api/buf.yaml":             "version: v1\n",
		"third_party/buf.yaml":     "version: v1\n",
		"third_party/x/v1/x.proto": "syntax = \"proto3\";\npackage x.v1;\n",
		"buf.gen.yaml":             "version: v1\n" + managedV1 + goPluginV1,
	}},
	{name: "v1 below the template, with protovalidate", protos: "schemas", input: "schemas", validate: true, files: map[string]string{
		"schemas/buf.yaml": "version: v1\nlint:\n  use: [DEFAULT]\n",
		"buf.gen.yaml":     "version: v1\r\n" + strings.ReplaceAll(goPluginV1, "\n", "\r\n"),
	}},
	{name: "several modules, inputs, and go.mod in a subfolder", protos: "apis/edge", goDir: "backend", initIn: "backend", files: map[string]string{
		"buf.yaml":               "version: v2\nmodules:\n  - path: apis/base\n  - path: apis/edge\n",
		"apis/base/x/v1/x.proto": "syntax = \"proto3\";\npackage x.v1;\noption go_package = \"example.com/repo/gen/x/v1\";\n",
		"buf.gen.yaml": "version: v2\ninputs:\n- directory: .\nplugins:\n- local: [go, -C, backend, tool, protoc-gen-go]\n" +
			"  out: backend\n  opt: [module=example.com/repo]\n",
	}},
	{name: "protos in the root, managed mode and protovalidate", protos: ".", managed: true, validate: true, files: map[string]string{
		"buf.yaml":     "version: v2\n",
		"buf.gen.yaml": "version: v2\n" + managedV2 + goPluginV2,
	}},
}

const getTest = `package repo

import (
	"testing"

	routesv1 "example.com/repo/gen/routes/v1"
	"example.com/repo/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	// import
)

func TestGet(t *testing.T) {
	var opts []fold.Option
	// options
	routes := foldtest.Open(t, routesv1fold.Edge, opts...).Tables.Route
	if _, err := routes.Put(t.Context(), &routesv1.Route{Tenant: "acme", Domain: "example.com", Origin: "web:80"}); err != nil {
		t.Fatal(err)
	}
	route, _, err := routes.Get(t.Context(), routesv1fold.RouteKey{Tenant: "acme", Domain: "example.com"})
	if route.GetOrigin() != "web:80" {
		t.Fatal(route, err)
	}
}
`

// TestExistingRepositories takes each layout from init to a Get. It adds only the lines that the commands print.
func TestExistingRepositories(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	guide := string(testkit.Value(os.ReadFile(bufGuide)))
	for _, l := range layouts {
		t.Run(l.name, func(t *testing.T) {
			r := newRepo(t, l)
			lint := strings.TrimSpace("buf lint " + l.input)
			r.run(".", lint)

			printed := r.run(l.initIn, fromCheckout)
			for name, text := range l.files {
				if r.read(name) != text {
					t.Errorf("init has changed %s", name)
				}
			}
			r.run(".", lint)
			if l.inGuide > 0 && !strings.Contains(printed, guideBlocks(guide, "yaml")[l.inGuide-1]) {
				t.Errorf("init does not print the guide's lines:\n%s", printed)
			}
			generate := r.follow(printed)
			if l.validate {
				generate = r.follow(r.run(l.goDir, "go tool protoc-gen-fold add-validate"))
			}
			if again := r.run(l.goDir, "go tool protoc-gen-fold init"); strings.Contains(again, "Add these lines") {
				t.Errorf("init still misses lines:\n%s", again)
			}

			schema, test := l.sources(guideBlocks(guide, "proto")[0])
			r.write(filepath.Join(l.protos, "routes/v1/routes.proto"), schema)
			r.write(filepath.Join(l.goDir, "get_test.go"), test)
			if out := r.run(".", generate+" 2>&1"); out != "" {
				t.Errorf("%s prints:\n%s", generate, out)
			}
			if !strings.Contains(l.files["buf.yaml"], "COMMENTS") { // the guide's table has none
				r.run(".", lint)
			}
			r.wantNoCodeOfCopies()
			r.run(l.goDir, "go test -mod=mod -vet=off .")
		})
	}
}

// sources returns the table and the test for the layout.
func (l layout) sources(schema string) (_, test string) {
	test = getTest
	if l.managed {
		schema = regexp.MustCompile(`option go_package.*\n`).ReplaceAllString(schema, "")
	}
	if l.validate {
		schema = strings.NewReplacer(`import "fold`, "import \"buf/validate/validate.proto\";\n"+`import "fold`,
			`{domain}"`, `{domain}" validate: true`, "origin = 3", "origin = 3 [(buf.validate.field).string.min_len = 1]").Replace(schema)
		test = strings.NewReplacer("// import", `"`+module+`/runtime/foldvalidate"`, "// options",
			"v, _ := foldvalidate.New(&routesv1.Route{})\n\topts = append(opts, func(c *fold.Config) { c.Validator = v })").Replace(test)
	}
	return schema, test
}

func guideBlocks(guide, lang string) (texts []string) {
	for _, m := range fenced.FindAllStringSubmatch(guide, -1) {
		if m[1] == lang {
			texts = append(texts, m[2])
		}
	}
	return texts
}

// repo is a user's repository.
type repo struct {
	t   *testing.T
	dir string
	env []string
}

func newRepo(t *testing.T, l layout) *repo {
	r := &repo{t: t, dir: stableDir(t), env: append(os.Environ(),
		"PATH="+standIns(t)+string(os.PathListSeparator)+os.Getenv("PATH"), "FOLD="+testkit.Value(filepath.Abs(repository)),
		"GOWORK=off", testkit.GoFlags("-ldflags=-w -buildvcs=false"), "GOPROXY="+goProxy(t), "GOSUMDB=off")}
	for name, text := range l.files {
		r.write(name, text)
	}
	shop := "syntax = \"proto3\";\npackage shop.v1;\n"
	if !l.managed {
		shop += `option go_package = "example.com/repo/gen/shop/v1";`
	}
	r.write(filepath.Join(l.protos, "shop/v1/shop.proto"), shop)
	protobuf := goOutput(t, "list", "-m", "google.golang.org/protobuf")
	r.write(filepath.Join(l.goDir, "go.mod"), "module example.com/repo\n\ngo 1.24\n\nrequire "+protobuf+"\n\ntool google.golang.org/protobuf/cmd/protoc-gen-go\n")
	r.write(filepath.Join(l.goDir, "repo.go"), "package repo\n")
	r.run(".", "git init -q")
	return r
}

func (r *repo) write(name, text string) { writeFile(r.t, filepath.Join(r.dir, name), []byte(text)) }

func (r *repo) read(name string) string {
	return string(testkit.Value(os.ReadFile(filepath.Join(r.dir, name))))
}

// run runs a shell command in a folder of the repository, and returns its standard output.
func (r *repo) run(folder, command string) string {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), compiling)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "sh", "-ec", command)
	cmd.Dir, cmd.Stderr = filepath.Join(r.dir, folder), &stderr
	cmd.Env = append(slices.Clone(r.env), "PWD="+cmd.Dir)
	out, err := cmd.Output()
	if err != nil {
		r.t.Fatalf("%s: %v\n%s%s", command, err, out, &stderr)
	}
	return string(out)
}

var (
	linesToAdd      = regexp.MustCompile(`(?s)Add these lines to (\S+), [^\n]*:\n\n(.*?\n)\n`)
	generateCommand = regexp.MustCompile(`(?m)^  (buf generate.*)`)
)

// follow adds the printed lines to their files, and returns the command that generates.
func (r *repo) follow(printed string) (generate string) {
	for _, m := range linesToAdd.FindAllStringSubmatch(printed, -1) {
		name := strings.TrimPrefix(m[1], r.dir)
		var have, more any
		testkit.Must(r.t, yaml.Unmarshal([]byte(r.read(name)), &have))
		testkit.Must(r.t, yaml.Unmarshal([]byte(m[2]), &more))
		r.write(name, string(testkit.Value(yaml.Marshal(merged(have, more)))))
	}
	if m := generateCommand.FindStringSubmatch(printed); m != nil {
		return m[1]
	}
	return "buf generate"
}

// merged adds YAML as a reader would. An input that is there already gets the new lines.
func merged(have, more any) any {
	switch have := have.(type) {
	case map[string]any:
		for key, value := range more.(map[string]any) {
			have[key] = merged(have[key], value)
		}
		return have
	case []any:
		for _, item := range more.([]any) {
			input, _ := item.(map[string]any)
			i := slices.IndexFunc(have, func(other any) bool {
				return input["directory"] != nil && other.(map[string]any)["directory"] == input["directory"]
			})
			if i < 0 {
				have = append(have, item)
			} else {
				have[i] = merged(have[i], item)
			}
		}
		return have
	}
	return more
}

func (r *repo) wantNoCodeOfCopies() {
	testkit.Must(r.t, filepath.WalkDir(r.dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && (d.Name() == "options.pb.go" || d.Name() == "validate.pb.go") {
			r.t.Errorf("%s was generated", path)
		}
		return err
	}))
}
