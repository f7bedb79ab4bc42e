//go:build unix

package natstest

import (
	"fmt"
	"syscall"
	"time"
)

// Pause freezes a running server and waits until it is frozen. Its connections stay open and its port accepts new ones,
// but nothing is answered.
func (p *Process) Pause() error {
	if p.paused {
		return nil
	}
	if err := p.child.Pause(); err != nil {
		return err
	}
	p.paused = true
	for {
		if _, err := syscall.Wait4(p.child.cmd.Process.Pid, nil, syscall.WUNTRACED, nil); err != syscall.EINTR {
			return err
		}
	}
}

// Resume continues a paused server.
func (p *Process) Resume() error {
	p.paused = false
	return p.child.Resume()
}

// LameDuck puts a running server in lame duck mode, and waits until it has closed its clients and exited.
func (p *Process) LameDuck() error {
	if err := p.child.Signal(syscall.SIGUSR2); err != nil {
		return err
	}
	select {
	case <-p.child.exited:
		return nil
	case <-time.After(processTimeout):
		return fmt.Errorf("natstest: %s still runs after %v in lame duck mode", p.Name, processTimeout)
	}
}

// CanPause reports whether this system can pause a process.
const CanPause = true

// Pause freezes the child, without waiting for that. Its connections stay open.
func (c *Child) Pause() error { return c.Signal(syscall.SIGSTOP) }

// Resume continues a paused child.
func (c *Child) Resume() error { return c.Signal(syscall.SIGCONT) }
