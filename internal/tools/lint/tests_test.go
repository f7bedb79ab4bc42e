package lint

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/tools/suite"
)

func TestTestsDoNotDependOnTheRealClock(t *testing.T) {
	for _, wait := range testkit.Value(suite.Load(os.DirFS(root))).RealWaits() {
		t.Errorf("%s; wait for the event, use virtual time, or say in a comment %q why a slow machine can't change the verdict", wait, suite.Excuse)
	}
}

// otherDraws lists the files of the product that use math/rand for something else than a pause or an order.
var otherDraws = []string{
	"internal/node/setup/tally.go",       // the revisions of a sample
	"internal/nova/jslog/create.go",      // the first sequence number of a stream
	"internal/store/rowfile/build.go",    // the seed of a hash
	"runtime/store/pebblestore/disk.go",  // bytes that don't compress
	"runtime/store/pebblestore/store.go", // the name of a writer
}

func TestJitterHasOneSource(t *testing.T) {
	for _, file := range repoFiles(t) {
		if !isLibrary(file) || under(file, "internal/proof", "internal/sys/jitter") {
			continue
		}
		if draws := strings.Contains(read(t, file), `"math/rand`); draws != slices.Contains(otherDraws, file) {
			t.Errorf("%s: imports math/rand: %t; use internal/sys/jitter, or correct the list of other draws", file, draws)
		}
	}
}

func TestEachPackageWithTestsIsInATier(t *testing.T) {
	testkit.Long(t)
	s := testkit.Value(suite.Load(os.DirFS(root)))
	selected := slices.Concat(s.FirstTier().Args(), s.SecondTier().Args())
	tested := testkit.Value(goTool("list", "-f", "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}", "./..."))
	for importPath := range strings.FieldsSeq(tested) {
		if dir, _ := inModule(importPath); !slices.Contains(selected, "./"+dir) {
			t.Errorf("neither make test nor make test-long runs the tests of %s", dir)
		}
	}
}
