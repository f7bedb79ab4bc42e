package natstest

import (
	"context"
	"os"
	"os/exec"
	"sync/atomic"
)

// Child is one run of a child process, such as a server or a node. It is safe for concurrent use.
type Child struct {
	cmd      *exec.Cmd
	exited   chan struct{}
	err      error       // why it exited; set before exited is closed
	expected atomic.Bool // its exit was asked for
}

// StartChild starts cmd. On Linux, it ends with this process. died, unless nil, is called if it exits by itself.
func StartChild(cmd *exec.Cmd, died func(*os.ProcessState)) (*Child, error) {
	cmd.SysProcAttr = DieWithParent()
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	c := &Child{cmd: cmd, exited: make(chan struct{})}
	go func() {
		defer close(c.exited)
		c.err = cmd.Wait()
		if died != nil && !c.expected.Load() {
			died(cmd.ProcessState)
		}
	}()
	return c, nil
}

// Exited is closed once the child is gone.
func (c *Child) Exited() <-chan struct{} { return c.exited }

// Wait waits until the child is gone. It fails unless the exit code is 0.
func (c *Child) Wait() error {
	<-c.exited
	return c.err
}

// Signal sends the child a signal.
func (c *Child) Signal(s os.Signal) error { return c.cmd.Process.Signal(s) }

// Kill ends the child as kill -9 does, and waits until it is gone.
func (c *Child) Kill() {
	c.expected.Store(true)
	_ = c.cmd.Process.Kill() // fails only if it has exited
	<-c.exited
}

// Stop sends a signal and waits for the exit, or kills the child when ctx ends. It fails unless the exit code is 0.
func (c *Child) Stop(ctx context.Context, s os.Signal) error {
	c.expected.Store(true)
	defer c.Kill()
	if err := c.Signal(s); err != nil {
		return err
	}
	select {
	case <-c.exited:
		return c.err
	case <-ctx.Done():
		return ctx.Err()
	}
}
