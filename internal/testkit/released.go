package testkit

import "testing"

// Released checks that got is what earlier releases have stored or sent in the named format.
// The test must spell want out, and not compute it with the code that it checks.
func Released[G, W ~string | ~[]byte](tb testing.TB, format string, got G, want W) {
	tb.Helper()

	if string(got) == string(want) {
		return
	}

	tb.Errorf("the format of %s has changed:\ngot  %q\nwant %q\n"+
		"This format is released, so don't update the test. Undo the change, or write the new form under "+
		"another version or name, keep reading this one, and add it to docs/internals/formats.md.",
		format, got, want)
}
