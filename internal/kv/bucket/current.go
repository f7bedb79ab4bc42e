package bucket

import (
	"context"
	"errors"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// EntryReader is the part of a kv.Reader that reads one key.
type EntryReader interface {
	Entry(ctx context.Context, key string) (kv.Entry, error)
}

// EntryConfirmer is implemented by a kv.Bucket whose Entry can be stale.
type EntryConfirmer interface {
	// ConfirmEntry returns read if it was current, and otherwise the result of a later read that was.
	ConfirmEntry(ctx context.Context, key string, read kv.Entry, during Span) (kv.Entry, error)
}

// ConfirmEntry takes the result of a call of b.Entry, which is zero if the key has no message. It returns that result
// if it was current, and otherwise one that was current at some moment since that call began.
//
// A conditional write needs no such check, since the stream leader makes it. A decision not to write does.
func ConfirmEntry(ctx context.Context, b EntryReader, key string, read kv.Entry, during Span) (kv.Entry, error) {
	if c, ok := b.(EntryConfirmer); ok {
		return c.ConfirmEntry(ctx, key, read, during)
	}
	return read, nil
}

// LastMessage returns a key's last message, which is zero if it has none. It may be stale.
func LastMessage(ctx context.Context, b EntryReader, key string) (kv.Entry, error) {
	last, err := b.Entry(ctx, key)
	if errors.Is(err, kv.ErrKeyNotFound) {
		return kv.Entry{}, nil
	}
	return last, err
}

// CurrentEntry is b.Entry and then ConfirmEntry. Its result is zero if the key has no message.
func CurrentEntry(ctx context.Context, b EntryReader, key string) (kv.Entry, error) {
	began := time.Now()
	read, err := b.Entry(ctx, key)
	if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
		return kv.Entry{}, err
	}
	return ConfirmEntry(ctx, b, key, read, Since(began))
}
