package scaffold

import (
	"cmp"
	"context"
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
)

// This file adds fold to a repository that has buf files. It changes none of those, and says what to add to them.

// addTo adds the plugin to the repository's Go module, and copies or renews options.proto. It returns what the user does next.
func addTo(ctx context.Context, r *repository, log io.Writer) (next string, err error) {
	goDir, err := r.goModule()
	if err != nil {
		return "", err
	}
	file := r.copyOf(options)
	if file == "" {
		if file, err = r.placeFor(options); err != nil {
			return "", err
		}
	}
	p, plugins := project{ctx, goDir, log}, tools
	if r.template.goPlugin() != nil {
		plugins = tools[:1]
	}
	text, err := p.addFold(plugins)
	if err == nil {
		err = writeCopy(file, text, log)
	}
	if err == nil && !exists(r.template.file) {
		r.template, err = r.writeTemplate(goDir, log)
	}
	if err != nil {
		return "", err
	}
	p.noteGoSetup()
	return cmp.Or(r.instructions(goDir), "The buf files have all that fold needs.\n") + fmt.Sprintf(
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
	if lines := r.templateLines(goDir); lines != "" {
		fmt.Fprintf(&b, "Add these lines to %s, under its own keys where it has them:\n\n%s\n", shown(t.file), lines)
	}
	for _, c := range r.copies() {
		if config, folder := r.lintNeeds(c); config != "" {
			fmt.Fprintf(&b, "Add these lines to %s, in the lint section of the module that has the copy:\n\nlint:\n  ignore:\n    - %s\n\n", shown(config), folder)
		}
	}
	if lacks := t.entryLacks(); len(lacks) > 0 {
		fmt.Fprintf(&b, "In %s, the entry of protoc-gen-fold needs %s.\n\n", shown(t.file), strings.Join(lacks, ", and "))
	}
	if p := t.goPlugin(); p != nil && p.IncludeImports {
		b.WriteString("protoc-gen-go has include_imports, so it writes an options.pb.go too. Don't import that package: the program would panic at its start.\n\n")
	}
	if t.isV1() {
		command := "buf generate"
		if input := relative(t.dir(), r.workspace()); input != "." {
			command += " " + input
		}
		if name := filepath.Base(t.file); name != "buf.gen.yaml" {
			command += " --template " + name
		}
		for _, c := range r.copies() {
			command += " --exclude-path " + relative(t.dir(), c.folder)
		}
		fmt.Fprintf(&b, "Version 1 of that template can't leave out a copied file, whose Go code is in its own module. So generate with:\n\n  %s\n\n", command)
	}
	return b.String()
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
	out, opt := t.goOutput()
	if t.goPlugin() != nil && t.path(p.Out) != t.out() {
		lacks = append(lacks, "out: "+out)
	}
	for _, o := range opt {
		if t.goPlugin() != nil && !strings.Contains(strings.Join(p.Opt, ","), o) {
			lacks = append(lacks, "the opt "+o)
		}
	}
	return lacks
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
	if !bufconfig.Within(goDir, t.dir()) {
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
	if t.goPlugin() == nil {
		text += entry("go")
	}
	return text + entry("fold", "strategy: all # so that it can check all tables for overlapping keys")
}

// inputLines keeps the copies from being generated.
func (r *repository) inputLines() string {
	t, text := r.template, ""
	exclude := func(input string, only, excluded []string, note string) {
		var folders []string
		for _, c := range r.copies() {
			holds := func(name string) bool { return bufconfig.Within(t.path(name), c.folder) }
			if holds(input) && (len(only) == 0 || slices.ContainsFunc(only, holds)) && !slices.ContainsFunc(excluded, holds) {
				folders = append(folders, "  - "+yamlText(relative(t.dir(), c.folder)))
			}
		}
		if len(folders) > 0 {
			lines := []string{"directory: " + yamlText(input) + note, "exclude_paths: # the Go code of a copied file is in its own module"}
			text += item(t.indent("inputs"), append(lines, folders...)...)
		}
	}
	for _, in := range t.Inputs {
		if in.Directory != "" {
			exclude(in.Directory, in.Paths, in.ExcludePaths, " # this entry is there already")
		}
	}
	if len(t.Inputs) == 0 && !t.isV1() {
		input := r.workspace()
		if bufconfig.Within(input, t.dir()) && bufconfig.Within(t.dir(), r.copyOf(options)) { // the template is for its own folder
			input = t.dir()
		}
		exclude(relative(t.dir(), input), nil, nil, " # buf generate ignores this entry if you give it a folder")
	}
	if text == "" {
		return ""
	}
	return "inputs:\n" + text
}

// managedLines keeps managed mode from changing the Go packages of the copies.
func (r *repository) managedLines() string {
	t, text := r.template, ""
	for _, c := range r.copies() {
		disabled := regexp.MustCompile(`\bpath: *["']?` + path.Dir(c.name) + `\b|` + regexp.QuoteMeta(c.name) + `["']?:`)
		switch {
		case !t.Managed.Enabled || disabled.MatchString(t.text):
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
