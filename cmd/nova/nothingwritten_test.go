package main

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/cli"
)

// TestABenchThatAppendsNothing: it reports that nothing was appended.
func TestABenchThatAppendsNothing(t *testing.T) {
	t.Parallel()
	w := serve(t)
	w.ok(t, "", "create", addr)
	if f := w.fails(t, cli.ExitFailed, "", "bench", addr, "--duration", "1ns"); !strings.Contains(f.Error, "no batch was appended") || f.Hint == "" {
		t.Errorf("%+v", f)
	}
}

// TestReplicasOfOneServer: asking for more replicas than there are servers is a usage error.
func TestReplicasOfOneServer(t *testing.T) {
	t.Parallel()
	w := serve(t)
	if f := w.fails(t, cli.ExitUsage, "", "create", addr, "--replicas", "3"); f.Outcome != "" || !strings.Contains(f.Error, "not supported") || !strings.Contains(f.Hint, "nova serve --nats") {
		t.Errorf("%+v", f)
	}
}

// TestUsageMeansThatNothingWasChanged: bad input after some records were appended is not a usage error.
func TestUsageMeansThatNothingWasChanged(t *testing.T) {
	bad := fmt.Errorf("append: %w", &client.InvalidError{Err: errors.New("too large")})
	for records, want := range map[uint64]int{0: cli.ExitUsage, 3: cli.ExitFailed} {
		err := &partialError{done: appended{Records: records}, err: bad}
		if got := codeOf(err); got != want {
			t.Errorf("behind %d records the code is %d", records, got)
		}
	}
}
