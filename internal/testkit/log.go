package testkit

import (
	"bytes"
	"log/slog"
	"sync"
	"testing"
)

// logBytes is how much of a log's end is kept.
const logBytes = 16 << 10

// Log keeps the end of a server's output. The zero value is ready, and it is safe for concurrent use.
type Log struct {
	mu   sync.Mutex
	text []byte
}

// NewLog returns a log that is printed if the test fails. Call it before registering the cleanup that stops the server,
// so that the log includes the shutdown.
func NewLog(tb testing.TB, server string) *Log {
	tb.Helper()
	l := &Log{}
	l.PrintOnFailure(tb, server)
	return l
}

// Logger returns a logger whose output is printed if the test fails.
func Logger(tb testing.TB, server string) *slog.Logger {
	tb.Helper()
	return slog.New(slog.NewTextHandler(NewLog(tb, server), nil))
}

// PrintOnFailure prints the log at the end of the test if it has failed. Tests that share a server each call it.
func (l *Log) PrintOnFailure(tb testing.TB, server string) {
	tb.Helper()
	tb.Cleanup(func() {
		tb.Helper()
		if text := l.String(); tb.Failed() && text != "" {
			tb.Logf("the log of %s ends with:\n%s", server, text)
		}
	})
}

// Write appends to the log. It never fails.
func (l *Log) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.text = append(l.text, b...); len(l.text) > 2*logBytes {
		l.text = bytes.Clone(l.text[len(l.text)-logBytes:])
	}
	return len(b), nil
}

// String returns the last 16 KiB of the log.
func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.text[max(len(l.text)-logBytes, 0):])
}
