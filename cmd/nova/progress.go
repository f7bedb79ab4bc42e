package main

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/cli"
)

// reconnectReporter periodically reports that a read is reconnecting. It is not safe for concurrent use.
type reconnectReporter struct {
	to       io.Writer
	every    time.Duration
	reported time.Time // last report, or loss of the connection; zero while connected
}

func (a *reconnectReporter) retrying(err error, _ time.Duration) {
	now := time.Now()
	switch {
	case a.reported.IsZero():
		a.reported = now
	case now.Sub(a.reported) >= a.every:
		a.reported = now
		fmt.Fprintf(a.to, "nova: the read will resume when the server is back: %s\n", cli.EscapeLines(err.Error()))
	}
}

func (a *reconnectReporter) back() { a.reported = time.Time{} }

// notices prints each text once, with the first place that it applies to. It is used by one goroutine.
type notices struct {
	to      io.Writer
	printed []string
}

func (n *notices) once(unit string, number uint64, text string) {
	if !slices.Contains(n.printed, text) {
		n.printed = append(n.printed, text)
		fmt.Fprintf(n.to, "nova: %s %d: %s\n", unit, number, text)
	}
}
