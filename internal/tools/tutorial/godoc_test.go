//go:build unix

package tutorial

import (
	"go/doc/comment"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// goDocSteps paste the examples of the package comments into the project of init, and run them. NATS must be up.
func goDocSteps(t *testing.T) []step {
	return []step{
		{file: "main.go", text: wholeExample(t, "doc.go")},
		{file: "main_test.go", text: wholeExample(t, "foldtest/foldtest.go")},
		{commands: "go run .", prints: []string{"web:80 true"}},
		{commands: "go mod tidy\ngo test -vet=off .", prints: []string{"ok ..."}},
	}
}

// wholeExample returns the Go file that is shown in the package comment of a file of the repository.
func wholeExample(t *testing.T, file string) string {
	t.Helper()
	syntax, err := parser.ParseFile(token.NewFileSet(), filepath.Join(repository, file), nil, parser.ParseComments)
	testkit.Must(t, err)

	for _, block := range new(comment.Parser).Parse(syntax.Doc.Text()).Content {
		if code, ok := block.(*comment.Code); ok && strings.HasPrefix(code.Text, "package main\n") {
			return code.Text
		}
	}
	t.Fatalf("the package comment of %s has no code that begins with \"package main\"", file)
	return ""
}
