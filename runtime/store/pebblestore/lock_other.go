//go:build !unix

package pebblestore

import (
	"io"
	"os"
)

// lockShared keeps the file open. On Windows that conflicts with Pebble's lock, which is an open without sharing.
func lockShared(name string) (io.Closer, error) { return os.Open(name) }
