//go:build unix

package natstest

import "syscall"

// Pause freezes the server. Its connections stay open and its port accepts new ones, but nothing is answered.
func (p *Process) Pause() error { return p.cmd.Process.Signal(syscall.SIGSTOP) }

// Resume continues a paused server.
func (p *Process) Resume() error { return p.cmd.Process.Signal(syscall.SIGCONT) }
