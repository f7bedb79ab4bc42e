package testkit

import (
	"hash/crc32"
	"os"
	"testing"
)

// LongVariable is the environment variable that turns on the second tier of tests, if it is not empty.
const LongVariable = "FOLD_TEST_LONG"

// IsLong reports whether the second tier is on. A test that runs in both tiers asks it to choose its size.
func IsLong() bool { return os.Getenv(LongVariable) != "" }

// Long skips the test unless the second tier is on. Call it first in a test that needs a cluster, a child process,
// another program or a long search. The kits call it for the server processes and clusters that they start.
// It skips no benchmark, since those run only on request.
func Long(t testing.TB) {
	t.Helper()
	if _, benchmark := t.(*testing.B); !benchmark && !IsLong() {
		t.Skip("belongs to the second tier: run make test-long, or set " + LongVariable + "=1")
	}
}

// Sample leaves a subtest to the second tier, except for about one in n, which its name selects. Call it first in each
// case of a large table whose cases are alike.
func Sample(t testing.TB, n uint32) {
	t.Helper()
	if crc32.ChecksumIEEE([]byte(t.Name()))%n != 0 {
		Long(t)
	}
}
