package follower

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file finds out whether a stopped fold has the last copy of some rows. Each node writes back only its own scope
// after a bucket was lost, so a bucket that looks refilled to one node may have nothing of another.

// Owner is embedded by a fold. It lets [Of] find the follower, without a method that users would see.
type Owner struct{ f *Follower }

func (o *Owner) ownFollower() *Follower { return o.f }

// Own makes f the follower of o.
func Own(o *Owner, f *Follower) { o.f = f }

// Of returns the follower of a fold.
func Of(fold interface{ ownFollower() *Follower }) *Follower { return fold.ownFollower() }

// prefixRows counts a store's lasting rows under one prefix of its scope, by what a changed log has for them.
type prefixRows struct {
	example string
	rows    int
	// kept rows have their original message. The others were written again since, with the same value or another.
	kept, repeated, changed int
}

// isWrittenBack reports whether the log lacks none of the rows, or somebody has evidently written them back. The rows
// that it still lacks are then those that were deleted while this node was away.
func (n prefixRows) isWrittenBack() bool {
	written := n.repeated + n.changed
	lost := n.rows - n.kept - written
	return lost <= 0 || (n.repeated > 0 && written >= lost)
}

// MissingRow returns the key of a lasting row under a prefix of the scope that nobody has written back, or "". It
// leaves out the scope checked, which the operator has compared. listed counts the keys that it has read from the log.
func (f *Follower) MissingRow(ctx context.Context, checked kv.Scope) (key string, listed uint64, _ error) {
	prefixes := f.cfg.Scope.List()
	prefixOf := func(key string) int {
		return slices.IndexFunc(prefixes, func(p string) bool { return strings.HasPrefix(key, p) })
	}

	counts := map[int]*prefixRows{}
	err := store.EachRow(ctx, f.cfg.Store, kv.AllKeys(), func(key string, r store.Record) (bool, error) {
		if checked.Contains(key) {
			return true, nil
		}
		lasting, err := f.holdsLastingRow(key, r)
		if lasting {
			i := prefixOf(key)
			if counts[i] == nil {
				counts[i] = &prefixRows{example: key}
			}
			counts[i].rows++
		}
		return true, err
	})
	if err != nil || len(counts) == 0 {
		return "", 0, err
	}

	log, canList := f.cfg.Watcher.(kv.Reader)
	if !canList {
		return "", 0, kv.ErrUnsupported
	}
	for e, err := range log.Scan(ctx, f.cfg.Scope) {
		if err != nil {
			return "", listed, err
		}
		listed++

		if n := counts[prefixOf(e.Key)]; n != nil && !checked.Contains(e.Key) {
			if err := f.countMessage(n, &e.Update); err != nil {
				return "", listed, err
			}
		}
	}

	for _, n := range counts {
		if !n.isWrittenBack() && (key == "" || n.example < key) {
			key = n.example
		}
	}
	return key, listed, nil
}

// countMessage adds a key's last message to n, if the store has a lasting row at that key.
func (f *Follower) countMessage(n *prefixRows, u *kv.Update) error {
	raw, err := layout.Newest(f.cfg.Store, u.Key)
	if raw == nil {
		return err
	}
	r, err := store.ParseRecord(raw)
	if err != nil {
		return err
	}
	if lasting, err := f.holdsLastingRow(u.Key, r); !lasting {
		return err
	}

	var lastReceived int64
	for _, s := range f.log.getIdentity().Samples {
		lastReceived = max(lastReceived, s.UnixNano)
	}

	isSame := u.Op == kv.OpPut && bytes.Equal(u.Value, r.Value)
	switch isLater := u.UnixNano > lastReceived; {
	case isSame && isLater:
		n.repeated++
	case isSame:
		n.kept++
	case isLater:
		n.changed++
	}
	return nil
}
