package natstest

import "syscall"

// DieWithParent ends a child with this process, even if this process is killed.
func DieWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
