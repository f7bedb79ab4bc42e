package layout

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/typedfold/fold/runtime/store"
)

// This file has each table's list of the keys that were removed lately, for a Reconcile that begins afterwards.
//
// The list has one meta record for each commit that removes rows. Its name is "removed.", the table's message, a
// space, and a removalStamp. Its value has the keys, with a space between two. If the node has learned of one of those
// deletes late, the value begins with "@", the time of the earliest in Unix seconds, and a space. No key begins so.

const (
	// RemovalsLast is how long a key stays in the list, unless maxRemovals later ones have followed it.
	RemovalsLast = 24 * time.Hour
	maxRemovals  = 100_000
	// The list is pruned only once it exceeds a limit by this much, so that few commits have to read it.
	spareTime, spareRemovals = time.Hour, maxRemovals / 10

	// lateAfter is the age at which a delete counts as late.
	lateAfter = time.Hour

	stampFormat = "%016x %016x"
	latePrefix  = "@"
)

// removalStamp describes one record of the list.
type removalStamp struct {
	// end counts the removals up to the record's last one.
	end uint64
	// unix is the time of the commit, in seconds.
	unix int64
}

// isDue reports whether a record may go, in a list that has counted total removals.
func (s removalStamp) isDue(total uint64, now time.Time) bool {
	return s.end+maxRemovals <= total || now.Sub(time.Unix(s.unix, 0)) > RemovalsLast
}

// Removals maintains the list of one table. Only Each and Since may be called concurrently with other methods.
type Removals struct {
	// Message is the full name of the table's message.
	Message string

	// stored describes the list in the store, and staged the list after the commit in progress.
	stored, staged removalBounds
}

type removalBounds struct {
	isKnown bool
	// first is the oldest record, or zero if there is none.
	first removalStamp
	total uint64
}

func (r *Removals) prefix() []byte { return store.MetaKey("removed." + r.Message + " ") }

func (r *Removals) key(s removalStamp) []byte {
	return fmt.Appendf(r.prefix(), stampFormat, s.end, s.unix)
}

// each visits the records in a range of the list.
func (r *Removals) each(
	ctx context.Context, g store.Getter, o store.IterOptions, visit func(removalStamp, store.Iterator) (bool, error),
) error {
	prefix := r.prefix()
	return store.Each(ctx, g, o, func(it store.Iterator) (bool, error) {
		var s removalStamp
		if _, err := fmt.Sscanf(string(it.Key()[len(prefix):]), stampFormat, &s.end, &s.unix); err != nil {
			return false, fmt.Errorf("%w: record %q", store.ErrCorrupt, it.Key())
		}
		return visit(s, it)
	})
}

// AppendOps appends the ops that add the keys which a commit removes, and that prune the list. earliest is the time
// of the first of their deletes. Call Applied if the commit succeeds.
func (r *Removals) AppendOps(
	ops []store.Op, g store.Getter, keys []string, earliest, now time.Time,
) (_ []store.Op, err error) {
	if !r.stored.isKnown {
		if r.stored, err = r.readBounds(g); err != nil {
			return ops, err
		}
	}

	r.staged = r.stored
	b := &r.staged
	b.total += uint64(len(keys))
	isOverdue := b.first.end != 0 && b.first.isDue(b.total-min(b.total, spareRemovals), now.Add(-spareTime))
	if isOverdue {
		if ops, err = r.prune(ops, g, now); err != nil {
			return ops, err
		}
	}
	if len(keys) == 0 {
		return ops, nil
	}

	added := removalStamp{end: b.total, unix: now.Unix()}
	if b.first.end == 0 {
		b.first = added
	}
	var value []byte
	if now.Sub(earliest) > lateAfter {
		value = fmt.Appendf(nil, latePrefix+"%d ", earliest.Unix())
	}
	return append(ops, store.Op{Key: r.key(added), Value: append(value, strings.Join(keys, " ")...)}), nil
}

// Applied records that the ops of the last AppendOps were committed.
func (r *Removals) Applied() { r.stored = r.staged }

func (r *Removals) readBounds(g store.Getter) (b removalBounds, err error) {
	all := store.WithPrefix(r.prefix())
	err = r.each(context.Background(), g, all, func(s removalStamp, _ store.Iterator) (bool, error) {
		b.first = s
		return false, nil
	})
	all.Reverse = true
	if err == nil && b.first.end != 0 {
		err = r.each(context.Background(), g, all, func(s removalStamp, _ store.Iterator) (bool, error) {
			b.total = s.end
			return false, nil
		})
	}
	b.isKnown = err == nil
	return b, err
}

// prune appends the ops that delete the records which are due.
func (r *Removals) prune(ops []store.Op, g store.Getter, now time.Time) ([]store.Op, error) {
	b := &r.staged
	rest := store.WithPrefix(r.prefix())
	rest.Lower, b.first = r.key(b.first), removalStamp{}
	err := r.each(context.Background(), g, rest, func(s removalStamp, it store.Iterator) (bool, error) {
		if !s.isDue(b.total, now) {
			b.first = s
			return false, nil
		}
		ops = append(ops, store.Op{Key: bytes.Clone(it.Key()), Delete: true})
		return true, nil
	})
	return ops, err
}

// Each visits the keys in the list, the latest first. A key may be repeated, and may have a row again.
func (r *Removals) Each(ctx context.Context, g store.Getter, now time.Time, visit func(key string) error) error {
	return r.eachCurrent(ctx, g, now, func(_ time.Time, keys []byte) error {
		for _, key := range slices.Backward(bytes.Split(keys, []byte(" "))) {
			if err := visit(string(key)); err != nil {
				return err
			}
		}
		return nil
	})
}

// Since returns a time that precedes the deletes of all keys in the list.
func (r *Removals) Since(ctx context.Context, g store.Getter, now time.Time) (time.Time, error) {
	since := now.Add(-RemovalsLast)
	err := r.eachCurrent(ctx, g, now, func(deletedSince time.Time, _ []byte) error {
		if deletedSince.Before(since) {
			since = deletedSince
		}
		return nil
	})
	return since, err
}

// eachCurrent visits the records that are not due, the latest first.
func (r *Removals) eachCurrent(
	ctx context.Context, g store.Getter, now time.Time, visit func(deletedSince time.Time, keys []byte) error,
) error {
	all := store.WithPrefix(r.prefix())
	all.Reverse = true
	var total uint64
	return r.each(ctx, g, all, func(s removalStamp, it store.Iterator) (bool, error) {
		if total = max(total, s.end); s.isDue(total, now) {
			return true, nil // an earlier record is younger if the clock was set back
		}
		keys, err := it.Value()
		if err != nil {
			return false, err
		}

		deletedSince := time.Unix(s.unix, 0).Add(-lateAfter)
		if late, isLate := bytes.CutPrefix(keys, []byte(latePrefix)); isLate {
			late, keys, _ = bytes.Cut(late, []byte(" "))
			unix, err := strconv.ParseInt(string(late), 10, 64)
			if err != nil {
				return false, fmt.Errorf("%w: record %q", store.ErrCorrupt, it.Key())
			}
			deletedSince = time.Unix(unix, 0)
		}
		return true, visit(deletedSince, keys)
	})
}
