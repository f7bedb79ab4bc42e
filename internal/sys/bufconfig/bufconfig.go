// Package bufconfig finds a buf workspace, and reads which folders its modules have.
package bufconfig

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/typedfold/fold/internal/sys/textin"
)

// Find returns the nearest buf.yaml or buf.work.yaml, or "". A buf.work.yaml goes before the modules that it lists.
func Find(path string) (nearest string) {
	path, err := filepath.Abs(path)
	if err != nil {
		return ""
	}
	exists := func(file string) bool {
		_, err := os.Stat(file)
		return err == nil
	}
	for _, dir := range Ancestors(path) {
		if work := filepath.Join(dir, "buf.work.yaml"); exists(work) {
			modules, _ := Modules(work) // a file that can't be read lists none
			if nearest == "" || slices.ContainsFunc(modules, func(m Module) bool { return m.Path == filepath.Dir(nearest) }) {
				return work
			}
		}
		if config := filepath.Join(dir, "buf.yaml"); nearest == "" && exists(config) {
			nearest = config
		}
	}
	return nearest
}

// Ancestors returns an absolute path and the folders above it.
func Ancestors(path string) []string {
	if filepath.Dir(path) == path {
		return []string{path}
	}
	return append([]string{path}, Ancestors(filepath.Dir(path))...)
}

// Within reports whether path is dir or is under it.
func Within(dir, path string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}

// Module is a root of proto files. Its paths are absolute.
type Module struct {
	Path               string
	Includes, Excludes []string
}

// Has reports whether the includes and excludes allow a file that is under the module's path.
func (m Module) Has(file string) bool {
	holds := func(dir string) bool { return Within(dir, file) }
	return !slices.ContainsFunc(m.Excludes, holds) && (len(m.Includes) == 0 || slices.ContainsFunc(m.Includes, holds))
}

// ModulesAround returns the modules of the workspace that path is in, or none.
func ModulesAround(path string) ([]Module, error) {
	config := Find(path)
	if config == "" {
		return nil, nil
	}
	return Modules(config)
}

// Modules returns the modules that a buf.yaml or buf.work.yaml lists.
func Modules(file string) ([]Module, error) {
	text, err := textin.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var config struct {
		Modules     []Module // buf.yaml v2
		Build       Module   // buf.yaml v1
		Directories []string // buf.work.yaml
	}
	if err := yaml.Unmarshal(text, &config); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	modules := config.Modules
	for _, dir := range config.Directories {
		modules = append(modules, Module{Path: dir})
	}
	if len(modules) == 0 {
		modules = []Module{config.Build}
	}
	for i, m := range modules {
		modules[i].Path = filepath.Join(filepath.Dir(file), m.Path)
		for _, paths := range [][]string{m.Includes, m.Excludes} {
			for j, path := range paths {
				paths[j] = filepath.Join(filepath.Dir(file), path)
			}
		}
	}
	return modules, nil
}
