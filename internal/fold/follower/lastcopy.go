package follower

import (
	"cmp"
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

// storePart is a part of a store that somebody may have written back without the others.
type storePart struct {
	prefix    string // of the fold's scope
	inChecked bool
}

// partRows counts the lasting rows of a storePart, and those whose keys the log has too.
type partRows struct {
	example      string
	rows, listed int
}

// isWrittenBack reports whether the log has enough of a part's rows. The operator has seen what the checked part loses.
// Of any other, a writer may have overwritten a few rows.
func (p storePart) isWrittenBack(n partRows) bool {
	return n.listed > 0 && (p.inChecked || 2*n.listed >= n.rows)
}

// MissingRow returns the key of a lasting row that is in a part of the store which nobody has written back, or "". Each
// prefix of the scope is a part, and the scope checked, which the operator has looked at, divides it. listed counts the
// keys that it has read from the log.
func (f *Follower) MissingRow(ctx context.Context, checked kv.Scope) (key string, listed uint64, _ error) {
	prefixes := f.cfg.Scope.List()
	partOf := func(key string) storePart {
		part := storePart{inChecked: checked.Contains(key)}
		if i := slices.IndexFunc(prefixes, func(p string) bool { return strings.HasPrefix(key, p) }); i >= 0 {
			part.prefix = prefixes[i]
		}
		return part
	}

	missing := map[storePart]partRows{}
	err := store.EachRow(ctx, f.cfg.Store, kv.AllKeys(), func(key string, r store.Record) (bool, error) {
		lasting, err := f.holdsLastingRow(key, r)
		if lasting {
			part := partOf(key)
			n := missing[part]
			missing[part] = partRows{example: cmp.Or(n.example, key), rows: n.rows + 1}
		}
		return true, err
	})
	if err != nil || len(missing) == 0 {
		return "", 0, err
	}

	for last, err := range f.cfg.Reader.LastVersions(ctx, f.cfg.Scope) {
		if err != nil {
			return "", listed, err
		}
		listed++

		part := partOf(last.Key)
		n, isMissing := missing[part]
		if last.Op != kv.OpPut || !isMissing {
			continue
		}
		held, err := f.holdsLastingKey(last.Key)
		if err != nil {
			return "", listed, err
		}
		if held {
			n.listed++
			missing[part] = n
		}
		if part.isWrittenBack(n) {
			delete(missing, part)
		}
		if len(missing) == 0 {
			return "", listed, nil
		}
	}

	for _, n := range missing {
		if key == "" || n.example < key {
			key = n.example
		}
	}
	return key, listed, nil
}

// holdsLastingKey reports whether the store has a lasting row at a key.
func (f *Follower) holdsLastingKey(key string) (bool, error) {
	raw, err := layout.Newest(f.cfg.Store, key)
	if raw == nil {
		return false, err
	}
	r, err := store.ParseRecord(raw)
	if err != nil {
		return false, err
	}
	return f.holdsLastingRow(key, r)
}
