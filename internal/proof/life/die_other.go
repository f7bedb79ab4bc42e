//go:build !linux

package life

import "syscall"

func dieWithParent() *syscall.SysProcAttr { return nil }
