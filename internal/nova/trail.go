package nova

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
	"slices"
)

// Span is a range of sequence numbers, without its end.
type Span struct{ Start, End uint64 }

// Digest identifies the content of a record within one process.
type Digest uint64

var digestSeed = maphash.MakeSeed()

// DigestOf returns the digest of a record's body and headers.
func DigestOf[H ~struct {
	Name  string
	Value []byte
}](body []byte, headers []H) Digest {
	sum := maphash.Bytes(digestSeed, body)
	for _, h := range headers {
		name, value := maphash.String(digestSeed, Header(h).Name), maphash.Bytes(digestSeed, Header(h).Value)
		sum = maphash.Comparable(digestSeed, [3]uint64{sum, name, value})
	}
	return Digest(sum)
}

// Sighting is a record that was read from a stream.
type Sighting struct {
	Position
	Digest Digest
}

// Limits of the work that a Trail does on a stream that others write to.
const (
	maxSightings = 1 << 20 // records that resemble the unanswered ones
	maxSample    = 10_000  // records that are read from a span of other writers
	maxResends   = 8       // whose first attempts are looked for afterwards
	maxGaps      = 8       // after a resend, in which its first attempt is looked for
	maxRaces     = 2       // lost to other writers, before a resend gives up its condition
)

// ErrAmbiguous means that the stream has a writer's unanswered records, but they may be those of another writer.
var ErrAmbiguous = errors.New("other writers append equal records")

// Trail follows one writer's unconditional appends, so that the writer can find out what was stored after a lost
// answer. A stream does not record who wrote what, so the trail goes by the content of the records since the last
// answer. It is not safe for concurrent use.
type Trail struct {
	// Read returns the records of a span, which ends early at the stream's tail.
	Read func(context.Context, Span) iter.Seq2[Sighting, error]

	begun   bool
	next    uint64 // every unanswered record is at or after it
	foreign Span   // the latest records of other writers
	races   int
	resends []resend
}

// resend is a batch that was sent again, since the stream lacked it.
type resend struct {
	batch []Digest
	gaps  []Span // later records that were not acknowledged to this writer
}

type trailKey struct{}

// WithTrail returns a context for client.OpenStream. The producer then resends only what t does not find in the
// stream, and stops if t can't tell. It must get no conditional batches, and owns t until it has stopped.
func WithTrail(ctx context.Context, t *Trail) context.Context {
	return context.WithValue(ctx, trailKey{}, t)
}

// TrailOf returns the trail of WithTrail, or nil.
func TrailOf(ctx context.Context) *Trail {
	t, _ := ctx.Value(trailKey{}).(*Trail)
	return t
}

// Advance records that the writer's next batch is at own. An empty span gives the tail while nothing is unanswered.
func (t *Trail) Advance(own Span) {
	t.skipTo(own.Start)
	t.next, t.races = own.End, 0
}

// skipTo records that the records up to seq are not the writer's.
func (t *Trail) skipTo(seq uint64) {
	if t.begun && seq > t.next {
		t.foreign = Span{t.next, seq}
		for i := range t.resends {
			if r := &t.resends[i]; len(r.gaps) < maxGaps {
				r.gaps = append(r.gaps, t.foreign)
			}
		}
	}
	t.begun, t.next = true, seq
}

// Found says which of the unanswered batches are stored.
type Found struct {
	// Stored has the start and the end of the first few batches. The writer resends the others.
	Stored [][2]Position
	// Match, if set, is the condition for the first batch that is resent. It keeps a batch from being stored beside an
	// earlier attempt that the server is still working on. After a mismatch, call Find again.
	Match *uint64
}

// Find looks for the unanswered batches, given in order, among the records before tail.
func (t *Trail) Find(ctx context.Context, tail uint64, batches [][]Digest) (Found, error) {
	switch {
	case len(batches) == 0:
		t.skipTo(tail)
		return Found{}, nil
	case !t.begun:
		return Found{}, errors.New("the stream's tail before the append is not known")
	case tail < t.next:
		return Found{}, fmt.Errorf("the stream has lost records: its tail was %d, and is %d", t.next, tail)
	}
	stored, err := t.search(ctx, tail, batches)
	if err != nil {
		return Found{}, err
	}
	for _, at := range stored {
		t.Advance(Span{at[0].SeqNum, at[1].SeqNum})
	}
	if tail > t.next {
		t.races++
	}
	t.skipTo(tail)
	found := Found{Stored: stored}
	if len(stored) < len(batches) {
		t.expectLate(batches[len(stored)])
		if t.races <= maxRaces {
			found.Match = &tail
		}
	}
	return found, nil
}

func (t *Trail) expectLate(batch []Digest) {
	if last := len(t.resends) - 1; last >= 0 && slices.Equal(t.resends[last].batch, batch) {
		return
	}
	t.resends = append(t.resends[max(0, len(t.resends)+1-maxResends):], resend{batch: batch})
}

// search returns the places of the batches, up to the first that the stream lacks. It fails with ErrAmbiguous if other
// writers were seen to append each record of a batch that it has found.
func (t *Trail) search(ctx context.Context, tail uint64, batches [][]Digest) (stored [][2]Position, err error) {
	sent := setOf(batches...)
	rest, err := t.sightings(ctx, Span{t.next, tail}, sent)
	if err != nil {
		return nil, err
	}
	var others []Sighting
	for _, batch := range batches {
		i := indexOf(rest, batch)
		if i < 0 {
			break
		}
		first, last := rest[i].Position, rest[i+len(batch)-1].Position
		stored = append(stored, [2]Position{first, {last.SeqNum + 1, last.Timestamp}})
		others, rest = append(others, rest[:i]...), rest[i+len(batch):]
	}
	if len(stored) == 0 {
		return nil, nil
	}
	sample := Span{t.foreign.End - min(t.foreign.End-t.foreign.Start, maxSample), t.foreign.End}
	earlier, _ := t.sightings(ctx, sample, sent) // they may have been trimmed
	ofOthers := map[Digest]bool{}
	for _, s := range slices.Concat(earlier, others, rest) {
		ofOthers[s.Digest] = true
	}
	for _, batch := range batches[:len(stored)] {
		if isDistinct := slices.ContainsFunc(batch, func(d Digest) bool { return !ofOthers[d] }); !isDistinct {
			return nil, ErrAmbiguous
		}
	}
	return stored, nil
}

// Repeated looks for a first attempt that has arrived after its batch was resent, and returns its sequence number.
// It sees only what the stream has now, and leaves out what it can't read.
func (t *Trail) Repeated(ctx context.Context) (at uint64, found bool) {
	for _, r := range t.resends {
		for _, gap := range append(slices.Clip(r.gaps), Span{t.next, t.next + maxSample}) {
			gap.End = min(gap.End, gap.Start+maxSample)
			seen, _ := t.sightings(ctx, gap, setOf(r.batch))
			if i := indexOf(seen, r.batch); i >= 0 {
				return seen[i].SeqNum, true
			}
		}
	}
	return 0, false
}

// sightings returns the records of a span whose digests are wanted.
func (t *Trail) sightings(ctx context.Context, span Span, wanted map[Digest]bool) (seen []Sighting, err error) {
	if span.Start == span.End {
		return nil, nil
	}
	for s, err := range t.Read(ctx, span) {
		switch {
		case err != nil:
			return nil, err
		case len(seen) == maxSightings:
			return nil, ErrAmbiguous
		case wanted[s.Digest]:
			seen = append(seen, s)
		}
	}
	return seen, nil
}

// indexOf returns the first index at which seen has the batch with consecutive numbers, or -1.
func indexOf(seen []Sighting, batch []Digest) int {
	for i := 0; i+len(batch) <= len(seen); i++ {
		run := seen[i : i+len(batch)]
		isConsecutive := run[len(run)-1].SeqNum-run[0].SeqNum == uint64(len(run)-1)
		if isConsecutive && slices.EqualFunc(run, batch, func(s Sighting, d Digest) bool { return s.Digest == d }) {
			return i
		}
	}
	return -1
}

func setOf(batches ...[]Digest) map[Digest]bool {
	set := map[Digest]bool{}
	for _, batch := range batches {
		for _, d := range batch {
			set[d] = true
		}
	}
	return set
}
