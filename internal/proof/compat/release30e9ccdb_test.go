package compat

import (
	"testing"

	"github.com/typedfold/fold/internal/proof/compat/testdata/release30e9ccdb"
)

func TestRelease30e9ccdb(t *testing.T) { checkRelease(t, "30e9ccdb", release30e9ccdb.Read) }
