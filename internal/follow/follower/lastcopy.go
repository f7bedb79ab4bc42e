package follower

import (
	"bytes"
	"context"
	"strings"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file finds out whether a stopped fold has the last copy of some rows. Each node writes back only its own scope
// after a bucket was lost, so a bucket that looks refilled to one node may have nothing of another.

// Store returns the fold's store. The caller must only read it.
func (f *Follower) Store() store.Store { return f.cfg.Store }

// Scope returns the keys that the fold follows.
func (f *Follower) Scope() kv.Scope { return f.cfg.Scope }

// LogCreated returns the creation time of the log that the fold's rows come from, or 0 if that is unknown.
func (f *Follower) LogCreated() int64 { return f.log.getIdentity().CreatedUnixNano }

// LastWritten returns the server's time of the last message that the fold has applied, or 0.
func (f *Follower) LastWritten() (unixNano int64) {
	for _, s := range f.log.getIdentity().Samples { // the last message is always among them
		unixNano = max(unixNano, s.UnixNano)
	}
	return unixNano
}

// rowFate is what a changed log has for a row of the store.
type rowFate int

const (
	rowLost     rowFate = iota // no message, or an earlier one
	rowPresent                 // the row's own message, or a later one
	rowRestored                // a later message with the same value, from before the permit
)

// firstMissing returns the first key whose row is lost although nobody has agreed to that, or "".
//
// A lost row was deleted while this node was away if most of its siblings were restored, since the store that they
// came from had it in scope too. In the checked scope, the operator has agreed to any loss but that of all rows.
func firstMissing(fates map[string]rowFate, checked kv.Scope) (missing string) {
	type siblings struct {
		parent    string
		isChecked bool // a prefix can end within a token
	}
	siblingsOf := func(key string) siblings {
		return siblings{parent: key[:strings.LastIndexByte(key, '.')+1], isChecked: checked.Contains(key)}
	}

	surplus := map[siblings]int{} // of restored rows over lost ones
	losesAll := true
	for key, fate := range fates {
		switch fate {
		case rowLost:
			surplus[siblingsOf(key)]--
		case rowRestored:
			surplus[siblingsOf(key)]++
		}
		losesAll = losesAll && fate == rowLost
	}

	for key, fate := range fates {
		isAgreed := checked.Contains(key) && !losesAll
		wasDeleted := surplus[siblingsOf(key)] > 0
		isEarliest := missing == "" || key < missing
		if fate == rowLost && !isAgreed && !wasDeleted && isEarliest {
			missing = key
		}
	}
	return missing
}

// MissingRow returns the key of a lasting row that nobody has written back, or "". The operator has compared a store
// of the checked scope with the log at a revision. listed counts the keys that it has read from the log.
func (f *Follower) MissingRow(
	ctx context.Context, checked kv.Scope, revision uint64,
) (missing string, listed uint64, _ error) {
	if checked.Covers(f.cfg.Scope) && f.cfg.Scope.Covers(checked) {
		return "", 0, nil
	}

	fates := map[string]rowFate{}
	err := store.EachRow(ctx, f.cfg.Store, kv.AllKeys(), func(key string, r store.Record) (bool, error) {
		lasting, err := f.holdsLastingRow(key, r)
		if lasting {
			fates[strings.Clone(key)] = rowLost
		}
		return true, err
	})
	if err != nil || len(fates) == 0 {
		return "", 0, err
	}

	if listed, err = f.findFates(ctx, fates, revision); err != nil {
		return "", listed, err
	}
	return firstMissing(fates, checked), listed, nil
}

// findFates sets the fate of each key of fates for which the log has a message. A restore that wrote after the
// permit's revision may still be running, so it says nothing about the rows that it has not written.
func (f *Follower) findFates(ctx context.Context, fates map[string]rowFate, permitted uint64) (listed uint64, _ error) {
	log := f.logHas.Reader
	if log == nil {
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
			fates[last.Key] = rowPresent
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
		case isSame && e.UnixNano > lastReceived && e.Version.Seq() <= permitted:
			fates[e.Key] = rowRestored
		case isSame:
			fates[e.Key] = rowPresent
		}
	}
	return listed, nil
}

// holdsValue reports whether a key's newest record has this value, or its last good one, which a restore writes.
func (f *Follower) holdsValue(key string, value []byte) (bool, error) {
	raw, err := layout.Newest(f.cfg.Store, key)
	if raw == nil {
		return false, err
	}

	r, err := store.ParseRecord(raw)
	if err == nil && r.Rejected && !bytes.Equal(r.Value, value) {
		if raw, _, err = layout.LastGood(f.cfg.Store, key); raw == nil {
			return false, err
		}
		r, err = store.ParseRecord(raw)
	}
	return err == nil && bytes.Equal(r.Value, value), err
}
