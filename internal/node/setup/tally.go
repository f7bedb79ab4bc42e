package setup

import (
	"cmp"
	"context"
	"iter"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/kvwatch"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// A bucket of up to smallBucket messages is listed at once. Of a larger one, a tally first reads roughSample
	// messages. Their share of markers is hardly ever too low by roughError.
	smallBucket = 3_000
	roughSample = 100
	roughError  = 0.25

	// If that leaves a doubt, a bucket of up to listedMessages is listed. Of a larger one, a tally reads fineSample
	// messages, or else windows of windowMessages.
	listedMessages = 40_000
	fineSample     = 1_000
	windowMessages = 1_000

	// maxReads limits the revisions that are read for one sample. Those of overwritten values have no message.
	maxReads = 2_500

	// Windows are read in rounds of windowsAtOnce. Those end once no window stands for more than the share spanShare
	// of the messages, or after sampleRounds.
	windowsAtOnce = 12
	spanShare     = 0.05
	sampleRounds  = 6
)

// tally counts or estimates the messages in a part of a bucket.
type tally struct {
	messages, markers float64
	// deletes and purges divide the markers by their kind.
	deletes, purges markerAges
	// example is the revision of a marker, or 0.
	example uint64
}

func (c *tally) count(k kv.KeyVersion, now time.Time) {
	c.messages++
	if !isRemovableMarker(k) {
		return
	}

	c.markers++
	c.example = k.Version.Seq()
	if k.Op == kv.OpPurge {
		c.purges.count(k, now)
	} else {
		c.deletes.count(k, now)
	}
}

// add adds a multiple of other to c.
func (c *tally) add(other tally, times float64) {
	c.messages += times * other.messages
	c.markers += times * other.markers
	c.example = max(c.example, other.example)
	c.deletes.add(other.deletes, times)
	c.purges.add(other.purges, times)
}

// scaledTo returns the tally of a number of messages that are like those of c.
func (c *tally) scaledTo(messages uint64) (scaled tally) {
	scaled.add(*c, float64(messages)/max(c.messages, 1))
	return scaled
}

// markerAges counts markers by their age.
type markerAges struct {
	total float64
	// older counts those that have each of suggestedAges.
	older [len(suggestedAges)]float64
}

func (m *markerAges) count(k kv.KeyVersion, now time.Time) {
	m.total++
	for i, age := range suggestedAges {
		if isOld(k, now.Add(-age).UnixNano()) {
			m.older[i]++
		}
	}
}

// add adds a multiple of other to m.
func (m *markerAges) add(other markerAges, times float64) {
	m.total += times * other.total
	for i, n := range other.older {
		m.older[i] += times * n
	}
}

// suggestedAge returns the highest of suggestedAges that half of the markers have, or else the lowest.
func (m *markerAges) suggestedAge() time.Duration {
	for i, age := range suggestedAges {
		if m.older[i] >= m.total/2 {
			return age
		}
	}
	return suggestedAges[len(suggestedAges)-1]
}

// sampler is kvwatch.Sampler.
type sampler interface {
	Read(ctx context.Context, revisions []uint64) ([]kv.Update, error)
	Windows(ctx context.Context, after []uint64, size int) ([]kvwatch.Window, error)
}

// takeTally counts a bucket's markers. It settles for a rough estimate if many more markers would not matter either.
// listing has the last message of each key.
func takeTally(
	ctx context.Context, listing iter.Seq2[kv.KeyVersion, error], log sampler, info *jetstream.StreamInfo,
	matters func(tally) bool,
) (c tally, exact bool, err error) {
	if info.State.Msgs > smallBucket {
		rough, ok := estimateByReads(ctx, log, info, roughSample)
		atMost := rough
		atMost.markers += roughError * rough.messages
		if ok && !matters(atMost) {
			return rough, false, nil
		}
	}
	if info.State.Msgs > listedMessages {
		if fine, ok := estimateByReads(ctx, log, info, fineSample); ok {
			return fine, false, nil
		}
		c, err = estimateByWindows(ctx, log, info, windowMessages)
		return c, false, err
	}

	for k, err := range listing {
		if err != nil {
			return tally{}, false, err
		}
		c.count(k, info.TimeStamp)
	}
	return c, true, nil
}

// estimateByReads reads a random revision from each of some equal parts of the bucket, to find about size messages.
// It returns false if it can't find half as many, or if the reads fail. A consumer may work then, or else tell why not.
func estimateByReads(ctx context.Context, log sampler, info *jetstream.StreamInfo, size int) (tally, bool) {
	state := &info.State
	revisions := state.LastSeq - state.FirstSeq + 1
	needed := float64(size) * float64(revisions) / float64(state.Msgs)
	if needed > 2*maxReads {
		return tally{}, false
	}

	random := rand.New(rand.NewPCG(state.FirstSeq, state.LastSeq)) // a repeated check gives the same answer
	chosen := make([]uint64, int(min(needed, maxReads)))
	for i := range chosen {
		place := (float64(i) + random.Float64()) / float64(len(chosen))
		chosen[i] = state.FirstSeq + uint64(place*float64(revisions))
	}
	found, err := log.Read(ctx, chosen)
	if err != nil || len(found) < size/2 {
		return tally{}, false
	}

	var sample tally
	for _, u := range found {
		sample.count(keyVersionOf(u), info.TimeStamp)
	}
	return sample.scaledTo(state.Msgs), true
}

func keyVersionOf(u kv.Update) kv.KeyVersion {
	return kv.KeyVersion{Key: u.Key, Version: u.Version, Op: u.Op, UnixNano: u.UnixNano}
}

// span is the part of a bucket from one window up to the next.
type span struct {
	// read counts what the window has of it. The revisions after reached, up to last, were not read.
	read          tally
	reached, last uint64
	// unread is the number of messages among those revisions.
	unread float64
}

// estimateByWindows takes each span to be like its window. Messages can be spread very unevenly over the revisions, so
// each round puts its windows where the earlier ones have left the most messages unread.
func estimateByWindows(ctx context.Context, log sampler, info *jetstream.StreamInfo, size int) (tally, error) {
	state := &info.State
	first := max(state.FirstSeq, 1) - 1
	next := append(divide(span{reached: first, last: state.LastSeq}, windowsAtOnce), first)

	var windows []kvwatch.Window
	var spans []span
	for round := 0; round < sampleRounds && len(next) > 0; round++ {
		more, err := log.Windows(ctx, next, size)
		if err != nil {
			return tally{}, err
		}
		windows = append(windows, more...)
		slices.SortFunc(windows, func(a, b kvwatch.Window) int { return cmp.Compare(a.After, b.After) })
		spans = spansOf(windows, info)
		next = nextWindows(spans, spanShare*float64(state.Msgs))
	}

	var sum tally
	for _, s := range spans {
		if s.read.messages > 0 {
			sum.add(s.read, 1+s.unread/s.read.messages)
		}
	}
	return sum.scaledTo(state.Msgs), nil // they differ if the bucket has changed meanwhile
}

// spansOf returns the spans of windows that are in order.
func spansOf(windows []kvwatch.Window, info *jetstream.StreamInfo) []span {
	spans := make([]span, len(windows))
	for i, w := range windows {
		next := kvwatch.Window{After: info.State.LastSeq}
		if i+1 < len(windows) {
			next = windows[i+1]
		}

		s := span{reached: w.After, last: next.After}
		for _, u := range w.Messages {
			if u.Version.Seq() > s.last {
				s.reached = s.last
				break
			}
			s.read.count(keyVersionOf(u), info.TimeStamp)
			s.reached = u.Version.Seq()
		}
		unread := float64(w.Remaining) - float64(next.Remaining) - s.read.messages
		s.unread = min(max(unread, 0), float64(s.last-s.reached))
		spans[i] = s
	}
	return spans
}

// nextWindows returns the starts of a round's windows. They divide the spans with more unread messages than limit.
func nextWindows(spans []span, limit float64) (after []uint64) {
	cuts := make([]int, len(spans))
	partOf := func(i int) float64 { return spans[i].unread / float64(cuts[i]+1) }
	for range windowsAtOnce {
		largest := 0
		for i := range spans {
			if partOf(i) > partOf(largest) {
				largest = i
			}
		}
		if partOf(largest) > limit {
			cuts[largest]++
		}
	}

	for i, s := range spans {
		after = append(after, divide(s, cuts[i]+1)...)
	}
	return after
}

// divide returns the revisions between the equal parts of what a span has not read.
func divide(s span, parts int) (between []uint64) {
	for i := range uint64(parts - 1) {
		between = append(between, s.reached+(s.last-s.reached)/uint64(parts)*(i+1))
	}
	return between
}
