package testkit

import "testing"

// Long leaves the test out of go test -short. Call it first in a test that starts processes or takes more than about a
// third of a second. The kits call it for the server processes and clusters that they start.
func Long(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("too long for -short")
	}
}
