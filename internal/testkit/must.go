package testkit

import "testing"

// Must fails the test at once if err is not nil.
func Must(tb testing.TB, err error) {
	if err != nil {
		tb.Helper()
		tb.Fatal(err)
	}
}

// Check panics if err is not nil. It is Must for code that has no test at hand.
func Check(err error) {
	if err != nil {
		panic(err)
	}
}

// Value returns the result of a call that should not fail, as in Value(os.ReadFile(name)). It panics if err is not nil.
func Value[T any](v T, err error) T {
	Check(err)
	return v
}
