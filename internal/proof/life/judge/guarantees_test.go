package judge

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/proof/life/mutants"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/tools/suite"
)

const root = "../../../.."

// otherTests names the tests of the guarantees that a life does not check, or checks only in part. Each is a folder and a function.
var otherTests = map[string][]string{
	"Crash":                         {"internal/proof/crash TestEveryPart", "runtime/store/pebblestore TestPowerLoss"},
	"Expired cursor":                {"internal/proof/dst TestSchedules", "internal/proof/repairs TestCursorExpired", "internal/proof/healing TestNewAndExpiredNodesGetTheirPeersRows"},
	"Bucket re-created or restored": {"internal/proof/repairs TestBucketReplacedOrRewound", "internal/proof/drill TestBucketRecreated"},
	"Deletes":                       {"internal/proof/dst TestFailure_DeleteMarkerVanished", "internal/proof/repairs TestMarkerGoneWhileAScopeWasCutOff"},
	"Projection":                    {"internal/proof/projections TestSchedules", "internal/proof/projections TestDecideSchedules"},
	"Schema change":                 {"internal/proof/schemas TestEvolveEachClass", "internal/proof/schemas TestEvolveRefusesBreakingChanges"},
	"Same release, same rows":       {"runtime TestSameReleaseSameRows", "internal/proof/projections TestSameReleaseSameRows"},
	"Scope":                         {"runtime TestRefusesForeignStores"},
	"Full disk":                     {"runtime/store/pebblestore TestLowSpaceStopsWritesOnly", "internal/proof/drill TestDiskFull"},
	"Derived values":                {"internal/proof/nodes TestDeriveRejectsOneRow", "internal/proof/nodes TestDeriveChangesWithAnAtomicBatch"},
	"Reconcile":                     {"internal/proof/nodes TestTheOutsideComesToEqualTheTable"},
	"Transactions":                  {"internal/proof/partitions TestAnswersAreTrueWhilePartitionsHeal"},
	"Undo":                          {"internal/proof/writes TestRandomRevertsKeepTheTotal"},
	"Locks":                         {"foldtest TestHoldersOfALockSeeEachOthersWrites"},
	"Locking":                       {"runtime/store/pebblestore TestConformance"},
}

// firstTierTests names a test of each guarantee that a plain go test runs.
var firstTierTests = map[string]string{
	"Read your write":               "internal/proof/nodes TestEveryWriteReturnsOnceItIsRead",
	"Fresh reads":                   "internal/proof/nodes TestEveryAnswerWaitsForASkippedWrite",
	"Order":                         "runtime TestHooksSeeEveryChangeInOrder",
	"Writes":                        "runtime TestMutateCountsEveryIncrement",
	"Batches":                       "internal/proof/writes TestBatchesShowWhole",
	"Bad data":                      "runtime TestBadKeysAreRejections",
	"Deletes":                       "internal/proof/dst TestFailure_DeleteMarkerVanished",
	"Scope":                         "runtime TestRefusesForeignStores",
	"Cursor":                        "runtime TestAppliedCursorMovesOnlyAfterApply",
	"Hooks":                         "runtime TestHookErrorBringsTheBatchAgain",
	"Derived values":                "internal/proof/nodes TestDeriveRejectsOneRow",
	"Reconcile":                     "internal/proof/nodes TestTheOutsideComesToEqualTheTable",
	"Projection":                    "internal/proof/projections TestSchedules",
	"Schema change":                 "internal/proof/schemas TestEvolveEachClass",
	"Crash":                         "runtime/store/pebblestore TestPowerLoss",
	"NATS is down":                  "internal/proof/nodes TestCloseAndRestartWhileNATSHangs",
	"Expired cursor":                "internal/proof/repairs TestCursorExpired",
	"Evicted rows":                  "internal/proof/healing TestANewNodeGetsTheRowsWithoutStorageInNATS",
	"Bucket re-created or restored": "internal/proof/repairs TestBucketReplacedOrRewound",
	"Full disk":                     "runtime/store/pebblestore TestLowSpaceStopsWritesOnly",
	"Locking":                       "runtime/store/pebblestore TestConformance",
	"Ready":                         "internal/proof/nodes TestReadinessAfterARestart",
	"Same release, same rows":       "internal/proof/projections TestSameReleaseSameRows",
	"Fleet":                         "runtime/fleet TestWaitSaysYesOnlyForServedWrites",
	"Revocation":                    "cmd/fold TestRevokingGuide",
	"Transactions":                  "foldtest TestATransactionRunsAgainIfARowThatItReadHasChanged",
	"Undo":                          "internal/proof/writes TestRevertLeavesABatchThatItWouldTear",
	"Locks":                         "foldtest TestCutOffHolderLosesItsLockFirst",
	"Fence":                         "internal/proof/writes TestFencedWriters",
	"Names":                         "internal/proof/owners TestNameHasOneServer",
}

// subjects returns the bold beginning of each paragraph under the heading Guarantees.
func subjects(document string) (list []string) {
	for line := range strings.Lines(document) {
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
	document, err := os.ReadFile(filepath.Join(root, "docs/guarantees.md"))
	if err != nil {
		t.Fatal(err)
	}
	all := subjects(string(document))
	if len(all) < 10 {
		t.Fatalf("docs/guarantees.md has only the guarantees %q", all)
	}
	for _, subject := range all {
		if !slices.ContainsFunc(mutants.All, func(m mutants.Mutant) bool { return m.Guarantee == subject }) {
			t.Errorf("the guarantee %q needs an entry in mutants.All", subject)
		}
		if firstTierTests[subject] == "" {
			t.Errorf("the guarantee %q needs an entry in firstTierTests", subject)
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
`
	if got := unchecked(subjects(document)); !slices.Equal(got, []string{"Luck"}) {
		t.Errorf("unchecked: %q", got)
	}
}

// allTests returns the repository's tests, by folder and name.
func allTests() map[string]*suite.Test {
	all := map[string]*suite.Test{}
	for _, test := range testkit.Value(suite.Load(os.DirFS(root))).Tests {
		all[test.String()] = test
	}
	return all
}

func TestNamedTestsExist(t *testing.T) {
	all := allTests()
	for subject, tests := range otherTests {
		for _, test := range tests {
			if all[test] == nil {
				t.Errorf("%s: there is no test %s", subject, test)
			}
		}
	}
	for subject, name := range firstTierTests {
		if test := all[name]; test == nil || test.MaySkip() {
			t.Errorf("%s: the first tier has no test %s", subject, name)
		}
	}
}
