package judge

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/proof/life/mutants"
)

const root = "../../../.."

// otherTests names the tests of the guarantees that a life does not check, or checks only in part. Each is a folder and a function.
var otherTests = map[string][]string{
	"Crash":                         {"internal/proof/crash TestEveryPart", "runtime/store/pebblestore TestPowerLoss"},
	"Expired cursor":                {"internal/proof/dst TestSchedules", "runtime TestCursorExpired", ". TestNewAndExpiredNodesGetTheirPeersRows"},
	"Bucket re-created or restored": {"runtime TestBucketReplacedOrRewound", "internal/proof/drill TestBucketRecreated"},
	"Deletes":                       {"internal/proof/dst TestFailure_DeleteMarkerVanished", "runtime TestMarkerGoneWhileAScopeWasCutOff"},
	"Projection":                    {"internal/proof/projections TestSchedules", "internal/proof/projections TestDecideSchedules"},
	"Schema change":                 {"runtime TestEvolveEachClass", "runtime TestEvolveRefusesBreakingChanges"},
	"Same release, same rows":       {"runtime TestSameReleaseSameRows", "internal/proof/projections TestSameReleaseSameRows"},
	"Scope":                         {"runtime TestRefusesForeignStores"},
	"Full disk":                     {"runtime/store/pebblestore TestLowSpaceStopsWritesOnly", "internal/proof/drill TestDiskFull"},
	"Derived values":                {". TestDeriveRejectsOneRow", ". TestDeriveChangesWithAnAtomicBatch"},
	"Reconcile":                     {"internal/proof/reconcile TestTheOutsideComesToEqualTheTable"},
	"Locking":                       {"runtime/store/pebblestore TestConformance"},
}

// subjects returns the bold beginning of each paragraph under the heading Guarantees.
func subjects(document string) (list []string) {
	_, section, _ := strings.Cut(document, "\n## Guarantees\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for line := range strings.Lines(section) {
		if text, isGuarantee := strings.CutPrefix(line, "**"); isGuarantee {
			subject, _, _ := strings.Cut(text, ".**")
			list = append(list, subject)
		}
	}
	return list
}

// unchecked returns the subjects that have neither a check nor another test.
func unchecked(subjects []string) []string {
	return slices.DeleteFunc(subjects, func(subject string) bool {
		for _, c := range History(nil, nil) {
			if c.Subject == subject {
				return true
			}
		}
		return len(otherTests[subject]) > 0
	})
}

func TestEveryGuaranteeIsChecked(t *testing.T) {
	document, err := os.ReadFile(filepath.Join(root, "docs/concepts.md"))
	if err != nil {
		t.Fatal(err)
	}
	all := subjects(string(document))
	if len(all) < 10 {
		t.Fatalf("docs/concepts.md has only the guarantees %q", all)
	}
	for _, subject := range all {
		if !slices.ContainsFunc(mutants.All, func(m mutants.Mutant) bool { return m.Guarantee == subject }) {
			t.Errorf("the guarantee %q needs an entry in mutants.All", subject)
		}
	}
	for _, subject := range unchecked(all) {
		t.Errorf("the guarantee %q needs an entry in checks or in otherTests", subject)
	}
}

func TestAGuaranteeWithoutACheckIsFound(t *testing.T) {
	const document = `
## Guarantees

**Cursor.** It has a check.

### Failures

**Projection.** It has another test.

**Luck.** It has neither.

## Other things

**Weather.** It is no guarantee.
`
	if got := unchecked(subjects(document)); !slices.Equal(got, []string{"Luck"}) {
		t.Errorf("unchecked: %q", got)
	}
}

func TestOtherTestsExist(t *testing.T) {
	for subject, tests := range otherTests {
		for _, test := range tests {
			if dir, name, _ := strings.Cut(test, " "); !hasTest(t, dir, name) {
				t.Errorf("%s: %s has no test %s", subject, dir, name)
			}
		}
	}
}

func hasTest(t *testing.T, dir, name string) bool {
	files, err := filepath.Glob(filepath.Join(root, dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(files, func(file string) bool {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return strings.Contains(string(text), "\nfunc "+name+"(t *testing.T)")
	})
}
