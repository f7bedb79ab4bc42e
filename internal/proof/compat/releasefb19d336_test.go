package compat

import (
	"testing"

	"github.com/typedfold/fold/internal/proof/compat/testdata/releasefb19d336"
)

func TestReleasefb19d336(t *testing.T) { checkRelease(t, "fb19d336", releasefb19d336.Read) }
