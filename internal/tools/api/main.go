// Command api reads the output of apidiff, prints the changes of documented names, and fails if there is one.
// api.sh runs it.
package main

import (
	_ "embed"
	"fmt"
	"io"
	"log"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

//go:embed documented.txt
var documented string

func main() {
	log.SetFlags(0)
	report, err := io.ReadAll(os.Stdin)
	if err != nil {
		log.Fatal(err)
	}

	list, failed := parseList(documented), false
	for line := range strings.Lines(string(report)) {
		if list.isBrokenBy(strings.TrimSpace(line)) {
			fmt.Print(line)
			failed = true
		}
	}
	if failed {
		log.Fatal("these changes break programs that follow the docs of the last release")
	}
}

// list has the lines of documented.txt.
type list []string

func parseList(text string) list {
	return slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool { return line == "" || line[0] == '#' })
}

const module = "github.com/typedfold/fold"

var (
	removedPackage = regexp.MustCompile(`^- package ` + module + `(\S*): removed$`)
	// change has the groups: folder, name, the type that embeds its owner, and what has happened.
	change = regexp.MustCompile(
		`^- (?:(?:\.|` + module + `)(/[\w/]+)?\.)?(.*?)(?:, method set of \*?(\w+).*?)?: (.*)$`)
	notInName = regexp.MustCompile(`\[.*?\]|[(*)]`)
	qualifier = regexp.MustCompile(module + `[\w/]*\.`)
)

// isBrokenBy reports whether a line of apidiff is about a listed name.
func (l list) isBrokenBy(line string) bool {
	if m := removedPackage.FindStringSubmatch(line); m != nil {
		return slices.ContainsFunc(l, func(name string) bool {
			return strings.HasPrefix(name, "fold"+m[1]+".") && !strings.HasSuffix(name, "*")
		})
	}
	m := change.FindStringSubmatch(line)
	if m == nil {
		return strings.HasPrefix(line, "- ")
	}

	pkg, what := path.Join("fold", m[1])+".", m[4]
	if types, ok := strings.CutPrefix(what, "changed from "); ok {
		from, to, _ := strings.Cut(qualifier.ReplaceAllString(types, ""), " to ")
		if from == to { // a type has only moved
			return false
		}
	}
	if other, ok := strings.CutPrefix(what, "no longer implements "); ok {
		if !slices.Contains(l, pkg+other[strings.LastIndex(other, ".")+1:]) {
			return false
		}
	}

	name, member, isMember := strings.Cut(notInName.ReplaceAllString(m[2], ""), ".")
	if !isMember {
		return slices.Contains(l, pkg+name)
	}
	if slices.Contains(l, "-"+pkg+name+"."+member) {
		return false
	}
	return l.hasMembersOf(pkg+name) || (m[3] != "" && l.hasMembersOf(pkg+m[3]))
}

func (l list) hasMembersOf(name string) bool {
	return slices.Contains(l, name) || slices.Contains(l, name+".*")
}
