package kv

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/typedfold/fold/runtime/protocol"
)

// MaxFencingToken is the maximum length of a fencing token in bytes.
const MaxFencingToken = 36

const (
	reservedToken  = "_fold"
	fencePrefix    = reservedToken + ".fence."
	checkKeyPrefix = reservedToken + ".check."
)

var (
	// ErrFencingToken means that a token is not UTF-8 or is longer than MaxFencingToken.
	ErrFencingToken = errors.New("invalid fencing token")
	// ErrFenceMoved means that the fence record that a write expected has been replaced.
	ErrFenceMoved = errors.New("fence record moved")
	// ErrFenceRecord means that a bucket's fence record cannot be parsed.
	ErrFenceRecord = errors.New("unreadable fence record")
	// ErrNotWritten means that nothing was written, and that the same write may succeed later.
	ErrNotWritten = errors.New("not written")
)

// Reserved reports whether key is reserved for this library, that is, its first token is "_fold". Watches and
// LastVersions include reserved keys, since they are messages in the log. Keys, Scan and folds skip them, and a Writer
// rejects them.
func Reserved(key string) bool {
	return strings.HasPrefix(key, reservedToken) && (len(key) == len(reservedToken) || key[len(reservedToken)] == '.')
}

// FenceKey returns key i of the protocol.FenceKeys keys that hold the fence record.
func FenceKey(i int) string { return fencePrefix + strconv.Itoa(i) }

// CheckKey returns key i of those used by writes that only verify the fence record.
func CheckKey(i int) string { return checkKeyPrefix + strconv.Itoa(i) }

// FenceRecord is a bucket's decoded fence record.
type FenceRecord struct {
	// Token is the installed token, or "" for none.
	Token string
	// Revision is the revision of FenceKey(0). The other keys have the following revisions.
	Revision uint64
}

// Fencer is an optional interface of a Bucket that supports fencing. Such a bucket honours the Fence option of writes
// and batches. Applications use it through runtime.Fence.
//
// A type that wraps a *natskv.Bucket must pass on the contexts of writes, and the methods CheckFence and SettleFence, as
// embedding does. Otherwise runtime.Fence and Campaign return before the bucket's first fence holds.
type Fencer interface {
	// FenceRecord reads the record from the leader. It returns ErrKeyNotFound if the bucket never had one, and a
	// *FenceRecordError if it is invalid. The result may be stale; see ProveFence.
	FenceRecord(ctx context.Context) (FenceRecord, error)
	// InstallFence writes the record unconditionally and returns the log's last revision after the write. It returns an
	// *UnsupportedError if the bucket could lose the record. After an error nothing was written, unless it matches
	// ErrOutcomeUnknown.
	InstallFence(ctx context.Context, token string) (Version, error)
	// ProveFence verifies with a conditional write that the record at revision is current, and returns the log's last
	// revision after the write. It returns a *FenceMovedError if the record was replaced.
	ProveFence(ctx context.Context, revision uint64) (Version, error)
}

// LeaderConfirmer is implemented by a Bucket whose reads may be answered by a leader that was already replaced.
type LeaderConfirmer interface {
	// ConfirmLeader returns once the leader that answers has shown that a majority follows it, by storing a message on a
	// reserved key. Repeat a read after it to confirm what the read showed.
	ConfirmLeader(ctx context.Context) error
}

type fenceValue struct {
	Format int    `json:"format"`
	Token  string `json:"token"`
	Keys   int    `json:"keys"`
}

// fenceFormat is the only record format that is written and read.
const fenceFormat = 1

// FenceValue returns the value stored at each fence key for token.
func FenceValue(token string) ([]byte, error) {
	if err := ValidFencingToken(token); err != nil {
		return nil, err
	}
	return json.Marshal(fenceValue{Format: fenceFormat, Token: token, Keys: protocol.FenceKeys})
}

// ReadFenceRecord decodes the fence record from e, the last message of FenceKey(0).
func ReadFenceRecord(bucket string, e *Entry) (FenceRecord, error) {
	bad := func(err error) (FenceRecord, error) {
		return FenceRecord{}, &FenceRecordError{Bucket: bucket, Revision: e.Version.Seq(), Err: err}
	}
	var v fenceValue
	if e.IsTombstone() {
		return bad(errors.New("it was deleted"))
	}
	if err := json.Unmarshal(e.Value, &v); err != nil {
		return bad(err)
	}
	if v.Format != fenceFormat || v.Keys != protocol.FenceKeys {
		return bad(fmt.Errorf("format %d on %d keys; want format %d on %d", v.Format, v.Keys, fenceFormat, protocol.FenceKeys))
	}
	if err := ValidFencingToken(v.Token); err != nil {
		return bad(err)
	}
	return FenceRecord{Token: v.Token, Revision: e.Version.Seq()}, nil
}

// ValidFencingToken returns a *FencingTokenError unless token is UTF-8 of at most MaxFencingToken bytes. The empty
// string is valid and means no token.
func ValidFencingToken(token string) error {
	switch {
	case len(token) > MaxFencingToken:
		return &FencingTokenError{Detail: fmt.Sprintf("%d bytes, at most %d", len(token), MaxFencingToken)}
	case !utf8.ValidString(token):
		return &FencingTokenError{Detail: "not UTF-8"}
	}
	return nil
}

// FencingTokenError describes an invalid token. It matches ErrFencingToken.
type FencingTokenError struct{ Detail string }

func (e *FencingTokenError) Error() string { return "fencing token: " + e.Detail }

func (e *FencingTokenError) Is(target error) bool { return target == ErrFencingToken }

// FenceMovedError means that the fence record that a write expected has been replaced. Nothing was written. It matches
// ErrFenceMoved.
type FenceMovedError struct {
	Bucket string
	// Key is the fence key that was checked. Want is its expected revision and Got the actual one, 0 if it is absent.
	Key       string
	Want, Got uint64
}

func (e *FenceMovedError) Error() string {
	return fmt.Sprintf("bucket %q: fence key %q: expected revision %d, got %d", e.Bucket, e.Key, e.Want, e.Got)
}

func (e *FenceMovedError) Is(target error) bool { return target == ErrFenceMoved }

// FenceRecordError describes a fence record that cannot be parsed. It matches ErrFenceRecord.
type FenceRecordError struct {
	Bucket   string
	Revision uint64
	Err      error
}

func (e *FenceRecordError) Error() string {
	return fmt.Sprintf("bucket %q: unreadable fence record at revision %d: %v", e.Bucket, e.Revision, e.Err)
}

func (e *FenceRecordError) Is(target error) bool { return target == ErrFenceRecord }

func (e *FenceRecordError) Unwrap() error { return e.Err }

// Hint returns advice for the operator.
func (e *FenceRecordError) Hint() string {
	if cause, ok := e.Err.(interface{ Hint() string }); ok {
		return cause.Hint()
	}
	return "another program or a newer version of fold wrote the keys _fold.fence.*; install a token with db.Fence, which rewrites them all"
}

// NotWrittenError reports a spurious conflict: the server repeatedly rejected a write whose preconditions held. Nothing
// was written, and it is safe to retry. It matches ErrNotWritten.
type NotWrittenError struct {
	Op string
	// Key is the key of the write, or "" for a batch.
	Key string
	// Attempts is the number of times the write was sent.
	Attempts int
	// Err is the error of the last attempt.
	Err error
}

func (e *NotWrittenError) Error() string {
	what := e.Op
	if e.Key != "" {
		what += fmt.Sprintf(" %q", e.Key)
	}
	return fmt.Sprintf("%s: nothing stored after %d attempts: %v", what, e.Attempts, e.Err)
}

func (e *NotWrittenError) Is(target error) bool { return target == ErrNotWritten }

func (e *NotWrittenError) Unwrap() error { return e.Err }

// Hint returns advice for the operator.
func (e *NotWrittenError) Hint() string {
	return "retry the write: nothing was stored, and its preconditions still held"
}
