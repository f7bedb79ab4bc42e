// Package objects defines the interface to the object stores that hold artifacts: payloads are
// written atomically, and pointers are updated by conditional writes. The implementations are in
// subpackages, none of which this package imports.
package objects

import (
	"context"
	"io"
	"iter"
	"time"
)

// Store is an object store. It is safe for concurrent use. This module's implementations are
// wrapped in Guarded, which adds timeouts, retries, key checks and typed errors.
//
// Keys must pass CheckKey. A prefix is any leading part of a key, or "".
type Store interface {
	// Put stores the contents of r at key, replacing any existing object. It is atomic even if the
	// reader, ctx, the store or this process fails. If ctx is done while r.Read blocks, Put returns
	// and does not call Read again.
	Put(ctx context.Context, key string, r io.Reader) error

	// Get opens an object, or returns ErrNotFound. ctx also applies to reading. A truncated stream
	// returns an error, never io.EOF before Info.Size bytes.
	Get(ctx context.Context, key string) (io.ReadCloser, Info, error)

	// Stat returns an object's Info without opening it, or ErrNotFound.
	Stat(ctx context.Context, key string) (Info, error)

	// List yields the objects with the key prefix in byte order. An error ends the sequence.
	// Concurrent writes and deletes may or may not be visible.
	List(ctx context.Context, prefix string) iter.Seq2[Object, error]

	// Delete removes an object. A missing object is not an error.
	Delete(ctx context.Context, key string) error

	// ReadPointer returns a pointer's value and token from a single response, or ErrNotFound.
	ReadPointer(ctx context.Context, key string) (value []byte, t Token, err error)

	// SwapPointer stores value at key if the pointer's token is still old. A zero token requires
	// that no pointer exists. ErrConflict means that the pointer differs or is missing. After
	// ErrUnavailable or a context error the outcome is unknown: read the pointer before continuing.
	// ErrUnsupported means that the store has no atomic swap and stored nothing.
	//
	// The swap also succeeds if the pointer already holds value, whoever wrote it. Make each
	// writer's values unique if the winner matters.
	SwapPointer(ctx context.Context, key string, value []byte, old Token) error

	// CleanUploads removes abandoned multipart uploads and temporary files under prefix that are
	// older than olderThan. It may abort a live upload of that age, which then fails and leaves
	// nothing. On S3 it does nothing if the credentials may not list uploads. An upload whose start
	// the service does not report counts as new.
	CleanUploads(ctx context.Context, prefix string, olderThan time.Duration) error

	// Close releases the store's local resources. Later calls return ErrClosed.
	Close() error
}

// Token identifies a version of a pointer in the store that issued it. The zero Token means no
// pointer. Equal values may have equal tokens.
type Token string

// Info is an object's metadata.
type Info struct {
	Size    int64
	ModTime time.Time
	// Version is the object's ETag or generation, or "" if the store reports none.
	Version string
}

// same reports whether i and o describe the same version of an object.
func (i Info) same(o Info) bool {
	if i.Version != "" && o.Version != "" {
		return i.Size == o.Size && i.Version == o.Version
	}
	return i.Size == o.Size && i.ModTime.Equal(o.ModTime)
}

// Sized is a reader with a known total size, like bytes.Reader. Put uses the size as a hint to stay
// within the store's limit on upload parts.
type Sized interface {
	Size() int64
}

// Ranged is a Store that supports range reads. Guarded uses a Ranged driver to resume interrupted
// downloads.
type Ranged interface {
	// GetFrom is like Get but starts at offset, which must be less than the object's size. Info
	// describes the whole object. It returns ErrNoRanges if ranges are unsupported.
	GetFrom(ctx context.Context, key string, offset int64) (io.ReadCloser, Info, error)
}

// Object is an entry of a listing. If the service reports no time, ModTime is that of the listing.
type Object struct {
	Key     string
	Size    int64
	ModTime time.Time
}
