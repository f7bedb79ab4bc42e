package life

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/typedfold/fold/internal/testkit/natstest"
)

// process is one run of a child.
type process struct {
	*natstest.Child
	name string
}

// startProcess starts a child whose output is appended to the file log. It calls died if the child exits by itself.
func startProcess(name string, cmd *exec.Cmd, log string, died func(error)) (*process, error) {
	output, err := os.OpenFile(log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer output.Close() // the child has its own
	cmd.Stdout, cmd.Stderr = output, output
	child, err := natstest.StartChild(cmd, func(state *os.ProcessState) {
		died(fmt.Errorf("%s ended by itself (%v); see %s", name, state, log))
	})
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	return &process{child, name}, nil
}

// stop asks the process to end, and waits until it has. It returns an error unless the exit code is 0.
func (p *process) stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if err := p.Stop(ctx, syscall.SIGTERM); err != nil {
		return fmt.Errorf("stop %s: %w", p.name, err)
	}
	return nil
}

// pauseFor freezes the process for d. Its connections stay open.
func (p *process) pauseFor(ctx context.Context, d time.Duration) error {
	if err := p.Pause(); err != nil {
		return fmt.Errorf("pause %s: %w", p.name, err)
	}
	return errors.Join(sleep(ctx, d), p.Resume())
}
