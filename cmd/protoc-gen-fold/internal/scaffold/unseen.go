package scaffold

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/sys/bufconfig"
)

// bucketOption matches the name of a bucket in the options of a proto file that has no comments or white space.
var bucketOption = regexp.MustCompile(`bucket[:=]["']([-\w]+)["']`)

// UnseenTables returns a warning if the workspace around dir has tables of the buckets in a file that the plugin was not given.
// Their keys are then never compared with those that it generates. given has the import paths of the request's files.
func UnseenTables(dir string, buckets, given []string) (warnings []string) {
	dir, err := filepath.Abs(dir)
	if err != nil || len(buckets) == 0 {
		return nil
	}
	modules, _ := bufconfig.ModulesAround(dir) // buf reports a file that can't be read
	if len(modules) == 0 {
		modules = []bufconfig.Module{{Path: dir}}
	}
	for _, m := range modules {
		walk(m.Path, func(path string, d fs.DirEntry) (enter bool) {
			if d.IsDir() || filepath.Ext(path) != ".proto" || !m.Has(path) || len(warnings) > 0 {
				return len(warnings) == 0
			}
			if slices.ContainsFunc(given, func(name string) bool { return strings.HasSuffix(filepath.ToSlash(path), "/"+name) }) {
				return false
			}
			if bucket := bucketIn(path, buckets); bucket != "" {
				warnings = append(warnings, fmt.Sprintf("%s: fold: warning: this file has tables of bucket %q too, but this run of the plugin "+
					"does not get it, so overlapping keys are not found\n"+
					"    hint: generate all tables of a bucket in one run: with buf, from one input, without --path, and with strategy: all in the plugin's entry; "+
					"with protoc, in one command", relative(dir, path), bucket))
			}
			return false
		})
	}
	return warnings
}

// bucketIn returns one of the buckets that a proto file has tables of, or "".
func bucketIn(file string, buckets []string) string {
	source, _ := os.ReadFile(file) // one that can't be read has none
	if !strings.Contains(string(source), "fold.v1.table") {
		return ""
	}
	text := string(declarations(source))
	for _, match := range bucketOption.FindAllStringSubmatch(text, -1) {
		if slices.Contains(buckets, match[1]) && strings.Contains(text, "fold.v1.table") {
			return match[1]
		}
	}
	return ""
}
