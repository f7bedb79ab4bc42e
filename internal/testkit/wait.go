package testkit

import (
	"context"
	"testing"
	"time"
)

// Patience bounds a wait that should end by itself. It only keeps a broken test from hanging, so it is far longer than
// any wait takes on a busy machine. Inside a synctest bubble it is virtual time.
const Patience = 2 * time.Minute

// Context returns a context that ends after Patience, or with the test. A cleanup function may call it too.
func Context(tb testing.TB) context.Context { return Within(tb, Patience) }

// Within is Context with another bound. On the real clock, use it only for a wait that needs longer than Patience.
func Within(tb testing.TB, bound time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), bound)
	tb.Cleanup(cancel)
	return ctx
}

// Eventually polls until ok returns true. It fails the test after Patience.
func Eventually(tb testing.TB, what string, ok func() bool) {
	tb.Helper()
	EventuallyWithin(tb, Patience, what, ok)
}

// EventuallyWithin is Eventually with another bound. On virtual time, the bound can be what the test is about.
func EventuallyWithin(tb testing.TB, bound time.Duration, what string, ok func() bool) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), bound)
	defer cancel()
	if Poll(ctx, ok) != nil {
		tb.Fatalf("not within %v: %s", bound, what)
	}
}

// Retry calls try until it returns nil. After Patience it fails the test with the last error.
func Retry(tb testing.TB, try func() error) {
	tb.Helper()
	var last error
	if Poll(Context(tb), func() bool { last = try(); return last == nil }) != nil {
		tb.Fatalf("still after %v: %v", Patience, last)
	}
}

// Poll calls ok until it returns true, or returns the error of ctx. It serves where there is no test to fail, as in an
// example or another goroutine. The pauses grow from 1 ms to 20 ms.
func Poll(ctx context.Context, ok func() bool) error {
	for pause := time.Millisecond; !ok(); pause = min(2*pause, 20*time.Millisecond) {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Receive returns the next value of ch, or the zero value if ch is closed. It fails the test after Patience.
func Receive[T any](tb testing.TB, what string, ch <-chan T) (v T) {
	tb.Helper()
	select {
	case v = <-ch:
	case <-time.After(Patience):
		tb.Fatalf("not within %v: %s", Patience, what)
	}
	return v
}
