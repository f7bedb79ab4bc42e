package s3test

import "syscall"

// dieWithParent ends the server with this process, even if this process is killed.
func dieWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
