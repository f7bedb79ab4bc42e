package parting

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// secondLook is the pause before a difference is looked for again. A primary that was just replaced answers with
	// an old state for a moment.
	secondLook = time.Second
	// mostWalked is the longest range that is read message by message. A consumer takes about as many requests.
	mostWalked = 6
	// mostLostReads bounds the reads for messages that only the mirror has. A purged origin leaves any number of those.
	mostLostReads = 100
	// clockSlack allows for the time that an answer is on its way.
	clockSlack = time.Second
)

// Log is a mirror or its origin.
type Log interface {
	Info(ctx context.Context) (kv.LogInfo, error)
	// Entry returns a key's last message, and EntryFrom the first message from a revision on. Without one they return
	// kv.ErrKeyNotFound.
	Entry(ctx context.Context, key string) (kv.Entry, error)
	EntryFrom(ctx context.Context, revision uint64) (kv.Entry, error)
	// VersionsAfter yields the messages after a revision, in order. It may leave out those that are overwritten.
	VersionsAfter(ctx context.Context, revision uint64) iter.Seq2[kv.KeyVersion, error]
}

// Pair is a mirror, and the bucket that takes its writes.
type Pair struct {
	Mirror, Origin Log
	// Partial is true if the mirror copies only some messages.
	Partial bool
	// Remedy is the hint for a mirror that has parted.
	Remedy string
}

// Result is what Compare has found.
type Result struct {
	// Parted describes the first difference, or is "" if there is none.
	Parted string
	// Through is the revision up to which the mirror has skipped nothing.
	Through uint64
	// Mark is where the next comparison can begin. It is at most Through.
	Mark uint64
}

// Compare compares a mirror with its origin. from is 0, or the Mark of an earlier result for this mirror. Compare
// then reads little more than what was written since, unless the origin has lost older messages.
func Compare(ctx context.Context, p Pair, from uint64) (Result, error) {
	r, err := CompareOnce(ctx, p, from, Differs)
	if err != nil || r.Parted == "" {
		return r, err
	}
	if err := backoff.Sleep(ctx, secondLook); err != nil {
		return Result{}, err
	}
	return CompareOnce(ctx, p, r.Mark, Differs)
}

// CompareOnce is Compare without the second look. differs is Differs, except in a model.
func CompareOnce(ctx context.Context, p Pair, from uint64, differs func(KeySeen) bool) (_ Result, err error) {
	c := &comparison{Pair: p, differs: differs, began: time.Now()}
	if c.ours, err = p.Mirror.Info(ctx); err != nil {
		return Result{}, err
	}
	if c.theirs, err = p.Origin.Info(ctx); err != nil {
		return Result{}, err
	}
	from = min(from, c.ours.Last)
	if c.ours.Last > c.theirs.Last {
		return Result{Through: from, Mark: from, Parted: fmt.Sprintf(
			"it is at revision %d and its origin only at %d, so it skips the next writes", c.ours.Last, c.theirs.Last,
		)}, nil
	}
	shared, err := c.lastShared(ctx, from)
	if err != nil {
		return Result{}, err
	}
	r, err := c.merge(ctx, shared)
	if err != nil {
		return Result{}, err
	}
	// A mirror that lags has passed over messages that are overwritten. If the origin loses the newer ones before they
	// are copied, it has the old ones again. So the mark stays until the mirror has caught up.
	now, err := p.Mirror.Info(ctx)
	r.Mark = r.Through
	if now.Last < c.theirs.Last {
		r.Mark = min(from, r.Through)
	}
	return r, err
}

// comparison is one call of CompareOnce.
type comparison struct {
	Pair
	differs      func(KeySeen) bool
	began        time.Time
	ours, theirs kv.LogInfo
	lostReads    int
}

// lastShared returns the revision of a message that both logs have, and that is at most mark. It is 0 if there is none.
//
// The mirror had that message when the mark was set. So the origin has not lost it since, or it would have another
// there. Whatever the mirror has skipped since comes after it.
func (c *comparison) lastShared(ctx context.Context, mark uint64) (uint64, error) {
	for back := uint64(1); back <= mark; back *= 4 {
		theirs, err := versionOf(c.Origin.EntryFrom(ctx, mark-back+1))
		if err != nil {
			return 0, err
		}
		if revision := theirs.Version.Seq(); revision != 0 && revision <= mark {
			ours, err := versionOf(c.Mirror.EntryFrom(ctx, revision))
			if err != nil || Same(ours, theirs) {
				return revision, err
			}
		}
	}
	return 0, nil
}

// merge goes through both logs after a revision, and checks the key of each message that only one of them has.
func (c *comparison) merge(ctx context.Context, after uint64) (Result, error) {
	nextOurs, stopOurs := iter.Pull2(c.messages(ctx, c.Mirror, after))
	defer stopOurs()
	nextTheirs, stopTheirs := iter.Pull2(c.messages(ctx, c.Origin, after))
	defer stopTheirs()
	ours, oursErr, moreOurs := nextOurs()
	theirs, theirsErr, moreTheirs := nextTheirs()
	for moreOurs || moreTheirs {
		var at kv.KeyVersion
		var differs bool
		err := cmp.Or(oursErr, theirsErr)
		switch {
		case err != nil:
		case moreOurs && moreTheirs && Same(ours, theirs):
			ours, oursErr, moreOurs = nextOurs()
			theirs, theirsErr, moreTheirs = nextTheirs()
		case moreTheirs && (!moreOurs || theirs.Version.Seq() <= ours.Version.Seq()):
			at = theirs
			differs, err = c.isSkipped(ctx, at)
			theirs, theirsErr, moreTheirs = nextTheirs()
		default:
			at = ours
			differs, err = c.isLost(ctx, at)
			ours, oursErr, moreOurs = nextOurs()
		}
		if err != nil {
			return Result{}, err
		}
		if differs {
			parted := fmt.Sprintf("it holds something else for key %q", at.Key)
			return Result{Parted: parted, Through: at.Version.Seq() - 1}, nil
		}
	}
	return Result{Through: c.ours.Last}, nil
}

// messages yields a log's messages after a revision, up to the one that the mirror had reached.
func (c *comparison) messages(ctx context.Context, log Log, after uint64) iter.Seq2[kv.KeyVersion, error] {
	last := c.ours.Last
	return func(yield func(kv.KeyVersion, error) bool) {
		if last-after > mostWalked {
			for m, err := range log.VersionsAfter(ctx, after) {
				if m.Version.Seq() > last || !yield(m, err) {
					return
				}
			}
			return
		}
		for at := after; at < last; {
			m, err := versionOf(log.EntryFrom(ctx, at+1))
			at = m.Version.Seq()
			if err == nil && (at == 0 || at > last) || !yield(m, err) || err != nil {
				return
			}
		}
	}
}

// isSkipped checks the key of a message that only the origin has listed.
func (c *comparison) isSkipped(ctx context.Context, theirs kv.KeyVersion) (bool, error) {
	ours, err := versionOf(c.Mirror.Entry(ctx, theirs.Key))
	if err != nil || !c.judge(ours, theirs) {
		return false, err
	}
	if !c.theirs.Retention.History || ours.Version.Seq() <= theirs.Version.Seq() {
		return true, nil
	}
	theirs, err = versionOf(c.Origin.Entry(ctx, theirs.Key)) // the origin may have the mirror's message too
	return err == nil && c.judge(ours, theirs), err
}

// isLost checks the key of a message that only the mirror has listed.
func (c *comparison) isLost(ctx context.Context, listed kv.KeyVersion) (bool, error) {
	if c.lostReads == mostLostReads {
		return false, nil
	}
	ours, err := versionOf(c.Mirror.Entry(ctx, listed.Key))
	if err != nil || !Same(ours, listed) { // it is overwritten
		return false, err
	}
	c.lostReads++
	theirs, err := versionOf(c.Origin.Entry(ctx, listed.Key))
	return err == nil && c.judge(ours, theirs), err
}

func (c *comparison) judge(ours, theirs kv.KeyVersion) bool {
	s := KeySeen{
		Mirror: ours, Origin: theirs, Passed: c.ours.Last, Partial: c.Partial || c.ours.Retention.EvictsByLimit,
		MaxAge: c.ours.Retention.MaxAge, OriginMaxAge: c.theirs.Retention.MaxAge,
	}
	asked := max(cmp.Or(c.ours.ServerTime, c.began).UnixNano(), cmp.Or(c.theirs.ServerTime, c.began).UnixNano())
	s.Now = asked + (time.Since(c.began) + clockSlack).Nanoseconds()
	return c.differs(s)
}

// versionOf converts the result of a read. It returns the zero value if there is no message.
func versionOf(e kv.Entry, err error) (kv.KeyVersion, error) {
	if errors.Is(err, kv.ErrKeyNotFound) || errors.Is(err, kv.ErrInvalidKey) {
		return kv.KeyVersion{}, nil
	}
	return kv.KeyVersion{Key: e.Key, Version: e.Version, Op: e.Op, UnixNano: e.UnixNano, TTL: e.TTL}, err
}
