package tables

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/typedfold/fold/internal/sys/textin"
)

// Workspace returns the folder of the buf workspace that dir is in.
func Workspace(dir string) (string, bool) {
	config := configAround(dir)
	return filepath.Dir(config), config != ""
}

// configAround returns the nearest buf.yaml or buf.work.yaml, or "". A buf.work.yaml goes before the modules that it lists.
func configAround(path string) (nearest string) {
	path, err := filepath.Abs(path)
	if err != nil {
		return ""
	}
	exists := func(file string) bool {
		_, err := os.Stat(file)
		return err == nil
	}
	for _, dir := range ancestors(path) {
		if work := filepath.Join(dir, "buf.work.yaml"); exists(work) {
			modules, _ := readModules(work) // a file that can't be read lists none
			if nearest == "" || slices.ContainsFunc(modules, func(m module) bool { return m.Path == filepath.Dir(nearest) }) {
				return work
			}
		}
		if config := filepath.Join(dir, "buf.yaml"); nearest == "" && exists(config) {
			nearest = config
		}
	}
	return nearest
}

// ancestors returns an absolute path and the folders above it.
func ancestors(path string) []string {
	if filepath.Dir(path) == path {
		return []string{path}
	}
	return append([]string{path}, ancestors(filepath.Dir(path))...)
}

// within reports whether path is dir or is under it.
func within(dir, path string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}

// module is a root of proto files. Its paths are absolute.
type module struct {
	Path               string
	Includes, Excludes []string
}

func (m module) has(file string) bool {
	holds := func(dir string) bool { return within(dir, file) }
	return !slices.ContainsFunc(m.Excludes, holds) && (len(m.Includes) == 0 || slices.ContainsFunc(m.Includes, holds))
}

func modulesAround(path string) ([]module, error) {
	config := configAround(path)
	if config == "" {
		return nil, nil
	}
	return readModules(config)
}

func readModules(file string) ([]module, error) {
	text, err := textin.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var config struct {
		Modules     []module // buf.yaml v2
		Build       module   // buf.yaml v1
		Directories []string // buf.work.yaml
	}
	if err := yaml.Unmarshal(text, &config); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	modules := config.Modules
	for _, dir := range config.Directories {
		modules = append(modules, module{Path: dir})
	}
	if len(modules) == 0 {
		modules = []module{config.Build}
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
