package natskv

import (
	"errors"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
)

// limitError is a write that exceeds a limit of the server or the bucket.
type limitError struct {
	error
	hint string
}

func (e *limitError) Unwrap() error { return e.error }
func (e *limitError) Hint() string  { return e.hint }

func (e *limitError) Is(target error) bool {
	return target == bucket.ErrTooLarge &&
		(errors.Is(e.error, nats.ErrMaxPayload) || jsclient.Code(e.error) == jsclient.CodeMessageTooLarge)
}

// withLimit adds a hint to err if it means that a message of size bytes exceeds a limit.
func (b *Bucket) withLimit(err error, size int64) error {
	switch code := jsclient.Code(err); {
	case errors.Is(err, nats.ErrMaxPayload):
		return &limitError{fmt.Errorf("message of %d bytes, the server's limit is %d: %w", size,
			b.api.Conn.MaxPayload(), err),
			fmt.Sprintf("write a smaller value, or set `max_payload: %d` or more in the configuration of each NATS server", size+headerRoom)}
	case code == jsclient.CodeMessageTooLarge:
		return &limitError{fmt.Errorf("message of at least %d bytes: %w", size, err), b.hintValueSize(size)}
	case isFull(err):
		return &limitError{err, "the bucket is full; " + b.api.CheckCommand(b.stream.Name) +
			" shows its limits, and raises its size with --fix --max-bytes" +
			b.stream.CreateKeyValueWarning() + b.stream.MarkersHint()}
	case isOutOfStorage(err):
		return &limitError{err, hintStorage}
	}
	return err
}

const hintStorage = "the JetStream storage of the account or of the server is full; `nats account info` shows the account's use and limits; " +
	"free some storage, or raise the limit"

func (b *Bucket) hintValueSize(size int64) string {
	command := b.api.CheckCommand(b.stream.Name, "--fix", fmt.Sprint("--max-value-size ", size+headerRoom))
	return "write a smaller value, or run " + command + ", or more" + b.stream.CreateKeyValueWarning()
}

// isFull reports whether a write was refused because of the stream's limit on its bytes or messages.
func isFull(err error) bool {
	return jsclient.Code(err) == jsclient.CodeStoreFailed && strings.Contains(err.Error(), "maximum")
}

// isOutOfStorage reports whether a write was refused because of a storage limit of the account or of the server.
func isOutOfStorage(err error) bool {
	code := jsclient.Code(err)
	return code == jsclient.CodeAccountFull || code == jsclient.CodeInsufficient
}

// isStoreFailure reports whether the server has failed while it stored a message, as when its disk fails.
func isStoreFailure(err error) bool {
	return jsclient.Code(err) == jsclient.CodeStoreFailed && !isFull(err)
}

// headerRoom is enough for the headers of any write.
const headerRoom = 1024
