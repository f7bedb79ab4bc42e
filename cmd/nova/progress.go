package main

import (
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// progressAfter is how long a verb works before it says that it does, and how often it says so then.
const progressAfter = 2 * time.Second

// progress tells now and then how far a verb is.
type progress struct {
	to      io.Writer
	every   time.Duration
	records atomic.Uint64
}

// start begins; the function that it returns ends it, after which nothing more is told.
func (p *progress) start() (stop func()) {
	done := make(chan struct{})
	var wg sync.WaitGroup
	began := time.Now()
	wg.Go(func() {
		t := time.NewTicker(p.every)
		defer t.Stop()
		for {
			select {
			case <-t.C:
				fmt.Fprintf(p.to, "nova: %s appended (%v)\n", records(p.records.Load()), time.Since(began).Round(time.Second))
			case <-done:
				return
			}
		}
	})
	return sync.OnceFunc(func() { close(done); wg.Wait() })
}

func (p *progress) count(n uint64) { p.records.Add(n) }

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
		fmt.Fprintf(a.to, "nova: the read will resume when the server is back: %s\n", escapeLines(err.Error()))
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
