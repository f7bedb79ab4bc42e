package scaffold

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/typedfold/fold/internal/sys/textin"
)

// bufTemplate is what fold needs to know of a buf.gen.yaml, in version 1 or 2.
type bufTemplate struct {
	file string // it may not exist
	text string

	Version string
	Managed struct{ Enabled bool }
	Plugins []bufPlugin
	Inputs  []struct {
		Directory    string
		Paths        []string
		ExcludePaths []string `yaml:"exclude_paths"`
	}
}

type bufPlugin struct {
	Local, Remote, Plugin, Name, Path, Opt words
	Out, Strategy                          string
	IncludeImports                         bool `yaml:"include_imports"`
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
	goPluginName   = regexp.MustCompile(`(^|[/\\])protoc-gen-go($|[@.])|/protocolbuffers/(plugins/)?go($|:)`)
	foldPluginName = regexp.MustCompile(`(^|[/\\])protoc-gen-fold($|[@.])`)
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

func (t *bufTemplate) goPlugin() *bufPlugin   { return t.plugin(goPluginName, "go") }
func (t *bufTemplate) foldPlugin() *bufPlugin { return t.plugin(foldPluginName, "fold") }

func (t *bufTemplate) dir() string { return filepath.Dir(t.file) }
func (t *bufTemplate) isV1() bool  { return strings.HasPrefix(t.Version, "v1") }

// goOutput returns the out of protoc-gen-go, and those of its options that decide where files go. Without that plugin, it
// returns what a new project has.
func (t *bufTemplate) goOutput() (out string, opt []string) {
	p := t.goPlugin()
	if p == nil {
		return "gen", []string{"paths=source_relative"}
	}
	for o := range strings.SplitSeq(strings.Join(p.Opt, ","), ",") {
		o = strings.TrimSpace(o)
		if strings.HasPrefix(o, "paths=") || strings.HasPrefix(o, "module=") || strings.HasPrefix(o, "M") {
			opt = append(opt, o)
		}
	}
	return cmp.Or(p.Out, "."), opt
}

// out returns the folder of the generated Go code.
func (t *bufTemplate) out() string {
	out, _ := t.goOutput()
	return t.path(out)
}

// path resolves a path of the template. Those are relative to where buf runs, which is taken to be beside the template.
func (t *bufTemplate) path(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(t.dir(), name)
}

// indent returns the spaces before the items of a list at the top level, so that new items can be pasted.
func (t *bufTemplate) indent(list string) string {
	if m := regexp.MustCompile(`(?m)^` + list + `:.*\n(?:\s*#.*\n|\s*\n)*( *)- `).FindStringSubmatch(t.text); m != nil {
		return m[1]
	}
	return "  "
}

// templatesIn returns the names of the templates in a folder, with buf.gen.yaml first.
func templatesIn(dir string) []string {
	names, _ := fs.Glob(os.DirFS(dir), "buf.*gen*.yaml") // the pattern is valid
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(len(a), len(b)) })
	return names
}

// findTemplate returns the template in dir that generates Go code, or else its buf.gen.yaml.
func findTemplate(dir string) (*bufTemplate, error) {
	found := &bufTemplate{file: filepath.Join(dir, "buf.gen.yaml")}
	for _, name := range templatesIn(dir) {
		t := &bufTemplate{file: filepath.Join(dir, name)}
		text, err := textin.ReadFile(t.file)
		if err == nil {
			t.text, err = string(text), yaml.Unmarshal(text, t)
		}
		switch {
		case err != nil:
			return nil, fmt.Errorf("%s: %w", t.file, err)
		case t.goPlugin() != nil:
			return t, nil
		case t.file == found.file:
			found = t
		}
	}
	return found, nil
}
