package kv

import (
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/sys/outage"
)

// Sentinel errors for errors.Is. The error types of this package match them and carry the details.
var (
	ErrKeyNotFound   = errors.New("key not found")
	ErrKeyExists     = errors.New("key exists")
	ErrConflict      = errors.New("revision conflict")
	ErrInvalidKey    = errors.New("invalid key")
	ErrCursorExpired = errors.New("cursor expired")
	ErrLogReplaced   = errors.New("log replaced")
	ErrLogRewound    = errors.New("log rewound")
	// ErrWatchLost means that a watch failed and a new one may succeed. It never marks the end of the data.
	ErrWatchLost = errors.New(outage.WatchLost)
	// ErrBucketNotFound means that the bucket does not exist.
	ErrBucketNotFound = errors.New("bucket not found")
	// ErrUnsupported means that the server or the bucket's configuration does not support the operation.
	ErrUnsupported = errors.New("unsupported")
	// ErrOutcomeUnknown means that a write got no reply, so it may be stored, now or later.
	ErrOutcomeUnknown = errors.New("outcome unknown")
)

// ConflictError is returned if a key's version is not the expected one. Nothing was written.
type ConflictError struct {
	Key string
	// Expected is the expected version, or unknown if the key was expected to be absent.
	Expected Version
	// Current is the version read from the leader after the failure, or unknown if the key was never written.
	Current Version
	// Gone is true if the key has no value. Current is then unknown, or the version of the marker that removed the value. A
	// write that expects that version would bring the key back.
	Gone bool
}

func (e *ConflictError) Error() string {
	switch wantedKey, hasKey := !e.Expected.IsUnknown(), !e.Current.IsUnknown(); {
	case hasKey && !wantedKey:
		return fmt.Sprintf("key %q: expected it to be absent, but it was written at revision %v", e.Key, e.Current)
	case wantedKey && !hasKey:
		return fmt.Sprintf("key %q: expected revision %v, but it is absent", e.Key, e.Expected)
	case e.Gone:
		return fmt.Sprintf("key %q: expected revision %v, but it is gone: it was deleted or has expired", e.Key, e.Expected)
	}
	return fmt.Sprintf("key %q: expected revision %v, is %v", e.Key, e.Expected, e.Current)
}

func (e *ConflictError) Is(target error) bool { return target == ErrConflict }

// ExistsError is returned by a create of a key that has a value. Nothing was written.
type ExistsError struct {
	Key     string
	Current Version
}

func (e *ExistsError) Error() string {
	return fmt.Sprintf("key %q exists at revision %v", e.Key, e.Current)
}

func (e *ExistsError) Is(target error) bool { return target == ErrKeyExists || target == ErrConflict }

// ExpiredError means that the log no longer holds every message after the cursor.
type ExpiredError struct {
	Bucket string
	Cursor Cursor
	// First is the log's first retained revision.
	First uint64
}

func (e *ExpiredError) Error() string {
	return fmt.Sprintf("bucket %q: cursor %v expired: the bucket starts at revision %d", e.Bucket, e.Cursor, e.First)
}

func (e *ExpiredError) Is(target error) bool { return target == ErrCursorExpired }

// Hint returns advice for the operator.
func (e *ExpiredError) Hint() string {
	return "messages were removed before this reader received them; " +
		"a node repairs itself if its Repair option allows it; " +
		"retain messages for longer than readers stay offline"
}

// LogChangedError means that the cursor does not belong to the bucket's current log. It matches ErrLogReplaced or
// ErrLogRewound.
type LogChangedError struct {
	Bucket string
	// Replaced is true if the log was re-created, and false if it lost its latest messages.
	Replaced bool
	Cursor   Cursor
	// Last is the log's last revision.
	Last uint64
	// NotedCreated is the log's creation time as stored with the cursor, and Created the current one.
	NotedCreated, Created time.Time
}

func (e *LogChangedError) Error() string {
	if e.Replaced {
		return fmt.Sprintf("bucket %q: log replaced: cursor %v belongs to the log created %s; the current log was created %s and is at revision %d",
			e.Bucket, e.Cursor, e.NotedCreated.UTC().Format(time.RFC3339Nano), e.Created.UTC().Format(time.RFC3339Nano), e.Last)
	}
	return fmt.Sprintf("bucket %q: log rewound: cursor %v, log ends at revision %d or holds other messages before the cursor", e.Bucket, e.Cursor, e.Last)
}

func (e *LogChangedError) Is(target error) bool {
	return e.Replaced && target == ErrLogReplaced || !e.Replaced && target == ErrLogRewound
}

// Hint returns advice for the operator.
func (e *LogChangedError) Hint() string {
	return "the bucket was re-created, restored from a backup, or lost writes in a power cut, " +
		"or this is the NATS of another environment; reads still serve the local data; " +
		"a node that needs an operator for this stops, and its status then has the remedy"
}

// UnsupportedError names the setting or the capability that is missing.
type UnsupportedError struct {
	Op      string
	Setting string
	Detail  string
	// Advice is the optional text that Hint returns.
	Advice string
}

func (e *UnsupportedError) Error() string {
	return fmt.Sprintf("%s: unsupported: %s: %s", e.Op, e.Setting, e.Detail)
}

func (e *UnsupportedError) Is(target error) bool { return target == ErrUnsupported }

// Hint returns advice for the operator, or "" if there is none.
func (e *UnsupportedError) Hint() string { return e.Advice }

// KeyError describes an invalid key. It matches ErrInvalidKey.
type KeyError struct {
	Key    string
	Detail string
}

func (e *KeyError) Error() string {
	if len(e.Key) > 256 {
		return fmt.Sprintf("key %.64q...: %s", e.Key, e.Detail)
	}
	return fmt.Sprintf("key %q: %s", e.Key, e.Detail)
}

func (e *KeyError) Is(target error) bool { return target == ErrInvalidKey }
