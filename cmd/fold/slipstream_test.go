package main

import (
	"testing"

	"github.com/typedfold/fold/internal/cli"
)

const slipstreamArtifact = "../../runtime/artifact/testdata/slipstream/artifact"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func succeeds(t *testing.T, env map[string]string, args ...string) result {
	t.Helper()
	r := run(t, env, args...)
	if r.code != cli.ExitOK {
		t.Fatalf("%q: code %d\n%s%s", args, r.code, r.out, r.err)
	}
	return r
}
