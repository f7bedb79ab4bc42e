package models

import (
	"context"
	"fmt"
	"iter"

	"github.com/typedfold/fold/internal/kv/diverge"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/kv"
)

// The parting model has an origin that loses its newest messages, a mirror that copies it by revision, and a node that
// compares the two at any time. Each comparison goes on from the result of the last. Both logs keep one message of a
// key.

const (
	partingFound  = "a mirror that passes a comparison has skipped no write that is still current"
	partingIsTrue = "a mirror is reported only if it has a lost message, or has passed one that is current"
	partingHidden = "a comparison finds a skipped write although both logs end with the same message"
)

const partingWrites, partingCuts = 5, 2

// partingMessage is a message at one revision. Its time is 0 if the log has none there.
type partingMessage struct {
	key, time uint8
	removes   bool
}

// partingLog holds its messages by revision, from 1. Those that are overwritten stay, since a loss brings them back.
type partingLog struct {
	at   [partingWrites + 1]partingMessage
	last uint8
}

// kept reports whether the log still has the message at a revision.
func (l partingLog) kept(revision uint8) bool {
	for later := revision + 1; later <= l.last; later++ {
		if l.at[later].time != 0 && l.at[later].key == l.at[revision].key {
			return false
		}
	}
	return l.at[revision].time != 0
}

func (l partingLog) entry(revision uint8) kv.Entry {
	m, op := l.at[revision], kv.OpPut
	if m.removes {
		op = kv.OpDelete
	}
	u := kv.Update{Key: fmt.Sprint(m.key), Version: kv.Revision(uint64(revision)), UnixNano: int64(m.time), Op: op}
	return kv.Entry{Update: u}
}

func (l partingLog) Info(context.Context) (kv.LogInfo, error) {
	return kv.LogInfo{Last: uint64(l.last)}, nil
}

func (l partingLog) Entry(_ context.Context, key string) (kv.Entry, error) {
	for revision := l.last; revision > 0; revision-- {
		if e := l.entry(revision); e.Key == key && l.kept(revision) {
			return e, nil
		}
	}
	return kv.Entry{}, kv.ErrKeyNotFound
}

func (l partingLog) EntryAt(_ context.Context, revision uint64) (kv.Entry, error) {
	if revision > uint64(l.last) || !l.kept(uint8(revision)) {
		return kv.Entry{}, kv.ErrKeyNotFound
	}
	return l.entry(uint8(revision)), nil
}

func (l partingLog) EntryFrom(_ context.Context, from uint64) (kv.Entry, error) {
	for revision := uint8(from); revision <= l.last; revision++ {
		if l.kept(revision) {
			return l.entry(revision), nil
		}
	}
	return kv.Entry{}, kv.ErrKeyNotFound
}

func (l partingLog) VersionsAfter(ctx context.Context, after uint64) iter.Seq2[kv.KeyVersion, error] {
	return func(yield func(kv.KeyVersion, error) bool) {
		for e, err := l.EntryFrom(ctx, after+1); err == nil; e, err = l.EntryFrom(ctx, e.Version.Seq()+1) {
			if !yield(kv.KeyVersion{Key: e.Key, Version: e.Version, Op: e.Op, UnixNano: e.UnixNano}, nil) {
				return
			}
		}
	}
}

type partingState struct {
	origin, mirror partingLog
	writes, cuts   uint8
	mark           uint8
	// These are about the last step, if that was a comparison.
	missed, falseAlarm, foundHidden bool
}

func (s partingState) encode(out []byte) []byte {
	bit := func(b bool) byte {
		if b {
			return 1
		}
		return 0
	}
	for _, l := range []partingLog{s.origin, s.mirror} {
		for _, m := range l.at[1:] {
			out = append(out, m.time<<3|m.key<<1|bit(m.removes))
		}
		out = append(out, l.last)
	}
	return append(out, s.writes, s.cuts, s.mark, bit(s.missed), bit(s.falseAlarm), bit(s.foundHidden))
}

// partingAction is a write of a key, a loss of n messages, the copy of a message, or a comparison.
type partingAction struct {
	verb string
	n    uint8
}

type partingForge struct {
	seen func(*diverge.KeySeen)
	// trustsMark hides the messages up to the mark, as if a comparison did not look for one that both logs share.
	trustsMark bool
	// marksAhead moves the mark although the mirror lags.
	marksAhead bool
}

func (f partingForge) next(s partingState, a partingAction) (partingState, bool) {
	s.missed, s.falseAlarm, s.foundHidden = false, false, false
	switch a.verb {
	case "put", "delete":
		if s.writes == partingWrites {
			return s, false
		}
		s.writes++
		s.origin.last++
		s.origin.at[s.origin.last] = partingMessage{key: a.n, time: s.writes, removes: a.verb == "delete"}
	case "lose":
		if s.cuts == partingCuts || a.n > s.origin.last {
			return s, false
		}
		s.cuts++
		s.origin.last -= a.n
		clear(s.origin.at[s.origin.last+1:])
	case "copy":
		e, err := s.origin.EntryFrom(context.Background(), uint64(s.mirror.last)+1)
		if err != nil {
			return s, false
		}
		s.mirror.last = uint8(e.Version.Seq())
		s.mirror.at[s.mirror.last] = s.origin.at[s.mirror.last]
	default:
		return f.compare(s), true
	}
	return s, true
}

func (f partingForge) compare(s partingState) partingState {
	differs := func(seen diverge.KeySeen) bool {
		if f.seen != nil {
			f.seen(&seen)
		}
		return diverge.Differs(seen)
	}
	pair := diverge.Pair{Mirror: s.mirror, Origin: s.origin}
	if f.trustsMark && s.mark <= s.origin.last {
		forged := s.origin
		copy(forged.at[:s.mark+1], s.mirror.at[:])
		pair.Origin = forged
	}
	last := diverge.Result{Mark: uint64(s.mark)}
	r, _ := diverge.CompareOnce(context.Background(), pair, last, differs) // these logs don't fail
	s.mark = uint8(r.Mark)
	if f.marksAhead {
		s.mark = uint8(r.Through)
	}
	lost := false
	for revision := uint8(1); revision <= s.mirror.last; revision++ {
		theirs := s.origin.at[revision]
		differ := s.mirror.at[revision] != theirs
		lost = lost || differ && (s.mirror.at[revision].time != 0 || s.origin.kept(revision))
		if r.Parted == "" && s.origin.kept(revision) {
			ours, err := s.mirror.Entry(context.Background(), fmt.Sprint(theirs.key))
			hasRow := err == nil && !ours.IsTombstone()
			s.missed = s.missed || hasRow == theirs.removes || hasRow && ours.UnixNano != int64(theirs.time)
		}
	}
	s.falseAlarm = r.Parted != "" && !lost
	s.foundHidden = r.Parted != "" && s.mirror.at[s.mirror.last] == s.origin.at[s.origin.last]
	return s
}

func partingModel(f partingForge) modelcheck.Model[partingState, partingAction] {
	type state = partingState
	actions := []partingAction{
		{"put", 0}, {"put", 1}, {"put", 2}, {"delete", 0}, {"lose", 1}, {"lose", 2}, {"copy", 0}, {"compare", 0},
	}
	return modelcheck.Model[state, partingAction]{
		Name: "parting", Init: []state{{}}, Next: f.next,
		Actions: func(_ state, out []partingAction) []partingAction { return append(out, actions...) },
		Encode:  partingState.encode,
		Properties: []modelcheck.Property[state]{
			modelcheck.Always(partingFound, func(s state) bool { return !s.missed }),
			modelcheck.Always(partingIsTrue, func(s state) bool { return !s.falseAlarm }),
			modelcheck.Sometimes(partingHidden, func(s state) bool { return s.foundHidden }),
		},
	}
}

func partingModels() []modelcheck.Case {
	return []modelcheck.Case{modelcheck.CaseOf(partingModel(partingForge{}), modelcheck.Options{})}
}

func partingMutations() (all []modelcheck.Mutation) {
	add := func(name, violates string, f partingForge) {
		all = append(all, modelcheck.MutationOf("parting/"+name, partingModel(f), modelcheck.Options{}, violates, 12))
	}
	type seen = diverge.KeySeen
	add("only revisions are compared", partingFound, partingForge{seen: func(s *seen) {
		s.Mirror.UnixNano = s.Origin.UnixNano
	}})
	add("a missing key is put down to a filter", partingFound, partingForge{seen: func(s *seen) { s.Partial = true }})
	add("the origin is trusted up to the mark", partingFound, partingForge{trustsMark: true})
	add("the mark passes a mirror that lags", partingFound, partingForge{marksAhead: true})
	add("lag is taken for a difference", partingIsTrue, partingForge{seen: func(s *seen) { s.Passed = partingWrites }})
	return all
}
