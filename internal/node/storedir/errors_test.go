package storedir

import (
	"errors"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/sys/disk"
	"github.com/typedfold/fold/runtime"
)

func TestOverlapWithoutLocksNamesTheCause(t *testing.T) {
	err := explainLock(disk.ErrNoLocks)
	if !errors.Is(err, errors.ErrUnsupported) || !strings.Contains(err.Error(), "file locks") {
		t.Errorf("got %v", err)
	}
	if hint := runtime.Hint(err); !strings.Contains(hint, "leave out fold.Overlap") {
		t.Errorf("the hint is %q", hint)
	}
}
