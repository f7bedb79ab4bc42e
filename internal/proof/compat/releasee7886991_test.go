package compat

import (
	"testing"

	"github.com/typedfold/fold/internal/proof/compat/testdata/releasee7886991"
)

func TestReleasee7886991(t *testing.T) { checkRelease(t, "e7886991", releasee7886991.Read) }
