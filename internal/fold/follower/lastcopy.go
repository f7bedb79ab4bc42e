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

// rowFate is what a changed log has for a row of the store.
type rowFate int

const (
	rowLost     rowFate = iota // no message, or an earlier one
	rowKept                    // the row's own message
	rowRepeated                // a later message with the same value
	rowChanged                 // a later value or delete
	rowFates
)

// fateCounts counts the lasting rows under one prefix of a scope.
type fateCounts [rowFates]int

// areWrittenBack reports whether the log lacks none of the rows, or somebody has evidently written them back. The rows
// that it still lacks are then those that were deleted while this node was away. That does not hold of a node of the
// whole bucket, some of whose rows may have come back with another scope.
func (n fateCounts) areWrittenBack(scope kv.Scope) bool {
	return n[rowLost] == 0 || (!scope.IsAll() && n[rowRepeated] > n[rowLost])
}

// MissingRow returns the key of a lasting row under a prefix of the scope that nobody has written back, or "". It
// leaves out the scope checked, which the operator has compared. listed counts the keys that it has read from the log.
func (f *Follower) MissingRow(ctx context.Context, checked kv.Scope) (missing string, listed uint64, _ error) {
	fates := map[string]rowFate{}
	err := store.EachRow(ctx, f.cfg.Store, kv.AllKeys(), func(key string, r store.Record) (bool, error) {
		if checked.Contains(key) {
			return true, nil
		}
		lasting, err := f.holdsLastingRow(key, r)
		if lasting {
			fates[strings.Clone(key)] = rowLost
		}
		return true, err
	})
	if err != nil || len(fates) == 0 {
		return "", 0, err
	}
	if listed, err = f.findFates(ctx, fates); err != nil {
		return "", listed, err
	}

	prefixes := f.cfg.Scope.List()
	prefixOf := func(key string) int {
		return slices.IndexFunc(prefixes, func(p string) bool { return strings.HasPrefix(key, p) })
	}
	counts := map[int]fateCounts{}
	for key, fate := range fates {
		n := counts[prefixOf(key)]
		n[fate]++
		counts[prefixOf(key)] = n
	}

	for key, fate := range fates {
		isEarliest := missing == "" || key < missing
		if fate == rowLost && isEarliest && !counts[prefixOf(key)].areWrittenBack(f.cfg.Scope) {
			missing = key
		}
	}
	return missing, listed, nil
}

// findFates sets the fate of each key of fates for which the log has a message.
func (f *Follower) findFates(ctx context.Context, fates map[string]rowFate) (listed uint64, _ error) {
	log, canList := f.cfg.Watcher.(kv.Reader)
	if !canList {
		return 0, kv.ErrUnsupported
	}
	var lastReceived int64
	for _, s := range f.log.getIdentity().Samples {
		lastReceived = max(lastReceived, s.UnixNano)
	}

	for last, err := range log.LastVersions(ctx, f.cfg.Scope) { // Scan leaves out the deletes
		if err != nil {
			return listed, err
		}
		listed++
		if _, ok := fates[last.Key]; ok && last.UnixNano > lastReceived {
			fates[last.Key] = rowChanged
		}
	}

	for e, err := range log.Scan(ctx, f.cfg.Scope) {
		if err != nil {
			return listed, err
		}
		listed++
		if _, ok := fates[e.Key]; !ok {
			continue
		}

		switch isSame, err := f.holdsValue(e.Key, e.Value); {
		case err != nil:
			return listed, err
		case isSame && e.UnixNano > lastReceived:
			fates[e.Key] = rowRepeated
		case isSame:
			fates[e.Key] = rowKept
		}
	}
	return listed, nil
}

// holdsValue reports whether the store's newest record of a key has this value.
func (f *Follower) holdsValue(key string, value []byte) (bool, error) {
	raw, err := layout.Newest(f.cfg.Store, key)
	if raw == nil {
		return false, err
	}
	r, err := store.ParseRecord(raw)
	return err == nil && bytes.Equal(r.Value, value), err
}
