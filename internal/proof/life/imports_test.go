package life

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

const module = "github.com/typedfold/fold"

// ownPackages returns the packages of this module in a field of go list, without the module's path.
func ownPackages(t *testing.T, dir, field string) (own []string) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-f", `{{join .`+field+` " "}}`, dir).Output()
	if err != nil {
		t.Fatalf("go list %s: %v", dir, err)
	}
	for path := range strings.FieldsSeq(string(out)) {
		if rest, ok := strings.CutPrefix(path, module); ok {
			own = append(own, "."+rest)
		}
	}
	return own
}

func TestImports(t *testing.T) {
	testkit.Long(t)
	const records, generated = "./internal/proof/life/record", "./internal/testkit/foldtest/gen/life/v1"
	const nextRelease = "./internal/testkit/foldtest/gen/life/v2/lifev2fold"
	const pairs = "./internal/testkit/foldtest/gen/pairs/v1"
	for _, rule := range []struct {
		why, dir, field string
		want            []string
	}{
		{"the judge shares no code with the product", "./judge", "Deps", []string{records}},
		{
			"the world shares no code with the product", ".", "Deps",
			[]string{"./internal/proof/life/judge", records, "./internal/testkit", "./internal/testkit/natstest"},
		},
		{
			"a node uses only the root package and generated code", "./node", "Imports",
			[]string{".", records, generated, generated + "/lifev1fold", nextRelease, pairs, pairs + "/pairsv1fold"},
		},
		{
			"so does a trial, apart from the schemas of a rollout and the faulty dialer", "./trial", "Imports",
			[]string{
				".", records, "./internal/proof/life/release", generated, generated + "/lifev1fold",
				strings.TrimSuffix(nextRelease, "/lifev2fold"), nextRelease, "./internal/testkit/natstest",
			},
		},
	} {
		if got := ownPackages(t, rule.dir, rule.field); !slices.Equal(got, rule.want) {
			t.Errorf("%s: %s has %q, want %q", rule.why, rule.dir, got, rule.want)
		}
	}
}
