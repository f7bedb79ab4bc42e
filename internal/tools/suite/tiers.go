package suite

import (
	"cmp"
	"go/build"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// harnesses are the packages that exist for the second tier or for a benchmark. Their few quick tests check the harness
// itself. The second tier runs those too, so that the first need not compile and link these packages.
var harnesses = []string{
	"internal/proof/crash",
	"internal/proof/drill",
	"internal/proof/layouts",
	"internal/proof/life",
	"internal/proof/life/judge",
	"internal/proof/life/mutants",
	"internal/proof/modelcheck",
	"internal/proof/modelcheck/cmd/models",
	"internal/proof/modelcheck/models",
	"internal/proof/partitions",
	"internal/proof/partitions/judge",
	"internal/proof/streamchaos",
	"internal/proof/week",
	"internal/tools/bench/rig",
	"internal/tools/demo",
	"internal/tools/release",
	"internal/tools/tutorial",
}

// costly are the packages that take long to compile for the few tests that the first tier could run.
var costly = []string{
	// Most of their tests need buf or a server process.
	"cmd/buf-plugin-fold",
	"internal/proof/accounts",

	// These need the SDK of a cloud.
	"internal/proof/publishing",
	"runtime/artifact/objects/blobstore",
	"runtime/artifact/objects/gcs",
	"runtime/artifact/objects/s3",
}

// consumers are the folders of programs that use the product, each with the folders below it. Each of those programs
// compiles its own tables and links the whole library, so the second tier tests them.
var consumers = []string{"cmd/protoc-gen-fold/internal/golden", "examples", "internal/tools/samples"}

// firstTierTag is the build tag that make test sets. The tests of a file that excludes it are in the second tier.
const firstTierTag = "firsttier"

// secondOnly reports whether the first tier leaves out the package or the file of a test.
func (s *Suite) secondOnly(test name) bool {
	isConsumer := slices.ContainsFunc(consumers, func(folder string) bool { return isIn(test.dir, folder) })
	if isConsumer || slices.Contains(harnesses, test.dir) || slices.Contains(costly, test.dir) {
		return true
	}
	return !slices.ContainsFunc(s.byName[test], func(d *declaration) bool { return d.file.inFirst })
}

// go test starts packages in the order of its arguments, and prints their results in that order.
// These lists have the folders that go first, each with the folders below it.
var (
	// Packages that compile quickly give early results. The longest follow, so that none runs alone at the end.
	firstTierOrder = []string{
		"internal/sys", "internal/follow/machine", "runtime/protocol", "runtime/kv", "internal/row/keyenc",
		"internal/row/schema", "runtime/natskv", "internal/proof", "cmd/fold", "runtime",
	}
	secondTierOrder = []string{
		"internal/proof/life", "internal/proof/modelcheck/models", "internal/proof/owners", "internal/proof/dst",
	}
)

// Tier is a selection of tests.
type Tier struct {
	dirs  []string
	names []string // nil for all tests of those packages
}

// FirstTier returns the packages that make test runs.
func (s *Suite) FirstTier() Tier {
	tier := s.tier(firstTierOrder, func(t *Test) bool { return !t.secondOnly })
	tier.names = nil
	return tier
}

// SecondTier returns the tests that make test-long runs.
func (s *Suite) SecondTier() Tier { return s.tier(secondTierOrder, (*Test).InSecondTier) }

func (s *Suite) tier(order []string, has func(*Test) bool) (tier Tier) {
	for _, t := range s.Tests {
		if has(t) && s.builds(t) {
			tier.dirs, tier.names = append(tier.dirs, t.Dir), append(tier.names, t.Name)
		}
	}
	rank := func(dir string) int {
		for i, folder := range order {
			if isIn(dir, folder) {
				return i
			}
		}
		return len(order)
	}
	slices.SortFunc(tier.dirs, func(a, b string) int { return cmp.Or(rank(a)-rank(b), strings.Compare(a, b)) })
	slices.Sort(tier.names)
	return Tier{slices.Compact(tier.dirs), slices.Compact(tier.names)}
}

// isIn reports whether dir is the folder, or is below it.
func isIn(dir, folder string) bool { return strings.HasPrefix(dir+"/", folder+"/") }

// builds reports whether a test is compiled on this system without a build tag.
func (s *Suite) builds(t *Test) bool {
	return slices.ContainsFunc(s.byName[name{t.Dir, t.Name}], func(d *declaration) bool { return d.file.builds })
}

// matchesBuild reports whether the name and the build constraint of a file fit this system and the tags.
func matchesBuild(root fs.FS, at string, tags ...string) (bool, error) {
	system := build.Default
	system.BuildTags = tags
	system.JoinPath = path.Join
	system.OpenFile = func(file string) (io.ReadCloser, error) { return root.Open(file) }
	return system.MatchFile(path.Split(at))
}

// Args returns the arguments for go test that select the tier.
func (t Tier) Args() (args []string) {
	if t.names != nil {
		args = append(args, "-run=^("+strings.Join(t.names, "|")+")$")
	}
	for _, dir := range t.dirs {
		args = append(args, "./"+dir)
	}
	return args
}
