package logstore

import (
	"errors"
	"fmt"
	"strings"

	"github.com/typedfold/fold/internal/sys/disk"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/store"
)

// FileError reports where and why a file is invalid. It matches store.ErrCorrupt or
// store.ErrFormat. The file is unchanged.
type FileError struct {
	Path string
	// Offset is the start of the invalid header, frame or record.
	Offset int64
	Reason string
	kind   error
}

func (e *FileError) Error() string {
	return fmt.Sprintf("logstore: %s: %v at offset %d: %s", e.Path, e.kind, e.Offset, e.Reason)
}

func (e *FileError) Unwrap() error { return e.kind }

// Hint returns advice for the operator.
func (e *FileError) Hint() string {
	if e.kind == store.ErrFormat {
		return "the file is from another version or is not a store: " +
			"check the path, or start with a new file, which the node fills from the bucket"
	}
	return "keep the file for inspection and start with a new one: " +
		"the node fills it from the bucket, except for values that the bucket has evicted"
}

func corrupt(path string, off int64, format string, args ...any) error {
	return &FileError{Path: path, Offset: off, Reason: fmt.Sprintf(format, args...), kind: store.ErrCorrupt}
}

func badFormat(path string, off int64, format string, args ...any) error {
	return &FileError{Path: path, Offset: off, Reason: fmt.Sprintf(format, args...), kind: store.ErrFormat}
}

// ErrTooLarge means that a key or value exceeds the format's limit. Nothing was written.
var ErrTooLarge = errors.New("too large for the log")

// SizeError reports a key or value that exceeds the limit. It matches ErrTooLarge.
type SizeError struct {
	Key   string
	What  string // "key", "value" or "content type"
	Size  int
	Limit int
}

func (e *SizeError) Error() string {
	return fmt.Sprintf("logstore: %s of %.64q has %d bytes, the limit is %d", e.What, e.Key, e.Size, e.Limit)
}

func (e *SizeError) Is(target error) bool { return target == ErrTooLarge }

// Hint returns advice for the operator.
func (e *SizeError) Hint() string { return "use pebblestore for keys or values of this size" }

// ioError wraps the error of a file operation, adding store.ErrDiskFull or the file's owner if that applies.
func ioError(op, path string, err error) error {
	if disk.IsFull(err) {
		return fmt.Errorf("logstore: %s %s: %w: %w", op, path, store.ErrDiskFull, err)
	}
	log := strings.TrimSuffix(path, lockSuffix)
	return fmt.Errorf("logstore: %s %s: %w", op, path, fileowner.Explain(err, log, log+lockSuffix))
}

// poisoned returns the error for all writes that follow a partial write.
func poisoned(path string, cause error) error {
	return fmt.Errorf("logstore: %s: %w: %w", path, store.ErrPoisoned, cause)
}
