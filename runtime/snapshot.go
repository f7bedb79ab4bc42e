package runtime

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"

	"github.com/zeebo/blake3"

	"github.com/typedfold/fold/runtime/store"
)

// Snapshot is a read view of all tables at one cursor. It must be closed before the fold.
type Snapshot struct {
	s    store.Snapshot
	of   *Fold
	logs rowLogs
}

// Snapshot returns a view of the current state.
func (f *Fold) Snapshot() (*Snapshot, error) {
	logs := f.rowLogs()
	s, err := f.snapshot()
	if err != nil {
		return nil, fmt.Errorf("snapshot: %w", err)
	}
	return &Snapshot{s: s, of: f, logs: logs}, nil
}

func (f *Fold) snapshot() (store.Snapshot, error) {
	if f.shut.Load() {
		return nil, store.ErrClosed
	}
	return f.store.Snapshot()
}

// Cursor returns the cursor that the view reflects.
func (s *Snapshot) Cursor() Cursor { return s.s.Cursor() }

// Close frees the view.
func (s *Snapshot) Close() error { return s.s.Close() }

// Digest is a hash of every key with its newest raw value and revision, in key order. Two folds of one bucket with the
// same scope and contents have the same digest, whichever values their tables rejected.
type Digest [32]byte

func (d Digest) String() string { return hex.EncodeToString(d[:]) }

// Digest returns the digest of the view, in one pass.
func (s *Snapshot) Digest(ctx context.Context) (Digest, error) { return DigestOf(ctx, s.s) }

// DigestOf returns the digest of a store, such as that of a stopped fold or an artifact.
func DigestOf(ctx context.Context, g store.Getter) (Digest, error) {
	h := blake3.New()
	var head []byte
	err := store.EachValue(ctx, g, []byte{byte(store.SpaceData)}, func(key, value []byte) error {
		rec, err := store.ParseRecord(value)
		if err != nil {
			return err
		}
		key = key[1:]
		head = binary.AppendUvarint(head[:0], uint64(len(key)))
		head = append(head, key...)
		head = append(head, byte(rec.Version.Len()))
		head = rec.Version.AppendBytes(head)
		head = binary.AppendUvarint(head, uint64(len(rec.Value)))
		_, _ = h.Write(head) // never fails
		_, _ = h.Write(rec.Value)
		return nil
	})
	if err != nil {
		return Digest{}, fmt.Errorf("digest: %w", err)
	}
	return Digest(h.Sum(nil)), nil
}
