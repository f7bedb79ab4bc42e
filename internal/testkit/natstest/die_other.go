//go:build !linux

package natstest

import "syscall"

// DieWithParent has no effect on this system.
func DieWithParent() *syscall.SysProcAttr { return nil }
