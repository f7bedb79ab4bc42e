package scaffold

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/typedfold/fold/internal/sys/bufconfig"
	"github.com/typedfold/fold/internal/sys/shell"
)

// This file adds fold to a repository that has buf files. It changes none of those, and says what to add to them.

// addTo adds the plugin to the repository's Go module, and copies or renews options.proto. It returns what the user does next.
func addTo(ctx context.Context, r *repository, log io.Writer) (next string, err error) {
	if err := r.checkVersions(); err != nil {
		return "", err
	}
	goDir, err := r.goModule()
	if err != nil {
		return "", err
	}
	if !r.template.isLocal() {
		return "", fmt.Errorf("%s has no input in this repository; add a directory to its inputs, "+
			"or name another template with --template", shown(r.template.file))
	}
	file, err := r.placeForOptions()
	if err != nil {
		return "", err
	}
	p, plugins := project{ctx, goDir, log}, tools
	if r.template.goPlugin() != nil {
		plugins = tools[:1]
	}
	if slices.ContainsFunc(r.siblings(), func(other *repository) bool { return other.template.goPlugin() != nil }) {
		fmt.Fprintf(log, "use %s for the tables; --template names another\n", shown(r.template.file))
	}
	var text []byte
	notes, err := p.keepBuilding(func() (err error) {
		text, err = p.addFold(plugins)
		return err
	})
	var broken error
	if errors.Is(err, errBroken) {
		broken, err = err, nil
	}
	if err == nil {
		err = renewCopy(file, text, log)
	}
	if err == nil && !exists(r.template.file) {
		r.template, err = r.writeTemplate(goDir, log)
	}
	if err != nil {
		return "", err
	}
	if broken != nil {
		return r.instructions(goDir) + notes, broken
	}
	return cmp.Or(r.instructions(goDir), "The buf files have all that fold needs.\n") + notes + fmt.Sprintf(
		"To declare a table, import %q, and give a message the option (fold.v1.table). See docs/guides/buf.md in fold's repository.\n", options), nil
}

// writeTemplate writes the buf.gen.yaml of a repository that has none.
func (r *repository) writeTemplate(goDir string, log io.Writer) (*bufTemplate, error) {
	fmt.Fprintln(log, "write", shown(r.template.file))
	if err := os.WriteFile(r.template.file, []byte("version: v2\n"+r.templateLines(goDir)), 0o644); err != nil {
		return nil, err
	}
	return findTemplate(r.template.dir())
}

// instructions returns what the buf files lack for the plugin and for the copied files. goDir is the folder of the Go module.
func (r *repository) instructions(goDir string) string {
	var b strings.Builder
	t := r.template
	b.WriteString(t.linesNote(r.templateLines(goDir)))
	for _, c := range r.copies() {
		if config, folder := r.lintNeeds(c); config != "" {
			fmt.Fprintf(&b, "Add these lines to %s, in the lint section of the module that has the copy:\n\nlint:\n  ignore:\n    - %s\n\n", shown(config), folder)
		}
	}
	if lacks := t.entryLacks(); len(lacks) > 0 {
		fmt.Fprintf(&b, "In %s, the entry of protoc-gen-fold needs %s.\n\n", shown(t.file), strings.Join(lacks, ", and "))
	}
	files := r.protoFiles()
	b.WriteString(t.goNotes())
	b.WriteString(r.commandNotes())
	b.WriteString(r.languageNotes(slices.ContainsFunc(files, protoFile.importsOptions)))
	b.WriteString(r.siblingNotes(files))
	b.WriteString(r.duplicateNotes(files))
	b.WriteString(r.vendorNote(goDir))
	b.WriteString(r.packageNotes(files))
	return b.String()
}

// linesNote asks the user to add lines to the template, if there are any.
func (t *bufTemplate) linesNote(lines string) string {
	if lines == "" {
		return ""
	}
	return fmt.Sprintf("Add these lines to %s, under its own keys where it has them:\n\n%s\n", shown(t.file), lines)
}

// entryLacks returns what is wrong with an entry of the plugin that the template has already.
func (t *bufTemplate) entryLacks() (lacks []string) {
	p := t.foldPlugin()
	if p == nil {
		return nil
	}
	if p.Strategy != "all" {
		lacks = append(lacks, "strategy: all")
	}
	if t.goPlugin() == nil {
		return lacks
	}
	out, opt := t.goOutput()
	if t.path(p.Out) != t.out() {
		lacks = append(lacks, "out: "+out)
	}
	for _, o := range missing(opt, append(p.options(), defaultPaths)) {
		lacks = append(lacks, "the opt "+o)
	}
	for _, o := range missing(p.sharedOptions(), append(opt, defaultPaths)) {
		lacks = append(lacks, "to lose the opt "+o)
	}
	return append(lacks, missing(t.goPlugin().filterLines(), p.filterLines())...)
}

// defaultPaths is an option that changes nothing.
const defaultPaths = "paths=import"

// missing returns the texts of want that are not in have.
func missing(want, have []string) []string {
	return slices.DeleteFunc(slices.Clone(want), func(text string) bool { return slices.Contains(have, text) })
}

// importedCopy is a proto file of another Go module, of which the workspace has a copy.
type importedCopy struct {
	name, goPackage string
	// strictLint matches a buf.yaml under whose rules the file fails buf lint.
	strictLint *regexp.Regexp
	folder     string
}

func (r *repository) copies() (all []importedCopy) {
	const ownRules = `enum_zero_value_suffix|(?m:^plugins:)`
	for _, c := range []importedCopy{
		{name: options, goPackage: module + "/gen/go/fold/v1;foldv1", strictLint: regexp.MustCompile(ownRules)},
		{
			name: validateFile, goPackage: "buf.build/gen/go/bufbuild/protovalidate/protocolbuffers/go/buf/validate",
			strictLint: regexp.MustCompile(ownRules + `|COMMENT|disallow_comment_ignores|version: *["']?v1`),
		},
	} {
		if file := r.copyOf(c.name); file != "" {
			c.folder = filepath.Dir(file)
			all = append(all, c)
		}
	}
	return all
}

// lintNeeds returns the buf.yaml that must ignore a copy for buf lint, and the path to ignore. It returns "" if none must.
func (r *repository) lintNeeds(c importedCopy) (config, folder string) {
	for _, dir := range bufconfig.Ancestors(c.folder) {
		config, folder = filepath.Join(dir, "buf.yaml"), relative(dir, c.folder)
		if text, err := os.ReadFile(config); err == nil {
			if c.strictLint.Match(text) && !strings.Contains(string(text), folder) {
				return config, folder
			}
			break
		}
	}
	return "", ""
}

// templateLines returns the YAML that the template lacks.
func (r *repository) templateLines(goDir string) string {
	return r.template.pluginLines(goDir) + r.inputLines() + r.managedLines()
}

func (t *bufTemplate) pluginLines(goDir string) string {
	if t.foldPlugin() != nil {
		return ""
	}
	command := `"go", "tool"`
	out, opt := t.goOutput()
	if goModuleAround(t.dir()) != goDir {
		command = fmt.Sprintf(`"go", "-C", %q, "tool"`, relative(t.dir(), goDir))
		if t.goPlugin() == nil {
			out = relative(t.dir(), filepath.Join(goDir, out))
		}
	}
	entry := func(name string, more ...string) string {
		lines := []string{fmt.Sprintf(`local: [%s, "protoc-gen-%s"]`, command, name)}
		if t.isV1() {
			lines = []string{"plugin: " + name, "path" + strings.TrimPrefix(lines[0], "local")}
		}
		lines = append(lines, "out: "+yamlText(out))
		if len(opt) > 0 {
			lines = append(lines, "opt: "+yamlText(strings.Join(opt, ",")))
		}
		return item(t.indent("plugins"), append(lines, more...)...)
	}
	text := "plugins:\n"
	more := []string{"strategy: all # so that it can check all tables for overlapping keys"}
	if p := t.goPlugin(); p != nil {
		more = append(more, p.filterLines()...)
	} else {
		text += entry("go")
	}
	return text + entry("fold", more...)
}

// managedLines keeps managed mode from changing the Go packages of the copies.
func (r *repository) managedLines() string {
	t, text := r.template, ""
	for _, c := range r.copies() {
		importPath, _, _ := strings.Cut(c.goPackage, ";")
		overridden := regexp.MustCompile(`(?m)^[^#\n]*: *["']?` + regexp.QuoteMeta(importPath))
		switch {
		case !t.managesGoPackage(c.name) || overridden.MatchString(t.text):
		case t.isV1():
			text += fmt.Sprintf("      %s: %s\n", c.name, c.goPackage)
		default:
			text += item("    ", "file_option: go_package", "path: "+path.Dir(c.name))
		}
	}
	switch {
	case text == "":
		return ""
	case t.isV1():
		return "managed:\n  override:\n    GO_PACKAGE:\n" + text
	}
	return "managed:\n  disable:\n" + text
}

// item returns lines as one item of a YAML list.
func item(indent string, lines ...string) string {
	return indent + "- " + strings.Join(lines, "\n"+indent+"  ") + "\n"
}

var plainYAML = regexp.MustCompile(`^[A-Za-z_./][-\w./=,;]*$`)

func yamlText(s string) string {
	if plainYAML.MatchString(s) {
		return s
	}
	return strconv.Quote(s)
}

// shown returns a path as the user would type it.
func shown(path string) string {
	if here, err := os.Getwd(); err == nil && bufconfig.Within(here, path) {
		return relative(here, path)
	}
	return path
}

// typed returns a go command that works on the directory, as the user would type it.
func (p project) typed(command string) string {
	if dir := shown(p.dir); dir != "." {
		return command + " -C " + shell.Words(dir)
	}
	return command
}
