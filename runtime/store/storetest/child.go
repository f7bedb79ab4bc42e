package storetest

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/typedfold/fold/runtime/store"
)

// childEnv holds the task that a re-executed test binary runs instead of its tests.
const childEnv = "FOLD_STORETEST_CHILD"

type childTask struct {
	Op     string
	Dir    string
	Mode   Mode
	Script Script
}

const (
	// childOpen opens the store, prints the outcome, and closes it.
	childOpen = "open"
	// childRead is like childOpen, but read-only.
	childRead = "read"
	// childWrite resumes the script and prints a line per batch until it is killed.
	childWrite = "write"

	childSawLocked = "locked"
	childSawOpen   = "opened"

	// childLimit stops a child that is never killed.
	childLimit = 50_000
)

// runChild runs the task and exits if this process is a child.
func runChild(h Harness) {
	env := os.Getenv(childEnv)
	if env == "" {
		return
	}
	var task childTask
	err := json.Unmarshal([]byte(env), &task)
	if err == nil {
		err = task.run(h)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "child:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

func (task childTask) run(h Harness) error {
	open := func() (store.Store, error) { return h.Open(task.Dir, task.Mode) }
	if task.Op == childRead {
		open = func() (store.Store, error) { return h.OpenReadOnly(task.Dir) }
	}
	s, err := open()
	if task.Op == childOpen || task.Op == childRead {
		switch {
		case errors.Is(err, store.ErrLocked):
			fmt.Println(childSawLocked)
			return nil
		case err == nil:
			fmt.Println(childSawOpen)
			return s.Close()
		}
	}
	if err != nil {
		return err
	}
	if err := task.Script.CheckRecovered(s); err != nil {
		return fmt.Errorf("before the first write: %w", err)
	}
	for n := s.Cursor().Revision() + 1; n < childLimit; n++ {
		b, c := task.Script.Batch(n)
		if err := s.Apply(context.Background(), b, c); err != nil {
			return err
		}
		if _, err := fmt.Printf("ack %d %d\n", n, s.Durable().Revision()); err != nil {
			return err // the parent is gone
		}
	}
	return errors.New("the child was never killed")
}

// child returns a command that re-executes the current top-level test to run task.
func child(ctx context.Context, t *testing.T, task childTask) *exec.Cmd {
	t.Helper()
	env, err := json.Marshal(task)
	if err != nil {
		t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(ctx, self, "-test.run=^"+rootTest(t)+"$", "-test.count=1")
	cmd.Env = append(os.Environ(), childEnv+"="+string(env))
	return cmd
}

// childOpens runs a childOpen task and returns its outcome.
func childOpens(t *testing.T, task childTask) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	out, err := child(ctx, t, task).CombinedOutput()
	if err != nil {
		t.Fatalf("child: %v\n%s", err, out)
	}
	line, _, _ := strings.Cut(string(out), "\n")
	return line
}

// acks reads a writing child's lines until there are no more, and calls seen after each.
func acks(r *bufio.Scanner, seen func(acked, durable uint64)) error {
	for r.Scan() {
		var acked, durable uint64
		if n, _ := fmt.Sscanf(r.Text(), "ack %d %d", &acked, &durable); n == 2 {
			seen(acked, durable)
		}
	}
	return r.Err()
}
