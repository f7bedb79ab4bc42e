package linking

import (
	"bytes"
	"context"
	"os"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/adopt/gen/flags/v1/flagsv1fold"
	"github.com/typedfold/fold/server"
)

// usersType has two methods, whose texts show whether they are in a binary.
type usersType struct{}

func (usersType) String() string      { return "the text of a method that is called" }
func (usersType) NeverCalled() string { return "the text of a method that nothing calls" }

// usersProgram is linked, but never runs.
func usersProgram(ctx context.Context) []any {
	nc, _ := fold.Connect(ctx, "")
	db, _ := fold.Open(ctx, nc, "", flagsv1fold.Flags)
	nova, _ := server.Open(ctx, server.Config{}, server.Options{})
	return []any{usersType{}, db, db.Handler(), nova.Handler()}
}

// The test examines its own binary, so no other test of this package may execute a template.
func TestLinkerRemovesUnusedMethods(t *testing.T) {
	t.Logf("the program is at %p", usersProgram) // this reference links it
	path, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	binary, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	// The texts are in upper case here, so that the search does not find its own argument.
	has := func(text string) bool { return bytes.Contains(binary, bytes.ToLower([]byte(text))) }
	if !has("THE TEXT OF A METHOD THAT IS CALLED") {
		t.Fatal("the binary lacks usersType.String, want usersProgram and that method to be linked")
	}
	if has("THE TEXT OF A METHOD THAT NOTHING CALLS") {
		t.Error("the binary has usersType.NeverCalled, want it removed; something looks up methods by reflection, " +
			"as a template does, and `go test -c -ldflags=-dumpdep` marks it with <ReflectMethod>")
	}
}
