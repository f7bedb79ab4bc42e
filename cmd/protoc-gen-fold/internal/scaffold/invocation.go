package scaffold

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// This file finds out how a repository runs a template. A template's paths start from the folder in which buf runs,
// and a folder on the command line replaces its inputs.

var (
	scriptPatterns = []string{
		"*[Mm]akefile", "*.mk", "[Jj]ustfile", "Taskfile.y*ml", "*.sh", "scripts/*.sh", "hack/*.sh", "gen*.go",
	}
	// generateLine matches what comes before a buf generate, and its arguments. buf may be a variable.
	generateLine = regexp.MustCompile(`(?im)^([^#\n]*)\bbuf\S* generate\b([^#&|;>\n]*)`)
	// changesFolder matches the start of a command that runs elsewhere.
	changesFolder = regexp.MustCompile(`\b(cd|pushd) `)
	// isProse matches the start of a line that only mentions the command.
	isProse = regexp.MustCompile(`(\b(echo|printf) |desc:|// )[^;&]*$`)
)

// locate sets the folder in which buf runs, and the commands of the repository's scripts that run the template.
func (t *bufTemplate) locate() {
	folders := []string{filepath.Dir(t.file)}
	if gitRoot(folders[0]) != "" {
		folders = upToGitRoot(folders[0])
	}
	for _, dir := range folders {
		if t.commands = commandsIn(dir, t.file); len(t.commands) > 0 {
			t.runsIn = dir
			return
		}
	}
	if i := slices.IndexFunc(folders, t.fits); i >= 0 {
		t.runsIn = folders[i]
	}
}

// fits reports whether the template's paths lead somewhere from dir.
func (t *bufTemplate) fits(dir string) bool {
	for _, in := range t.Inputs {
		if in.Directory != "" && in.Directory != "." {
			return exists(resolve(dir, in.Directory))
		}
	}
	if dir != filepath.Dir(t.file) && len(templatesIn(dir)) > 0 { // the code there may be another template's
		return false
	}
	out, opt := t.goOutput()
	if prefix := optionValue(opt, "module"); prefix != "" {
		return importPathOf(resolve(dir, out)) == prefix
	}
	return t.goPlugin() != nil && out != "." && filepath.IsLocal(out) && hasMessages(resolve(dir, out))
}

// hasMessages reports whether protoc-gen-go has written a file below dir.
func hasMessages(dir string) (found bool) {
	walk(dir, func(path string, _ fs.DirEntry) (enter bool) {
		found = found || strings.HasSuffix(path, ".pb.go")
		return !found
	})
	return found
}

// commandsIn returns the input of each command with which a script in dir runs a template.
func commandsIn(dir, template string) (inputs []bufInput) {
	for _, pattern := range scriptPatterns {
		names, _ := fs.Glob(os.DirFS(dir), pattern) // the pattern is valid
		for _, name := range names {
			script := filepath.Join(dir, name)
			text, _ := os.ReadFile(script) // one that can't be read has no commands
			joined := strings.ReplaceAll(withUnixLines(text), "\\\n", " ")
			for _, line := range generateLine.FindAllStringSubmatch(joined, -1) {
				if isProse.MatchString(line[1]) {
					continue
				}
				in, named := parseGenerate(dir, line[2])
				if resolve(dir, named) == template && !changesFolder.MatchString(line[1]) {
					in.script = script
					inputs = append(inputs, in)
				}
			}
		}
	}
	return inputs
}

func withUnixLines(text []byte) string { return strings.ReplaceAll(string(text), "\r\n", "\n") }

// parseGenerate reads the arguments of a buf generate that runs in dir.
func parseGenerate(dir, arguments string) (in bufInput, template string) {
	template = defaultTemplate
	previous := ""
	for word := range strings.FieldsSeq(strings.ReplaceAll(arguments, "=", " ")) {
		word = strings.Trim(word, `"'`)
		switch previous {
		case "--template":
			template = word
		case "--path":
			in.Paths = append(in.Paths, strings.Split(word, ",")...)
		case "--exclude-path":
			in.ExcludePaths = append(in.ExcludePaths, strings.Split(word, ",")...)
		case "-o", "--output":
		default:
			if info, err := os.Stat(resolve(dir, word)); err == nil && info.IsDir() {
				in.Directory = word
			} else if strings.HasPrefix(word, "$") && in.Directory == "" { // a variable may hold a folder
				in.Directory, in.unknown = ".", true
			}
		}
		previous = word
	}
	return in, template
}

// flags returns those that make buf generate use the template.
func (t *bufTemplate) flags() []string {
	if name := relative(t.dir(), t.file); name != defaultTemplate {
		return []string{"--template", name}
	}
	return nil
}
