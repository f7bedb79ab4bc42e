package compat

import (
	"testing"

	"github.com/typedfold/fold/internal/proof/compat/testdata/releasecb018b28"
)

func TestReleasecb018b28(t *testing.T) { checkRelease(t, "cb018b28", releasecb018b28.Read) }
