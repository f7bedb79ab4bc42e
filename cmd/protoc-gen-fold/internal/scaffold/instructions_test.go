package scaffold

import (
	"io"
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

type tree = map[string]string

const (
	v2         = "version: v2\n"
	twoModules = v2 + "modules: [{path: api}, {path: admin}]\n"
	goEntry    = "plugins:\n- {local: protoc-gen-go, out: gen, opt: paths=source_relative}\n"
	foldEntry  = "- {local: protoc-gen-fold, out: gen, opt: paths=source_relative, strategy: all}\n"
	complete   = v2 + "inputs: [{directory: ., exclude_paths: [api/fold/v1]}]\n" + goEntry + foldEntry
	onlyWeb    = v2 + "plugins: [{local: protoc-gen-es, out: web}]\n"
	managed    = "managed:\n  enabled: true\n  override: [{file_option: go_package_prefix, value: a.dev/r/gen}]\n"

	shopFile    = "api/shop/v1/shop.proto"
	shopTable   = `import "fold/v1/options.proto"; message Item { option (fold.v1.table) = {}; }`
	optionsText = "package fold.v1; message Table {}"
)

// repositoryWith changes to a repository that lacks only the copy, with some files added or replaced.
// An empty text removes a file.
func repositoryWith(t *testing.T, changed tree) string {
	all := tree{
		".git/HEAD": "main", "go.mod": "module a.dev/r\n", "buf.yaml": v2 + "modules: [{path: api}]\n",
		"buf.gen.yaml": complete, shopFile: `option go_package = "a.dev/r/gen/shop/v1;shopv1";` + shopTable,
	}
	maps.Copy(all, changed)
	maps.DeleteFunc(all, func(_, text string) bool { return text == "" })
	dir := folderWith(t, all)
	t.Chdir(dir)
	return dir
}

// instructionCase is a repository, and texts that init must and must not print there. Without any, all is well.
type instructionCase struct {
	files         tree
	in, template  string
	want, wantNot string
}

func checkInstructions(t *testing.T, cases map[string]instructionCase) {
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			r := testkit.Value(repositoryFor(filepath.Join(repositoryWith(t, c.files), c.in), c.template))
			testkit.Must(t, writeCopy(testkit.Value(r.placeForOptions()), []byte(optionsText), io.Discard))
			got := r.instructions(testkit.Value(r.goModule()))
			if !strings.Contains(got, c.want) || c.want == "" && got != "" {
				t.Errorf("want %q, got:\n%s", c.want, got)
			}
			if c.wantNot != "" && strings.Contains(got, c.wantNot) {
				t.Errorf("want no %q, got:\n%s", c.wantNot, got)
			}
		})
	}
}

func TestTheTemplateForGoIsFound(t *testing.T) {
	const remote = v2 + "inputs: [{module: buf.build/acme/other}]\n" + goEntry
	const getsThePlugin = ", under its own keys where it has them:\n\nplugins:"
	checkInstructions(t, map[string]instructionCase{
		"the usual one": {},
		"any name":      {files: tree{"buf.gen.yaml": onlyWeb, "golang.yml": complete}},
		"JSON": {want: "gen.json" + getsThePlugin, files: tree{
			"buf.gen.yaml": "", "gen.json": `{"version": "v2", "plugins": [{"local": "protoc-gen-go", "out": "gen"}]}`,
		}},
		"beside a remote input": {want: "buf.gen.own.yaml" + getsThePlugin, files: tree{
			"buf.gen.yaml": remote, "buf.gen.own.yaml": v2 + goEntry,
		}},
		"beside one for tests": {want: "buf.gen.server.yaml" + getsThePlugin, files: tree{
			"buf.gen.yaml":        v2 + "plugins: [{local: protoc-gen-go, out: test/gen}]",
			"buf.gen.server.yaml": v2 + goEntry,
		}},
		"the one with tables": {want: "to buf.gen.yaml", wantNot: "plugins:", files: tree{
			"buf.gen.yaml": v2 + goEntry, "buf.gen.server.yaml": complete,
		}},
		"named": {template: "b.yaml", want: "b.yaml" + getsThePlugin, files: tree{"b.yaml": v2 + goEntry}},
		"run from above by a script": {files: tree{
			"buf.gen.yaml": "", "tools/go.yaml": complete,
			"Makefile": "\t$(BUF) generate \\\n --template=tools/go.yaml",
		}},
		"run from above, as its code shows": {files: tree{
			"buf.gen.yaml": "", "tools/go.yaml": complete, "gen/shop/v1/shop.pb.go": "package shopv1",
		}},
		"gogo": {want: "can't use those of gocosmos", files: tree{
			"buf.gen.yaml": "version: v1\nplugins: [{name: gocosmos, out: .}]",
		}},
	})
}

func TestGenerateRunsInNoGuessedFolder(t *testing.T) {
	repositoryWith(t, tree{"buf.gen.yaml": "", "tools/go.yaml": complete, "gen/shop/v1/shop.pb.go": "package shopv1"})
	err := Generate(testkit.Context(t), nil, io.Discard, io.Discard)
	if err == nil || !strings.HasSuffix(err.Error(), "such as --template tools/go.yaml") {
		t.Errorf("got %v", err)
	}
}

func TestNoInputIsWidened(t *testing.T) {
	checkInstructions(t, map[string]instructionCase{
		"a template in each module": {in: "admin", want: "directory: . #", wantNot: "api", files: tree{
			"buf.yaml": twoModules, "buf.gen.yaml": "",
			"api/buf.gen.yaml": v2 + goEntry, "admin/buf.gen.yaml": v2 + goEntry,
		}},
		"the copy is in another module": {in: "admin", want: "plugins:", wantNot: "inputs:", files: tree{
			"buf.yaml": twoModules, "api/" + options: optionsText, "admin/buf.gen.yaml": v2 + goEntry,
		}},
		"version 1": {in: "admin", want: "  buf generate --exclude-path fold/v1\n", files: tree{
			"buf.yaml": twoModules, "buf.gen.yaml": "",
			"admin/buf.gen.yaml": "version: v1\nplugins: [{name: go, out: .}]",
		}},
		"an unknown part": {want: "--exclude-path ../api/fold/v1", wantNot: "inputs:", files: tree{
			"buf.yaml": twoModules, "buf.gen.yaml": "", "backend/buf.gen.yaml": v2 + goEntry,
		}},
		"a script gives a folder": {
			files: tree{"Makefile": "\tbuf generate api"},
			want:  "in Makefile, add this to buf generate:\n\n  --exclude-path api/fold/v1\n",
		},
		"the script excludes the copy": {files: tree{"Makefile": "\tbuf generate api --exclude-path api/fold"}},
		"a script with CRLF": {
			files: tree{"Makefile": "\tbuf generate api \\\r\n --exclude-path api/fold\r\n"},
		},
		"a script only mentions it": {files: tree{"Makefile": "\t@echo buf generate for api files"}},
		"a script gives a variable": {
			files: tree{"Makefile": "\tbuf generate $(DIR)"}, want: "--exclude-path api/fold/v1",
		},
		"one file": {files: tree{
			"buf.gen.yaml": v2 + "inputs: [{proto_file: " + shopFile + "}]\n" + goEntry + foldEntry,
		}},
	})
}

// withGoEntry returns the complete template with more at the end of the entry of protoc-gen-go.
func withGoEntry(opt, keys string) tree {
	entry := "opt: [paths=source_relative" + opt + "]" + keys + "}"
	return tree{"buf.gen.yaml": strings.Replace(complete, "opt: paths=source_relative}", entry, 1)}
}

func TestWhatChangesTheGoCodeIsCarriedOver(t *testing.T) {
	disabling := func(option string) tree {
		return tree{"buf.gen.yaml": complete + managed + "  disable: [{path: fold, file_option: " + option + "}]"}
	}
	checkInstructions(t, map[string]instructionCase{
		"the API":      {files: withGoEntry(", default_api_level=API_HYBRID", ""), want: "level=API_HYBRID"},
		"a file's API": {files: withGoEntry(", apilevelMa.proto=API_OPAQUE", ""), want: "opt apilevelMa.proto"},
		"annotations":  {files: withGoEntry(", annotate_code", "")},
		"types":        {files: withGoEntry("", ", types: [shop.v1.Item]"), want: "needs types: [shop.v1.Item]"},
		"stripped":     {files: withGoEntry("", ", exclude_types: [fold.v1]"), want: "strips fold's options"},
		"mapped":       {files: withGoEntry(", M"+options+"=a.dev/x", ""), want: "remove the opt M", wantNot: "needs"},

		"managed mode is off for Go":   {files: disabling("go_package")},
		"managed mode is off for Java": {files: disabling("java_package"), want: "file_option: go_package"},
		"an option too many": {want: "to lose the opt paths=source_relative", files: tree{
			"buf.gen.yaml": v2 + "plugins:\n- {local: protoc-gen-go, out: gen}\n" + foldEntry,
		}},
	})
}

func TestWhatOtherLanguagesNeed(t *testing.T) {
	const python, stripping = "- {protoc_builtin: python}\n", "- {protoc_builtin: python, exclude_types: [fold.v1]}\n"
	with := func(entry string) tree { return tree{"buf.gen.yaml": complete + entry} }
	checkInstructions(t, map[string]instructionCase{
		"Python":        {files: with(python), want: "    exclude_types: [fold.v1]\n"},
		"remote":        {files: with("- remote: buf.build/bufbuild/es:v2.2.0"), want: "bufbuild/es:v2.2.0."},
		"excluded":      {files: with(stripping)},
		"included":      {files: with("- {protoc_builtin: java, include_imports: true}")},
		"Go and others": {files: with("- local: protoc-gen-connect-go\n- local: protoc-gen-openapiv2")},
		"too early": {want: "until a proto file imports", files: tree{
			"buf.gen.yaml": complete + stripping, shopFile: "message Item {}",
		}},
		"two inputs": {want: "include_imports: true", files: tree{
			"buf.gen.yaml": v2 + "inputs: [{directory: api}, {module: buf.build/acme/other}]\n" + goEntry + python,
		}},
		"version 1": {want: "--include-imports", files: tree{
			"buf.gen.yaml": "version: v1\nplugins: [{name: go, out: gen}, {name: python, out: py}]",
		}},
		"a template that generates the copy": {files: tree{"buf.gen.web.yaml": onlyWeb}},
		"a template that does not": {want: "In web/buf.gen.yaml, the code of these plugins", files: tree{
			"web/buf.gen.yaml": onlyWeb + "inputs: [{directory: ../api, paths: [../api/shop]}]",
		}},
	})
}

func TestAWorkspaceThatBufRefuses(t *testing.T) {
	checkInstructions(t, map[string]instructionCase{
		"two copies": {want: "Delete admin/" + options, files: tree{
			"buf.yaml": twoModules, "api/" + options: optionsText, "admin/" + options: optionsText,
		}},
		"Go's vendor folder": {want: "Go modules in vendor.", files: tree{"buf.yaml": v2, "vendor/modules.txt": "#"}},
	})
	dir := repositoryWith(t, tree{"api/third_party/" + options: optionsText})
	_, err := addTo(t.Context(), testkit.Value(findRepository(dir)), io.Discard)
	if err == nil || !strings.Contains(err.Error(), "move it to api/"+options) {
		t.Errorf("with a copy in the wrong place, init returns %v", err)
	}
}

func TestAGoPackageThatIsNotTheFolder(t *testing.T) {
	const wrong, want = `option go_package = "a.dev/r/gen/v1";`, `generated into "a.dev/r/gen/shop/v1"`
	samePackage := strings.Replace(complete,
		"paths=source_relative, strategy", "[paths=source_relative, package_suffix=], strategy", 1)
	checkInstructions(t, map[string]instructionCase{
		"before a table":   {files: tree{shopFile: wrong}, want: want},
		"with a table":     {files: tree{shopFile: wrong + shopTable}, want: want},
		"in another file":  {files: tree{"api/other/other.proto": wrong}},
		"in one package":   {files: tree{shopFile: wrong, "buf.gen.yaml": samePackage}},
		"moved afterwards": {files: tree{shopFile: wrong, "gen/v1/shop.pb.go": "package v1"}},
		"without the module's path": {want: want, files: tree{
			shopFile:       `option go_package = "gen/shop/v1";`,
			"buf.gen.yaml": v2 + "plugins: [{local: protoc-gen-go, out: .}]",
		}},
	})
	dir := repositoryWith(t, nil)
	packages := map[string]string{"shop/v1/shop.proto": "a.dev/r/gen/v1", "a/a.proto": "a.dev/r/gen/a;apb"}
	if got := WrongPackages(dir, "paths=source_relative", packages); len(got) != 1 || !strings.Contains(got[0], want) {
		t.Errorf("the plugin warns %q", got)
	}
	if got := WrongPackages(dir, "module=a.dev/r", packages); got != nil {
		t.Errorf("with another template, the plugin warns %q", got)
	}
}
