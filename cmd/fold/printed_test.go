package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

var jsonString = regexp.MustCompile(`(?m)"\$?\w+": ?("(?:[^"\\]|\\.)*")`)

// printedCommands returns the commands in an output, which may be JSON.
func printedCommands(output string) (commands []string) {
	output = jsonString.ReplaceAllStringFunc(output, func(member string) string {
		text, _ := strconv.Unquote(jsonString.FindStringSubmatch(member)[1])
		return "\n" + text + "\n"
	})
	output = strings.NewReplacer("hint: ", "\n", "fold: ", "\n").Replace(output) // a sentence may begin with a verb's name
	for _, match := range printedCommand.FindAllStringSubmatch(output, -1) {
		commands = append(commands, strings.Split(match[2], " | ")...)
	}
	return commands
}

// checkPrinted fails unless each command in the output of a run is valid, and names the server if the run did.
func checkPrinted(t *testing.T, args []string, output string) {
	t.Helper()
	for _, command := range printedCommands(output) {
		if strings.HasSuffix(command, " --help") {
			continue
		}
		connects := true
		if rest, ok := strings.CutPrefix(command, "fold "); ok {
			verb, _, _ := new(program).root().Find(strings.Fields(rest))
			if !verb.HasParent() { // a sentence about a fold
				continue
			}
			if err := parseExample(command); err != nil {
				t.Errorf("%q prints %q: %v", args, command, err)
			}
			connects = verb.Flag("server") != nil
		}
		if connects && slices.Contains(args, "--server") && !strings.Contains(command, " --server ") {
			t.Errorf("%q prints %q, which goes to another server", args, command)
		}
	}
}

var formatVerb = regexp.MustCompile(`%(\[\d])?[sdvq]`)

// textOf returns the text of a sum of strings, with 1 for each part that is computed.
func textOf(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BinaryExpr:
		return textOf(e.X) + textOf(e.Y)
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value)
		return formatVerb.ReplaceAllString(text, "1")
	}
	return "1"
}

// eachText calls f with the strings of a source file, except those of the help.
func eachText(t *testing.T, path string, f func(text string)) {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	testkit.Must(t, err)
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.ValueSpec:
			return n.Names[0].Name != "examples"
		case *ast.CallExpr:
			called, ok := n.Fun.(*ast.SelectorExpr)
			return !ok || called.Sel.Name != "Args"
		case *ast.BinaryExpr, *ast.BasicLit:
			if text := textOf(n.(ast.Expr)); !strings.Contains(strings.TrimSpace(text), "\n") {
				f(text)
			}
			return false
		}
		return true
	})
}

// This covers the hints that no other test provokes. A command that directAll can't find would go to the default server.
func TestCommandsInTheSourceAreValid(t *testing.T) {
	var verbs []string
	for _, c := range new(program).root().Commands() {
		verbs = append(verbs, c.Name())
		for _, sub := range c.Commands() {
			verbs = append(verbs, c.Name()+" "+sub.Name())
		}
	}
	verb := `fold (` + strings.Join(verbs, "|") + `)`
	isFold := regexp.MustCompile(`^` + verb + `( |$)`)
	withArguments := regexp.MustCompile(`\b(` + verb + `|nats (kv|stream) \w+) [-1"A-Z]`)
	// These name a flag or a file format, and are not meant to be typed.
	mentions := regexp.MustCompile(`fold [a-z -]+ --help|which fold get --show-secrets prints|^fold rows 1$`)
	checked := 0
	testkit.Must(t, filepath.WalkDir("../..", func(path string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.IsDir() && path != "../.." && (e.Name()[0] == '.' || slices.Contains([]string{"testdata", "proof", "tools", "gen"}, e.Name())):
			return filepath.SkipDir
		case filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		eachText(t, path, func(text string) {
			if !strings.Contains(text, "fold ") && !strings.Contains(text, "nats ") {
				return
			}
			text = mentions.ReplaceAllString(text, "")
			if strings.HasPrefix(text, "nats ") && strings.HasSuffix(text, " --force") { // a whole command, for other hints
				return
			}
			if withArguments.MatchString(printedCommand.ReplaceAllString(text, "")) {
				t.Errorf("%s: put the command in backquotes: %s", path, text)
			}
			for _, command := range printedCommands(text) {
				if !isFold.MatchString(command) {
					continue
				}
				checked++
				if err := parseExample(command); err != nil {
					t.Errorf("%s: %q: %v", path, command, err)
				}
			}
		})
		return nil
	}))
	if checked < 30 {
		t.Errorf("only %d commands were found", checked)
	}
}

func TestCommandsRepeatTheFlags(t *testing.T) {
	for _, c := range []struct{ running, hint, want string }{
		{"get T -s nats://u:se,cret@a,nats://b,tls://secret@c", "`fold token b`", "`fold token b --server nats://a,nats://b,tls://c`"},
		{"get T --user secret --no-context --tlsfirst=false", "`fold token b`", "`fold token b --no-context`"},
		{"get T --bucket b --schema it's;`x`", "run: fold get T; or not", "run: fold get T --bucket b --schema 'it'\\''s;`x`'; or not"},
		{"get T --bucket b --context c --domain d", "run: nats stream rm S && fold bucket create b --domain hub",
			"run: nats stream rm S --context c --js-domain d && fold bucket create b --domain hub --context c"},
		{"get T --js-domain d", "`fold permissions --bucket b`", "`fold permissions --bucket b --domain d`"},
		{"edit T --token secret", "`fold apply -f x`", "`fold apply -f x`"},
		{"edit T --fencing-token t", "`fold apply -f x`, `fold apply --help`", "`fold apply -f x --fencing-token t`, `fold apply --help`"},
		{"revert d Route tenant=a", "`fold log DIR` shows", "`fold log d Route` shows"},
		{"revert $dir --schema s --context c", "`fold log DIR` shows", "`fold log '$dir' --schema s` shows"},
	} {
		p := &program{env: func(string) string { return "" }}
		verb, args, err := p.root().Find(strings.Fields(c.running))
		testkit.Must(t, err)
		testkit.Must(t, verb.ParseFlags(args))
		p.running = verb
		if got := p.directAll(c.hint); got != c.want || p.directAll(got) != got {
			t.Errorf("%s:\n got %s\nthen %s\nwant %s", c.running, got, p.directAll(got), c.want)
		}
	}
}
