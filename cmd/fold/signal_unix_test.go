//go:build unix

package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
)

// TestPipeIsNoStore: a pipe without a writer would block the program forever.
func TestPipeIsNoStore(t *testing.T) {
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"inspect", pipe}, {"inspect", pipe, "--store", "log"}, {"inspect", pipe, "--store", "pebble"}, {"diff", pipe, pipe}, {"verify", pipe},
		{"export", pipe, "--to", pipe + "2", "--store", "log"}, {"import", pipe, "--to", pipe + "2"}, {"repair", "--explain", "--dir", pipe, "--store", "log"},
	} {
		if r := run(t, nil, args...); r.code != cli.ExitFailed {
			t.Errorf("%q: code %d, %s", args, r.code, r.err)
		}
	}
}

const asProgram = "FOLD_TEST_AS_PROGRAM"

// TestAsProgram runs the program as a child process of TestSecondSignal.
func TestAsProgram(t *testing.T) {
	if os.Getenv(asProgram) == "" {
		return
	}
	// The output is a pipe that is busy with a write that never ends.
	r, w, err := os.Pipe()
	testkit.Must(t, err)
	defer r.Close()
	go func() { _, _ = w.Write(make([]byte, 16<<20)) }()
	testkit.Value(r.Read(make([]byte, 1)))
	parent, ctx := os.Stdout, testkit.Context(t)
	go func() {
		stacks := make([]byte, 1<<20)
		bothWrite := func() bool {
			return bytes.Count(stacks[:runtime.Stack(stacks, true)], []byte("os.(*File).Write(")) == 2
		}
		testkit.Check(testkit.Poll(ctx, bothWrite))
		fmt.Fprintln(parent, "blocked")
	}()
	os.Stdout, os.Args = w, []string{"fold", "--help"}
	main()
}

// TestSecondSignal: if the first signal does not end the program, here because its output blocks, the second does.
func TestSecondSignal(t *testing.T) {
	testkit.Long(t)
	cmd := exec.CommandContext(testkit.Context(t), os.Args[0], "-test.run=^TestAsProgram$")
	cmd.Env = append(os.Environ(), asProgram+"=1")
	out := testkit.Value(cmd.StdoutPipe())
	testkit.Must(t, cmd.Start())
	if line, err := bufio.NewReader(out).ReadString('\n'); line != "blocked\n" {
		t.Fatalf("the program printed %q: %v", line, err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	testkit.Eventually(t, "the program ends", func() bool {
		_ = cmd.Process.Signal(os.Interrupt) // it may have ended
		return len(ended) > 0
	})
	err := <-ended
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.Sys().(syscall.WaitStatus).Signal() != syscall.SIGINT {
		t.Errorf("it ended with %v", err)
	}
}
