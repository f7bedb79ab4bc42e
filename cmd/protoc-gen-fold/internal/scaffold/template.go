package scaffold

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/typedfold/fold/internal/sys/textin"
)

const defaultTemplate = "buf.gen.yaml"

// bufTemplate is what fold needs to know of a buf.gen.yaml, in version 1 or 2.
type bufTemplate struct {
	file string // it may not exist
	text string
	// runsIn is where buf runs, if that is known. commands are those of the repository's scripts.
	runsIn   string
	commands []bufInput

	Version string
	Managed struct {
		Enabled bool
		Disable []managedRule
	}
	Plugins []bufPlugin
	Inputs  []bufInput
}

type managedRule struct {
	Module, Path, Field string
	FileOption          string `yaml:"file_option"`
	FieldOption         string `yaml:"field_option"`
}

type bufPlugin struct {
	Local, Remote, Plugin, Name, Path, Opt words
	Out, Strategy                          string

	ProtocBuiltin  words `yaml:"protoc_builtin"`
	IncludeImports bool  `yaml:"include_imports"`
	Types          []string
	ExcludeTypes   []string `yaml:"exclude_types"`
}

// options returns the parts of the plugin's opt.
func (p *bufPlugin) options() (all []string) {
	for o := range strings.SplitSeq(strings.Join(p.Opt, ","), ",") {
		all = append(all, strings.TrimSpace(o))
	}
	return all
}

// sharedOption matches the options of protoc-gen-go that decide where its code is, and which methods it has.
var sharedOption = regexp.MustCompile(`^(paths=|module=|M|default_api_level=|apilevelM)`)

func (p *bufPlugin) sharedOptions() []string {
	return slices.DeleteFunc(p.options(), func(o string) bool {
		return !sharedOption.MatchString(o) || strings.HasPrefix(o, "M"+options+"=") // goNotes checks that one
	})
}

// filterLines returns the lines of the plugin's entry that choose among the user's messages.
func (p *bufPlugin) filterLines() (lines []string) {
	add := func(key string, types []string) {
		if len(types) > 0 {
			lines = append(lines, key+": ["+strings.Join(slices.Sorted(slices.Values(types)), ", ")+"]")
		}
	}
	add("types", p.Types)
	add("exclude_types", slices.DeleteFunc(slices.Clone(p.ExcludeTypes), isFoldType))
	return lines
}

// optionValue returns the last value of an option, or "".
func optionValue(options []string, name string) string {
	for _, o := range slices.Backward(options) {
		if value, ok := strings.CutPrefix(o, name+"="); ok {
			return value
		}
	}
	return ""
}

// words is a value that is a string or a list of strings.
type words []string

func (w *words) UnmarshalYAML(n *yaml.Node) error {
	if n.Kind == yaml.ScalarNode {
		*w = words{n.Value}
		return nil
	}
	return n.Decode((*[]string)(w))
}

// These match a word of the name or the command of a plugin.
var (
	goPluginName   = regexp.MustCompile(`\bprotoc-gen-go($|[@. ]|-v?\d)|/protocolbuffers/(plugins/)?go($|:)`)
	foldPluginName = regexp.MustCompile(`\bprotoc-gen-fold($|[@. ]|-v?\d)`)
)

// is reports whether the plugin is the one with that pattern. Version 1 can name a local plugin by its short name.
func (p *bufPlugin) is(pattern *regexp.Regexp, short string) bool {
	return slices.Contains(slices.Concat(p.Plugin, p.Name), short) ||
		slices.ContainsFunc(slices.Concat(p.Local, p.Remote, p.Plugin, p.Path), pattern.MatchString)
}

func (t *bufTemplate) plugin(pattern *regexp.Regexp, short string) *bufPlugin {
	for i := range t.Plugins {
		if t.Plugins[i].is(pattern, short) {
			return &t.Plugins[i]
		}
	}
	return nil
}

// goPlugin returns the entry of protoc-gen-go. Of several, it prefers the one that the tables are generated beside.
func (t *bufTemplate) goPlugin() *bufPlugin {
	if own := t.foldPlugin(); own != nil {
		for i, p := range t.Plugins {
			if p.is(goPluginName, "go") && t.path(p.Out) == t.path(own.Out) {
				return &t.Plugins[i]
			}
		}
	}
	return t.plugin(goPluginName, "go")
}

func (t *bufTemplate) foldPlugin() *bufPlugin { return t.plugin(foldPluginName, "fold") }

// dir returns the folder in which buf runs.
func (t *bufTemplate) dir() string { return cmp.Or(t.runsIn, filepath.Dir(t.file)) }

func (t *bufTemplate) isV1() bool { return strings.HasPrefix(t.Version, "v1") }

// goOutput returns the out of protoc-gen-go, and those of its options that the tables need. Without that plugin, it
// returns what a new project has.
func (t *bufTemplate) goOutput() (out string, opt []string) {
	p := t.goPlugin()
	if p == nil {
		return "gen", []string{"paths=source_relative"}
	}
	return cmp.Or(p.Out, "."), p.sharedOptions()
}

// out returns the folder of the generated Go code.
func (t *bufTemplate) out() string {
	out, _ := t.goOutput()
	return t.path(out)
}

// path resolves a path of the template.
func (t *bufTemplate) path(name string) string { return resolve(t.dir(), name) }

// managesGoPackage reports whether managed mode may change the Go package of a proto file.
func (t *bufTemplate) managesGoPackage(name string) bool {
	disables := func(rule managedRule) bool {
		isForGo := rule.FileOption == "" || strings.EqualFold(rule.FileOption, "go_package")
		isForFile := rule.Module == "" && (rule.Path == "" || inPath(rule.Path, name))
		return isForGo && isForFile && rule.Field == "" && rule.FieldOption == ""
	}
	setsIt := strings.Contains(strings.ToLower(t.text), "go_package")
	return t.Managed.Enabled && setsIt && !slices.ContainsFunc(t.Managed.Disable, disables)
}

// indent returns the spaces before the items of a list at the top level, so that new items can be pasted.
func (t *bufTemplate) indent(list string) string {
	if m := regexp.MustCompile(`(?m)^` + list + `:.*\n(?:\s*#.*\n|\s*\n)*( *)- `).FindStringSubmatch(t.text); m != nil {
		return m[1]
	}
	return "  "
}

var (
	templateName = regexp.MustCompile(`^buf\..*gen.*\.yaml$`)
	// possibleTemplate matches the name of a file whose text may show it to be a template.
	possibleTemplate = regexp.MustCompile(`\.ya?ml$|(buf|gen).*\.json$`)
)

// templatesIn returns the names of the templates in a folder, with buf.gen.yaml first and then the shortest.
func templatesIn(dir string) (names []string) {
	entries, _ := os.ReadDir(dir) // a folder that can't be read has none
	for _, entry := range entries {
		if name := entry.Name(); name != defaultTemplate && isTemplate(filepath.Join(dir, name)) {
			names = append(names, name)
		}
	}
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(len(a), len(b)) })
	if exists(filepath.Join(dir, defaultTemplate)) {
		names = slices.Insert(names, 0, defaultTemplate)
	}
	return names
}

func isTemplate(file string) bool {
	name := filepath.Base(file)
	if templateName.MatchString(name) {
		return true
	}
	if !possibleTemplate.MatchString(name) || !contains(file, "plugins") {
		return false
	}
	t, err := parseTemplate(file)
	return err == nil && strings.HasPrefix(t.Version, "v") && len(t.Plugins) > 0 && t.Plugins[0].Out != ""
}

func parseTemplate(file string) (*bufTemplate, error) {
	text, err := textin.ReadFile(file)
	if err != nil {
		return nil, err
	}
	t := &bufTemplate{file: file, text: string(text)}
	if err := yaml.Unmarshal(text, t); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return t, nil
}

func readTemplate(file string) (*bufTemplate, error) {
	t, err := parseTemplate(file)
	if err == nil {
		t.locate()
	}
	return t, err
}

// These say how well a template suits the tables.
const (
	unsuited = iota
	isDefault
	generatesGoForTests
	generatesGo
	generatesTables
)

var testFolder = regexp.MustCompile(`(^|/)(tests?|testdata|examples?|third_party)(/|$)`)

func (t *bufTemplate) rank() int {
	p := t.goPlugin()
	switch {
	case p != nil && t.foldPlugin() != nil:
		return generatesTables
	case p != nil && t.isLocal() && testFolder.MatchString(p.Out):
		return generatesGoForTests
	case p != nil && t.isLocal():
		return generatesGo
	case filepath.Base(t.file) == defaultTemplate:
		return isDefault
	}
	return unsuited
}

// findTemplate returns the template in dir that generates the repository's Go code, or else its buf.gen.yaml.
func findTemplate(dir string) (*bufTemplate, error) {
	best, rank := &bufTemplate{file: filepath.Join(dir, defaultTemplate)}, unsuited
	var unreadable error
	for _, name := range templatesIn(dir) {
		t, err := readTemplate(filepath.Join(dir, name))
		if err != nil {
			unreadable = err
		} else if t.rank() > rank {
			best, rank = t, t.rank()
		}
		if err != nil && name == defaultTemplate {
			break
		}
	}
	if unreadable != nil && rank <= isDefault {
		return nil, unreadable
	}
	return best, nil
}
