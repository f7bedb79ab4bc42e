package diverge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/kv/eviction"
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
	// mostAtOnce is the most keys that are read from the origin at once. They are fewer if their values in the mirror
	// exceed mostBytesAtOnce, since the replies share the link with all other traffic.
	mostAtOnce, mostBytesAtOnce = mostLostReads, 4 << 20
	// nearEnough is how far before the mark a comparison may begin, to spare further reads that look for that place.
	nearEnough = 256
	// clockSlack allows for the time that an answer is on its way.
	clockSlack = time.Second
)

// Log is a mirror or its origin. It is safe for concurrent use.
type Log interface {
	Info(ctx context.Context) (kv.LogInfo, error)
	// Entry returns a key's last message, EntryAt the message with a revision, and EntryFrom the first message from a
	// revision on. Without one they return kv.ErrKeyNotFound.
	Entry(ctx context.Context, key string) (kv.Entry, error)
	EntryAt(ctx context.Context, revision uint64) (kv.Entry, error)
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
	// Parted describes the first difference, or is "" if there is none. Key is its key, if it has one.
	Parted, Key string
	// Through is the revision up to which the mirror has skipped nothing.
	Through uint64
	// Mark is where the next comparison can begin. It is at most Through.
	Mark uint64
	// Leftovers is true if the mirror has a row of which the origin has no message.
	Leftovers bool
}

// Compare compares a mirror with its origin. last is zero, or an earlier result for this mirror. Compare then reads
// little more than what was written since its Mark, unless the origin has lost messages.
func Compare(ctx context.Context, p Pair, last Result) (Result, error) {
	r, err := CompareOnce(ctx, p, last, Differs)
	if err != nil || r.Parted == "" || last.Parted != "" {
		return r, err
	}
	if err := backoff.Sleep(ctx, secondLook); err != nil {
		return Result{}, err
	}
	return CompareOnce(ctx, p, Result{Mark: r.Mark}, Differs)
}

// CompareOnce is Compare without the second look. differs is Differs, except in a model.
func CompareOnce(ctx context.Context, p Pair, last Result, differs func(KeySeen) bool) (r Result, err error) {
	c := &comparison{Pair: p, differs: differs, began: time.Now(), proven: last.Parted != ""}
	if c.ours, err = p.Mirror.Info(ctx); err != nil {
		return Result{}, err
	}
	if c.theirs, err = p.Origin.Info(ctx); err != nil {
		return Result{}, err
	}
	from := min(last.Mark, c.ours.Last)
	if c.ours.Last > c.theirs.Last {
		return Result{Through: from, Mark: from, Parted: fmt.Sprintf(
			"it is at revision %d and its origin only at %d, so it skips the next writes", c.ours.Last, c.theirs.Last,
		)}, nil
	}
	if last.Key != "" {
		if still, err := c.keyDiffers(ctx, last.Key); still || err != nil {
			return last, err
		}
	}
	if !c.proven {
		if r, err = c.mergeFrom(ctx, from); err != nil {
			return Result{}, err
		}
	}
	// The mirror may have skipped a delete of any row, whose marker is gone by now.
	if c.proven && r.Parted == "" {
		if r, err = c.merge(ctx, 0); err != nil {
			return Result{}, err
		}
	}
	// A mirror that lags has passed over messages that are overwritten. If the origin loses the newer ones before they
	// are copied, it has the old ones again. So the mark stays until the mirror has caught up.
	now, err := p.Mirror.Info(ctx)
	r.Mark, r.Leftovers = r.Through, c.leftovers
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
	proven       bool // see KeySeen
	leftovers    bool // see Result
	suspects     map[string]suspect
}

// suspect is a key for which the listings can't tell whether the logs differ. That takes a read of the origin.
type suspect struct {
	at     uint64        // the first revision at which the listings differ
	ours   kv.KeyVersion // the mirror's last message
	size   int           // of its value
	proven bool          // comparison.proven when that was read
}

// mergeFrom is merge from a message that both logs have, and that is at most at mark.
//
// The mirror had that message when the mark was set. So the origin has not lost it since, or it would have another
// there. Whatever the mirror has skipped since comes after it.
func (c *comparison) mergeFrom(ctx context.Context, mark uint64) (Result, error) {
	for back := uint64(1); ; back *= nearEnough {
		ours, theirs, err := c.candidate(ctx, mark)
		if err != nil {
			return Result{}, err
		}
		at := max(ours.Version.Seq(), theirs.Version.Seq())
		if Same(ours, theirs) { // also if there is no such message
			return c.merge(ctx, at)
		}
		mark = at - min(back, at)
	}
}

// candidate returns what the two logs have at a late revision up to mark at which one of them has a message.
func (c *comparison) candidate(ctx context.Context, mark uint64) (ours, theirs kv.KeyVersion, err error) {
	if ours, err = lastMessage(ctx, c.Mirror, mark); err != nil || ours.Version.Seq() == 0 {
		return ours, theirs, err
	}
	if c.Partial { // most of the origin's messages may not be copied
		theirs, err = versionOf(c.Origin.EntryAt(ctx, ours.Version.Seq()))
		return ours, theirs, err
	}
	found, err := c.lastAtOrigin(ctx, nearEnough, ours.Version.Seq())
	if err != nil || found[0].Version.Seq() == 0 {
		return kv.KeyVersion{}, theirs, err
	}
	if theirs = found[0]; !Same(ours, theirs) {
		ours, err = versionOf(c.Mirror.EntryAt(ctx, theirs.Version.Seq()))
	}
	return ours, theirs, err
}

// merge goes through both logs after a revision, and checks the key of each message that only one of them has.
func (c *comparison) merge(ctx context.Context, after uint64) (Result, error) {
	if c.Partial && c.ours.First > 0 { // a mirror that began later lacks the earlier messages
		after = max(after, min(c.ours.First-1, c.ours.Last))
	}
	c.suspects = map[string]suspect{}
	nextOurs, stopOurs := iter.Pull2(c.messages(ctx, c.Mirror, after))
	defer stopOurs()
	nextTheirs, stopTheirs := iter.Pull2(c.messages(ctx, c.Origin, after))
	defer stopTheirs()
	ours, oursErr, moreOurs := nextOurs()
	theirs, theirsErr, moreTheirs := nextTheirs()
	var skipped kv.KeyVersion // the last message that only the origin has listed
	for moreOurs || moreTheirs {
		var at kv.KeyVersion
		var differs bool
		err := cmp.Or(oursErr, theirsErr)
		switch {
		case err != nil:
		case moreOurs && moreTheirs && Same(ours, theirs):
			if Same(c.suspects[ours.Key].ours, ours) { // the origin has it too, and a later one is yet to be listed
				delete(c.suspects, ours.Key)
			}
			ours, oursErr, moreOurs = nextOurs()
			theirs, theirsErr, moreTheirs = nextTheirs()
		case moreTheirs && (!moreOurs || theirs.Version.Seq() <= ours.Version.Seq()):
			at, skipped = theirs, theirs
			differs, err = c.isSkipped(ctx, at)
			theirs, theirsErr, moreTheirs = nextTheirs()
		default:
			at = ours
			// In one log a revision has one message, and times rise with the revisions.
			c.proven = c.proven || skipped.Version == at.Version || skipped.UnixNano > at.UnixNano
			err = c.suspectLoss(ctx, at)
			ours, oursErr, moreOurs = nextOurs()
		}
		if err != nil {
			return Result{}, err
		}
		if differs || len(c.suspects) >= mostListed {
			if r, err := c.checkSuspects(ctx); err != nil || r.Parted != "" {
				return r, err
			}
		}
		if differs {
			return partedAt(at.Key, at.Version.Seq()), nil
		}
	}
	if r, err := c.checkSuspects(ctx); err != nil || r.Parted != "" {
		return r, err
	}
	return Result{Through: c.ours.Last}, nil
}

func partedAt(key string, revision uint64) Result {
	return Result{Parted: fmt.Sprintf("it holds something else for key %q", key), Key: key, Through: revision - 1}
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
		var revisions []uint64
		for at := after; at < last; at++ {
			revisions = append(revisions, at+1)
		}
		all, err := readAll(ctx, log.EntryAt, revisions)
		if err != nil {
			yield(kv.KeyVersion{}, err)
			return
		}
		for _, m := range all {
			if m.Version.Seq() != 0 && !yield(m, nil) {
				return
			}
		}
	}
}

// isSkipped checks the key of a message that only the origin has listed, or makes it a suspect.
func (c *comparison) isSkipped(ctx context.Context, theirs kv.KeyVersion) (bool, error) {
	e, err := c.Mirror.Entry(ctx, theirs.Key)
	ours, err := versionOf(e, err)
	if err != nil || !c.judge(ours, theirs, c.proven) {
		return false, err
	}
	if !c.theirs.Retention.History {
		return true, nil
	}
	c.addSuspect(theirs, ours, len(e.Value)) // the listed message may not be its last
	return false, nil
}

// suspectLoss makes a suspect of the key of a message that only the mirror has listed.
func (c *comparison) suspectLoss(ctx context.Context, listed kv.KeyVersion) error {
	if c.lostReads >= mostLostReads && !c.proven {
		return nil
	}
	e, err := c.Mirror.Entry(ctx, listed.Key)
	ours, err := versionOf(e, err)
	if err != nil || !Same(ours, listed) { // it is overwritten
		return err
	}
	c.lostReads++
	c.addSuspect(listed, ours, len(e.Value))
	return nil
}

func (c *comparison) addSuspect(listed, ours kv.KeyVersion, size int) {
	at := cmp.Or(c.suspects[listed.Key].at, listed.Version.Seq())
	c.suspects[listed.Key] = suspect{at: at, ours: ours, size: size, proven: c.proven}
}

// checkSuspects reads the suspects from the origin, and forgets them. It returns the first difference, or zero.
func (c *comparison) checkSuspects(ctx context.Context) (Result, error) {
	defer clear(c.suspects)
	keys := slices.SortedFunc(maps.Keys(c.suspects), func(a, b string) int {
		return cmp.Or(cmp.Compare(c.suspects[a].at, c.suspects[b].at), cmp.Compare(a, b))
	})
	for len(keys) > 0 {
		n := 0
		for size := 0; n < min(len(keys), mostAtOnce) && size < mostBytesAtOnce; n++ {
			size += c.suspects[keys[n]].size
		}
		all, err := readAll(ctx, c.Origin.Entry, keys[:n])
		if err != nil {
			return Result{}, err
		}
		for i, theirs := range all {
			s := c.suspects[keys[i]]
			c.leftovers = c.leftovers || (theirs.Version.Seq() == 0 && isRow(s.ours) && s.ours.TTL == 0)
			if c.judge(s.ours, theirs, s.proven) {
				return partedAt(keys[i], s.at), nil
			}
		}
		keys = keys[n:]
	}
	return Result{}, nil
}

// keyDiffers checks one key.
func (c *comparison) keyDiffers(ctx context.Context, key string) (bool, error) {
	ours, err := versionOf(c.Mirror.Entry(ctx, key))
	if err != nil {
		return false, err
	}
	theirs, err := versionOf(c.Origin.Entry(ctx, key))
	return err == nil && c.judge(ours, theirs, c.proven), err
}

func (c *comparison) judge(ours, theirs kv.KeyVersion, proven bool) bool {
	s := KeySeen{
		Mirror: ours, Origin: theirs, Passed: c.ours.Last,
		Partial: c.Partial || eviction.Of(c.ours.Retention).BySize(),
		MaxAge:  c.ours.Retention.MaxAge, OriginMaxAge: c.theirs.Retention.MaxAge,
		Proven: proven && !eviction.Of(c.theirs.Retention).BySize(), // such an origin may lack any key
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
