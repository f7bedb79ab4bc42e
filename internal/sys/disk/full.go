package disk

import (
	"errors"
	"syscall"
)

// IsFull reports whether err is the system's error for a full disk or an exceeded quota.
func IsFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}
