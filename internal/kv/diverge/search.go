package diverge

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/typedfold/fold/runtime/kv"
)

// A server finds the next message from a revision on, but not the previous one, and most revisions may be overwritten.
// So the last message up to a revision takes a search. The mirror is near and has about the same messages, so it tells
// where to read the origin. That decides only how soon the search ends: the result rests on the origin's answers.
//
// A lookup by time can't replace the search. Among overwritten messages it may skip some that are stored, as on
// nats-server 2.12.1, and on 2.10 for a bucket in memory.

const (
	// fanOut is the number of revisions that a search reads at once if the mirror's messages have not ended it.
	fanOut = 16
	// mostScanned is about the most messages of the mirror that are listed to find a row.
	mostScanned = 50_000
)

// search is the state of a search for a log's last message up to a revision.
type search struct {
	upTo  uint64
	found kv.KeyVersion // the last one that is known, or zero
	none  uint64        // the log has no message from here to upTo
}

func newSearch(upTo uint64) search { return search{upTo: upTo, none: upTo + 1} }

// isDone reports whether found is the last message, or less than slack before it.
func (s *search) isDone(slack uint64) bool {
	at := s.found.Version.Seq()
	return s.none <= 1 || (at != 0 && s.none <= at+slack)
}

// learn records that next is the log's first message from a revision on. It is zero if there is none.
func (s *search) learn(from uint64, next kv.KeyVersion) {
	switch at := next.Version.Seq(); {
	case at == 0 || at > s.upTo:
		s.none = min(s.none, from)
	case at > s.found.Version.Seq():
		s.found = next
	}
}

// spread returns revisions between found and none. They are evenly spaced, or ever wider while nothing is found.
func (s *search) spread() (revisions []uint64) {
	at := s.found.Version.Seq()
	if at == 0 {
		for back := uint64(1); back != 0 && back < s.none; back *= fanOut {
			revisions = append(revisions, s.none-back)
		}
		return append(revisions, 1)
	}
	step := (s.none-at)/fanOut + 1
	for back := uint64(1); back < s.none-at; back += step {
		revisions = append(revisions, s.none-back)
	}
	return revisions
}

// probes returns the revisions at which a round of the search reads the origin. The first round tries the mirror's last
// message. The others try its last row, since the origin may have purged delete markers that the mirror keeps.
func (s *search) probes(ctx context.Context, mirror Log, round int) ([]uint64, error) {
	at := s.found.Version.Seq()
	var guess kv.KeyVersion
	var err error
	if round == 0 {
		guess, err = lastMessage(ctx, mirror, s.upTo)
	} else {
		guess, err = lastRow(ctx, mirror, at, s.none-1)
	}
	likely := max(guess.Version.Seq(), at)
	revisions := []uint64{likely, likely + 1}
	if round > 1 {
		revisions = append(revisions, s.spread()...)
	}
	return slices.DeleteFunc(revisions, func(r uint64) bool { return r <= at || r >= s.none }), err
}

// lastAtOrigin returns the origin's last message up to each revision, or one that is less than slack before it. That is
// the zero value if there is none. The searches share their reads, and those of a round run at once.
func (p Pair) lastAtOrigin(ctx context.Context, slack uint64, upTo ...uint64) ([]kv.KeyVersion, error) {
	searches, found := make([]search, len(upTo)), make([]kv.KeyVersion, len(upTo))
	for i := range searches {
		searches[i] = newSearch(upTo[i])
	}
	for round := 0; ; round++ {
		var revisions []uint64
		for i := range searches {
			s := &searches[i]
			found[i] = s.found
			if s.isDone(slack) {
				continue
			}
			more, err := s.probes(ctx, p.Mirror, round)
			if err != nil {
				return nil, err
			}
			revisions = append(revisions, more...)
		}
		if len(revisions) == 0 {
			return found, nil
		}
		slices.Sort(revisions)
		revisions = slices.Compact(revisions)
		next, err := readAll(ctx, p.Origin.EntryFrom, revisions)
		if err != nil {
			return nil, err
		}
		for i := range searches {
			for j, from := range revisions {
				searches[i].learn(from, next[j])
			}
		}
	}
}

// lastMessage returns the mirror's last message up to a revision, or the zero value. Its reads follow one another.
func lastMessage(ctx context.Context, mirror Log, upTo uint64) (kv.KeyVersion, error) {
	s := newSearch(upTo)
	for back := uint64(1); !s.isDone(1); back *= 16 {
		from := s.none - min(back, s.none-1)
		if at := s.found.Version.Seq(); at != 0 {
			from = (at + s.none) / 2
		}
		next, err := versionOf(mirror.EntryFrom(ctx, from))
		if err != nil {
			return kv.KeyVersion{}, err
		}
		s.learn(from, next)
	}
	return s.found, nil
}

// lastRow returns the mirror's last row without a TTL after one revision and up to another. It returns the zero value
// if there is none, or if it is behind too many other messages.
func lastRow(ctx context.Context, mirror Log, after, upTo uint64) (row kv.KeyVersion, _ error) {
	for back, scanned := uint64(nearEnough), 0; upTo > after && scanned < mostScanned; back *= 4 {
		from := upTo - min(back, upTo-after)
		for m, err := range mirror.VersionsAfter(ctx, from) {
			if err != nil {
				return kv.KeyVersion{}, err
			}
			if m.Version.Seq() > upTo {
				break
			}
			scanned++
			if isRow(m) && m.TTL == 0 {
				row = m
			}
		}
		if isRow(row) {
			break
		}
		upTo = from
	}
	return row, nil
}

// readAll reads a message for each key or revision, all at once. A message that the log does not have is zero.
func readAll[T any](
	ctx context.Context, read func(context.Context, T) (kv.Entry, error), wanted []T,
) ([]kv.KeyVersion, error) {
	messages, errs := make([]kv.KeyVersion, len(wanted)), make([]error, len(wanted))
	var wg sync.WaitGroup
	for i := range wanted {
		wg.Go(func() { messages[i], errs[i] = versionOf(read(ctx, wanted[i])) })
	}
	wg.Wait()
	return messages, cmp.Or(errs...)
}
