package lint

import (
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// A user copies an example's folder into another module. Go then refuses every internal package outside that folder.
func TestExamplesCanBeCopied(t *testing.T) {
	testkit.Long(t)
	programs := 0
	for at, p := range packages(t) {
		if !strings.HasPrefix(at, "examples/") || under(at, "examples/internal", "examples/quickstart") {
			continue
		}
		if p.Name == "main" {
			programs++
		}
		folder := "examples/" + strings.Split(at, "/")[1]
		for _, i := range p.Imports {
			dep, own := inModule(i)
			if own && !under(dep, folder) && slices.Contains(strings.Split(dep, "/"), "internal") {
				t.Errorf("%s imports %s, so a copy of %s does not compile", at, dep, folder)
			}
		}
	}
	if programs < 5 {
		t.Errorf("only %d programs were checked", programs)
	}
}
