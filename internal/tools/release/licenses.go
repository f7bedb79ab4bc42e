package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var (
	licenseFile = regexp.MustCompile(`(?i)^((un)?licen[cs]e|copying)([-_.][-\w.]+)?$`)
	noticeFile  = regexp.MustCompile(`(?i)^(notices?|patents|copyright|third[-_]?party[-_]?notices?)(\.txt|\.md)?$`)
)

// module is a module as go list prints it.
type module struct {
	Path, Version, Dir string
	Main               bool
}

// licenses returns the licenses and notices of the other modules that a program links, and of the standard library. They
// are the files beside and above each linked package. It fails if a module has no license.
func licenses(program, goos, goarch string) ([]byte, error) {
	out, err := goCommand(goos, goarch, "list", "-deps", "-tags", tags, "-json=Dir,Module", program).Output()
	if err != nil {
		return nil, fmt.Errorf("list the packages of %s: %w", program, err)
	}
	root, err := goCommand(goos, goarch, "env", "GOROOT").Output()
	if err != nil {
		return nil, fmt.Errorf("find the standard library: %w", err)
	}
	folders := map[module]map[string]bool{}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p struct {
			Dir    string
			Module module
		}
		if err := d.Decode(&p); err != nil {
			return nil, err
		}
		m := cmp.Or(p.Module, module{Path: "Go standard library", Dir: strings.TrimSpace(string(root))})
		if folders[m] == nil {
			folders[m] = map[string]bool{}
		}
		for dir := p.Dir; strings.HasPrefix(dir, m.Dir) && !folders[m][dir]; dir = filepath.Dir(dir) {
			folders[m][dir] = true
		}
	}
	var text []byte
	for _, m := range slices.SortedFunc(maps.Keys(folders), func(a, b module) int { return strings.Compare(a.Path, b.Path) }) {
		if !m.Main {
			if text, err = appendLicenses(text, m, slices.Sorted(maps.Keys(folders[m]))); err != nil {
				return nil, err
			}
		}
	}
	return text, nil
}

func appendLicenses(text []byte, m module, folders []string) ([]byte, error) {
	licensed := false
	for _, dir := range folders {
		files, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		for _, f := range files {
			isLicense := licenseFile.MatchString(f.Name()) && path.Ext(f.Name()) != ".go"
			if f.IsDir() || !isLicense && !noticeFile.MatchString(f.Name()) {
				continue
			}
			terms, err := os.ReadFile(filepath.Join(dir, f.Name()))
			if err != nil {
				return nil, err
			}
			name := path.Join(".", filepath.ToSlash(strings.TrimPrefix(dir, m.Dir)), f.Name())
			text = fmt.Appendf(text, "==== %s: %s\n\n%s\n\n", strings.TrimSpace(m.Path+" "+m.Version), name, bytes.TrimSpace(terms))
			licensed = licensed || isLicense
		}
	}
	if !licensed {
		return nil, fmt.Errorf("%s has no license file in %s", m.Path, m.Dir)
	}
	return text, nil
}
