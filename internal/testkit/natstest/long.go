package natstest

import "testing"

// Long leaves the test out of go test -short. Call it first in a test that starts processes or a cluster, or that takes
// more than two seconds.
func Long(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("too long for -short")
	}
}
