package life

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"
	"time"
)

// process is one run of a child.
type process struct {
	name     string
	cmd      *exec.Cmd
	exited   chan struct{}
	err      error       // why it exited; set before exited is closed
	expected atomic.Bool // its exit was asked for
}

// startProcess starts a child whose output is appended to the file log. It calls died if the child exits by itself.
func startProcess(name string, cmd *exec.Cmd, log string, died func(error)) (*process, error) {
	output, err := os.OpenFile(log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer output.Close() // the child has its own
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = output, output, dieWithParent()
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	p := &process{name: name, cmd: cmd, exited: make(chan struct{})}
	go func() {
		defer close(p.exited)
		p.err = cmd.Wait()
		if !p.expected.Load() {
			died(fmt.Errorf("%s ended by itself (%v); see %s", name, cmd.ProcessState, log))
		}
	}()
	return p, nil
}

// kill ends the process as kill -9 does, and waits until it is gone.
func (p *process) kill() {
	p.expected.Store(true)
	_ = p.cmd.Process.Kill() // it may be gone already
	<-p.exited
}

// stop asks the process to end, and waits until it has. It returns an error unless the exit code is 0.
func (p *process) stop(ctx context.Context) error {
	p.expected.Store(true)
	defer p.kill()
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		return fmt.Errorf("stop %s: %w", p.name, err)
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	select {
	case <-p.exited:
		if p.err != nil {
			return fmt.Errorf("stop %s: %w", p.name, p.err)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("stop %s: %w", p.name, ctx.Err())
	}
}

// pauseFor freezes the process for d. Its connections stay open.
func (p *process) pauseFor(ctx context.Context, d time.Duration) error {
	if err := freeze(p.cmd.Process); err != nil {
		return fmt.Errorf("pause %s: %w", p.name, err)
	}
	return errors.Join(sleep(ctx, d), thaw(p.cmd.Process))
}
