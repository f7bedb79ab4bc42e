//go:build unix

package natstest

import "syscall"

// Pause freezes a running server and waits until it is frozen. Its connections stay open and its port accepts new ones,
// but nothing is answered.
func (p *Process) Pause() error {
	if p.paused {
		return nil
	}
	if err := p.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	p.paused = true
	for {
		if _, err := syscall.Wait4(p.cmd.Process.Pid, nil, syscall.WUNTRACED, nil); err != syscall.EINTR {
			return err
		}
	}
}

// Resume continues a paused server.
func (p *Process) Resume() error {
	p.paused = false
	return p.cmd.Process.Signal(syscall.SIGCONT)
}
