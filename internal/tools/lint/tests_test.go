package lint

import (
	"os"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/tools/suite"
)

func TestTestsDoNotDependOnTheRealClock(t *testing.T) {
	for _, wait := range testkit.Value(suite.Load(os.DirFS(root))).RealWaits() {
		t.Errorf("%s; wait for the event, use virtual time, or say in a comment %q why a slow machine can't change the verdict", wait, suite.Excuse)
	}
}
