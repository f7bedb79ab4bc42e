package mutants

import (
	"slices"
	"testing"

	"github.com/typedfold/fold/internal/proof/life"
	"github.com/typedfold/fold/internal/proof/life/judge"
)

func TestEveryPatchApplies(t *testing.T) {
	if _, err := patchedFiles("../../../.."); err != nil {
		t.Error(err)
	}
}

func TestEachMutantNamesAnEventAndACheckOfItsGuarantee(t *testing.T) {
	for _, m := range All {
		if m.Test != "" {
			continue
		}
		if !slices.Contains(life.Events(), m.Event) {
			t.Errorf("%s: a life has no event %q", m.Name, m.Event)
		}
		if !slices.ContainsFunc(judge.History(nil, nil), func(r judge.Result) bool { return r.Subject == m.Guarantee && r.Claim == m.Check }) {
			t.Errorf("%s: the guarantee %q has no check %q", m.Name, m.Guarantee, m.Check)
		}
	}
}

func TestPatch(t *testing.T) {
	const text = "func f() {\n\ta() // first\n}"
	for at, want := range map[string]string{
		"func f(": "func f() {if activeMutant == \"m\" { return };\n\ta() // first\n}",
		"a(":      "func f() {\n\ta() ;if activeMutant == \"m\" { return }// first\n}",
		"absent":  "",
		"()":      "",
	} {
		got, err := Mutant{Name: "m", At: at, Then: "return"}.patch(text)
		if got != want || (err != nil) != (want == "") {
			t.Errorf("at %q: %q, %v; want %q", at, got, err, want)
		}
	}
}
