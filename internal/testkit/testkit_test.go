package testkit

import (
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// recorder is a test whose output and failure don't reach the real one.
type recorder struct {
	testing.TB
	failed   bool
	out      strings.Builder
	cleanups []func()
}

func (r *recorder) Failed() bool                 { return r.failed }
func (r *recorder) Cleanup(f func())             { r.cleanups = append(r.cleanups, f) }
func (r *recorder) Logf(format string, v ...any) { fmt.Fprintf(&r.out, format+"\n", v...) }

// outputOf runs a test and returns what it printed.
func outputOf(t *testing.T, test func(*recorder)) string {
	r, done := &recorder{TB: t}, make(chan struct{})
	go func() {
		defer close(done)
		test(r)
	}()
	<-done
	for _, f := range r.cleanups {
		f()
	}
	return r.out.String()
}

func TestOnlyAFailurePrintsSeedAndLog(t *testing.T) {
	for failed, want := range map[bool]string{false: "", true: "seed: 3, 4\nthe log of nats ends with:\nready\n"} {
		got := outputOf(t, func(r *recorder) {
			Rand(r, 3, 4)
			fmt.Fprint(NewLog(r, "nats"), "ready")
			r.failed = failed
		})
		if got != want {
			t.Errorf("failed=%v: got %q, want %q", failed, got, want)
		}
	}
}

func (r *recorder) Fatal(v ...any) { r.Fatalf("%s", fmt.Sprint(v...)) }

func (r *recorder) Fatalf(format string, v ...any) {
	r.Logf(format, v...)
	r.failed = true
	runtime.Goexit()
}

func TestEveryWaitHasABound(t *testing.T) {
	never := func() bool { return false }
	for want, wait := range map[string]func(*recorder){
		"not within 2m0s: polled\n":   func(r *recorder) { Eventually(r, "polled", never) },
		"not within 1h0m0s: polled\n": func(r *recorder) { EventuallyWithin(r, time.Hour, "polled", never) },
		"not within 2m0s: received\n": func(r *recorder) { Receive(r, "received", make(chan int)) },
		"still after 2m0s: EOF\n":     func(r *recorder) { Retry(r, func() error { return io.EOF }) },
		"context deadline exceeded\n": func(r *recorder) { Must(r, Poll(Context(r), never)) },
	} {
		synctest.Test(t, func(t *testing.T) {
			if got := outputOf(t, wait); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestSeedsPrintsTheSeedThatFailed(t *testing.T) {
	for _, fatal := range []bool{false, true} {
		got := outputOf(t, func(r *recorder) {
			for seed := range Seeds(r, 100) {
				if r.failed = seed >= 7; r.failed && fatal {
					runtime.Goexit()
				}
			}
		})
		if got != "seed: 7\n" {
			t.Errorf("fatal=%v: got %q", fatal, got)
		}
	}
}

func TestLogKeepsItsEnd(t *testing.T) {
	var l Log
	var all strings.Builder
	for i := range 20_000 {
		fmt.Fprintln(&l, i)
		fmt.Fprintln(&all, i)
	}
	if got := l.String(); len(got) != logBytes || !strings.HasSuffix(all.String(), got) || len(l.text) > 2*logBytes {
		t.Errorf("got %d bytes, of %d kept", len(got), len(l.text))
	}
}
