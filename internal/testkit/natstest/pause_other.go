//go:build !unix

package natstest

import "errors"

// CanPause reports whether this system can pause a process.
const CanPause = false

// Pause is not supported.
func (c *Child) Pause() error { return errors.ErrUnsupported }

// Resume is not supported.
func (c *Child) Resume() error { return errors.ErrUnsupported }
