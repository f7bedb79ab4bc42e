package scaffold

import (
	"bytes"
	"embed"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"text/template"

	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/foldgen"
)

//go:embed files
var templates embed.FS

// Names are what a user chooses for a project. Without a bucket and a table, the project has the routes of the tutorial.
type Names struct {
	// Module defaults to example.com/ and the name of the directory.
	Module string
	Bucket string
	Table  string
	// Template is the buf template that gets the plugin, from the directory. By default Init looks for it.
	Template string
	// Example names an example to copy in place of a new schema and program.
	Example string
}

var (
	bucketName = regexp.MustCompile(`^[A-Za-z0-9_-]+$`)
	tableName  = regexp.MustCompile(`^[A-Z][A-Za-z0-9]*$`)
	// unfitPackage matches what can't be a proto package, is fold's own, or is a folder that Go treats specially.
	unfitPackage = regexp.MustCompile(`^[^a-z]|^(fold|internal|vendor|testdata)$`)
	// afterDigit matches where protoc-gen-go begins a new word in the name of a message.
	afterDigit = regexp.MustCompile(`[0-9][a-z]`)
)

func (n Names) check() error {
	switch {
	case n.Example != "":
		return n.checkExample()
	case n.Bucket == "" && n.Table == "":
		return nil
	case n.Bucket == "" || n.Table == "":
		return errors.New("give both names, as in --bucket flags --table Flag")
	case !bucketName.MatchString(n.Bucket):
		return fmt.Errorf("--bucket %q may have only letters, digits, - and _", n.Bucket)
	case !tableName.MatchString(n.Table):
		return fmt.Errorf("--table %q must begin with a capital and have only letters and digits, as in ApiKey", n.Table)
	}
	return nil
}

// protoPackage returns the proto package without its version. It is also the folder under proto and gen.
func (n Names) protoPackage() string {
	if n.Bucket == "" {
		return "edge"
	}
	name := strings.ReplaceAll(strings.ToLower(n.Bucket), "-", "_")
	if unfitPackage.MatchString(name) {
		return "kv_" + name
	}
	return name
}

func (n Names) schemaFile() string {
	if n.Table == "" {
		return "proto/edge/v1/routes.proto"
	}
	return "proto/" + n.protoPackage() + "/v1/" + strings.ToLower(n.Table) + ".proto"
}

// render returns the files of a project by their paths in it.
func (n Names) render(importPath string) (map[string][]byte, error) {
	folder, values := "routes", map[string]string{"ImportPath": importPath}
	if n.Table != "" {
		folder, values = "named", n.values(importPath)
	}
	files := map[string][]byte{}
	for name, source := range map[string]string{
		"buf.yaml":     "buf.yaml",
		"buf.gen.yaml": "buf.gen.yaml",
		"main.go":      folder + "/main.go",
		n.schemaFile(): folder + "/schema.proto",
	} {
		parsed, err := template.ParseFS(templates, "files/"+source+".tmpl")
		if err != nil {
			return nil, err
		}
		var text bytes.Buffer
		if err := parsed.Option("missingkey=error").Execute(&text, values); err != nil {
			return nil, err
		}
		files[name] = text.Bytes()
	}
	return files, nil
}

// values returns what the templates in files/named refer to.
func (n Names) values(importPath string) map[string]string {
	goTable := afterDigit.ReplaceAllStringFunc(n.Table, strings.ToUpper)
	return map[string]string{
		"ImportPath": importPath,
		"Bucket":     n.Bucket,
		"Table":      n.Table,
		"KeyPrefix":  strings.ToLower(n.Table),
		"Package":    n.protoPackage(),
		"GoPackage":  strings.ReplaceAll(n.protoPackage(), "_", "") + "v1",
		"GoTable":    goTable,
		"GoSchema":   foldgen.SchemaName(n.Bucket, goTable),
		"Env":        n.urlVariable(),
	}
}

// urlVariable returns the environment variable from which the program reads the server's URL.
func (n Names) urlVariable() string { return strings.ToUpper(n.protoPackage()) + "_NATS" }

// next returns what the user does with a new project.
func (n Names) next() string {
	value := "hello"
	if n.Table == "" {
		value = "10.0.0.7:80"
	}
	return fmt.Sprintf(`Next, start NATS, then write and read a row:
  nats-server -js -sd nats -a 127.0.0.1 -p 14222 &
  go run . %s
To use another server, export its URL as %s.
`, value, n.urlVariable())
}
