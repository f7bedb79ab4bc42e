package main

import (
	"fmt"
	"regexp"
	"strings"
)

// runtimeExit is the exit code of a Go process that panics, or whose runtime gives it up.
const runtimeExit = 2

// pebblePath begins the names of Pebble's functions, and of those that it brings along.
const pebblePath = "github.com/cockroachdb/"

// running matches the head of a running goroutine's trace, which ends with its profiling labels if it has any.
var running = regexp.MustCompile(`(?m)^goroutine \d+ .*\[running.*\]( \{.*\})?:$`)

// endedByPebble checks that Pebble ended the process, as it does by design when its log or manifest can't be written: with a panic, or
// a runtime error when that panic unwinds through a lock that Pebble does not hold. Any other exit is a bug in this repository, and is
// returned as an error.
func endedByPebble(code int, stderr string) error {
	if code != runtimeExit {
		return fmt.Errorf("the process ended with exit code %d: %.8000s", code, stderr)
	}
	at := running.FindStringIndex(stderr)
	if at == nil {
		return fmt.Errorf("the process ended, and no goroutine was running: %.8000s", stderr)
	}
	if first := culprit(stderr[at[1]:]); !strings.HasPrefix(first, pebblePath) {
		return fmt.Errorf("the process ended in %q: %.8000s", first, stderr)
	}
	return nil
}

// culprit returns the innermost function of a goroutine's trace, skipping the standard library and Pebble's fatal logger.
func culprit(trace string) string {
	for line := range strings.Lines(strings.TrimPrefix(trace, "\n")) {
		line = strings.TrimSuffix(line, "\n")
		switch {
		case line == "" || strings.HasPrefix(line, "created by "):
			return ""
		case strings.HasPrefix(line, "\t") || strings.Contains(line, "/pebblestore.(*logger).Fatalf("):
		case !isStandard(line):
			return line
		}
	}
	return ""
}

// isStandard reports whether a function is of a package whose path begins with no domain, as the standard library's do.
func isStandard(function string) bool {
	domain, _, isPath := strings.Cut(function, "/")
	if found := strings.Contains(domain, "("); !isPath || found {
		return !strings.HasPrefix(function, "main.") // a path's first slash comes before any argument
	}
	return !strings.Contains(domain, ".")
}
