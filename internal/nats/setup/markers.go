package setup

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/fold/trim"
	"github.com/typedfold/fold/internal/natsperm"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

const (
	markersTopic = "delete_markers"

	// A bucket of up to listedMessages is listed whole. Of a larger one, a check reads sampleWindows runs of
	// windowMessages. It gives up after sampleTimeout.
	listedMessages = 40_000
	sampleWindows  = 20
	windowMessages = 1_000
	sampleTimeout  = 10 * time.Second

	// notableShare is the share of a bucket's limit from which its markers are reported.
	notableShare = 0.25
	// typicalMarker is about the size of a delete marker that fold writes, in bytes.
	typicalMarker = 140
)

// suggestedAges are the values of --older-than that a hint chooses from.
var suggestedAges = [...]time.Duration{DefaultMarkerAge, 24 * time.Hour, time.Hour, time.Minute, 5 * time.Second}

// census counts or estimates the messages in a part of a bucket.
type census struct {
	messages, markers float64
	// deletes and purges divide the markers by their kind.
	deletes, purges markerAges
	// example is the revision of a marker, or 0.
	example uint64
}

func (c *census) count(k kv.KeyVersion, now time.Time) {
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
func (c *census) add(other census, times float64) {
	c.messages += times * other.messages
	c.markers += times * other.markers
	c.example = max(c.example, other.example)
	c.deletes.add(other.deletes, times)
	c.purges.add(other.purges, times)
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

// lister is natskv.Bucket.VersionsAfter.
type lister func(ctx context.Context, revision uint64) iter.Seq2[kv.KeyVersion, error]

// span is a range of revisions that a census has not read.
type span struct {
	after, last uint64
	// perRevision is the guess of what it holds, from the nearest window before it.
	perRevision census
}

// takeCensus counts a bucket's markers. In a large bucket it reads a window at the start of a span, halves the rest of
// the span, and takes the spans in turn. What it has not read is taken to be like the window before it.
func takeCensus(ctx context.Context, list lister, info *jetstream.StreamInfo) (c census, exact bool, err error) {
	state := &info.State
	unread := []span{{last: state.LastSeq}}
	limit := float64(listedMessages)
	if state.Msgs > listedMessages {
		unread[0].after = state.FirstSeq - 1
		limit = windowMessages
	}

	for windows := 0; windows < sampleWindows && len(unread) > 0; windows++ {
		s := unread[0]
		unread = unread[1:]

		window, reached, err := readWindow(ctx, list, s, limit, info.TimeStamp)
		if err != nil {
			return census{}, false, err
		}
		c.add(window, 1)

		if reached < s.last {
			var guess census
			guess.add(window, 1/float64(reached-s.after))
			middle := reached + (s.last-reached)/2
			// The later half comes first, since the window has told less about it.
			unread = append(unread, span{middle, s.last, guess}, span{reached, middle, guess})
		}
	}

	var rest census
	for _, s := range unread {
		rest.add(s.perRevision, float64(s.last-s.after))
	}
	if rest.messages > 0 {
		c.add(rest, max(float64(state.Msgs)-c.messages, 0)/rest.messages)
	}
	return c, len(unread) == 0, nil
}

// readWindow counts at most limit messages from the start of a span, and returns the revision up to which it has read.
func readWindow(ctx context.Context, list lister, s span, limit float64, now time.Time) (census, uint64, error) {
	var window census
	for k, err := range list(ctx, s.after) {
		if err != nil {
			return census{}, 0, err
		}
		if k.Version.Seq() > s.last {
			break
		}

		window.count(k, now)
		if window.messages >= limit {
			return window, k.Version.Seq(), nil
		}
	}
	return window, s.last, nil
}

// notable reports whether an operator should hear of the markers in a bucket. That is if they take much of its limit or
// a part of the last room, or if they are most of what a node loads.
func notable(b trim.Bucket, markers trim.Size) bool {
	share := trim.Bucket{Size: markers, Limit: b.Limit}.Used()
	crowded := b.Used() >= 0.9 && share >= 0.05
	slowLoads := markers.Messages >= trim.Spare && markers.Messages >= b.Size.Messages/2
	return share >= notableShare || crowded || slowLoads
}

// markerFindings notes delete markers that take much of the bucket. It returns no other level, also after a failure, so
// it never changes an exit code.
func (b *Bucket) markerFindings(ctx context.Context, bound *natskv.Bucket, info *jetstream.StreamInfo) []Finding {
	c := &info.Config
	state := trim.Bucket{
		Size:  trim.Size{Bytes: info.State.Bytes, Messages: info.State.Msgs},
		Limit: trim.Size{Bytes: uint64(max(c.MaxBytes, 0)), Messages: uint64(max(c.MaxMsgs, 0))},
	}
	// Under another retention, a listing would remove what it reads.
	if !notable(state, state.Size) || c.Retention != jetstream.LimitsPolicy {
		return nil
	}

	sampling, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()

	found, exact, err := takeCensus(sampling, bound.VersionsAfter, info)
	if err != nil {
		hint := b.advice(err)
		if errors.Is(err, nats.ErrPermissionViolation) {
			hint = b.roleAdvice(natsperm.Reader)
		}
		return []Finding{b.finding(Note, markersTopic, hint, "was not checked for delete markers: %v", err)}
	}
	if found.markers == 0 {
		return nil
	}

	markers := min(uint64(found.markers), info.State.NumSubjects)
	taken := roomOf(markers, b.markerSize(sampling, found.example), &info.State)
	if !notable(state, taken) {
		return nil
	}

	about := ""
	if !exact {
		about = "about "
	}

	text := fmt.Sprintf("keeps delete markers for %s%d of its %d keys; deleted keys take about %s",
		about, markers, info.State.NumSubjects, size(taken.Bytes))
	if state.Limit != (trim.Size{}) {
		text += fmt.Sprintf(", or %.0f%% of its limit", 100*trim.Bucket{Size: taken, Limit: state.Limit}.Used())
	}
	if purges := min(uint64(found.purges.total), markers); purges > 0 {
		text += fmt.Sprintf("; purges left %s%d of the markers, which a compaction keeps without %s",
			about, purges, PurgesFlag)
	}
	return []Finding{b.finding(Note, markersTopic, b.markersHint(ctx, info, &found), "%s", text)}
}

// roomOf estimates what the deleted keys take of a bucket. If it keeps history, each also has the earlier values of an
// average key.
func roomOf(markers, markerSize uint64, s *jetstream.StreamState) trim.Size {
	taken := trim.Size{Messages: markers, Bytes: min(markers*markerSize, s.Bytes)}
	if markers == 0 || s.Msgs <= s.NumSubjects {
		return taken
	}

	earlier := float64(markers) * float64(s.Msgs-s.NumSubjects) / float64(s.NumSubjects)
	valueSize := float64(s.Bytes-taken.Bytes) / float64(s.Msgs-markers)
	taken.Messages += uint64(earlier)
	taken.Bytes += uint64(earlier * valueSize)
	return taken
}

// markerSize returns the bytes that the marker at a revision takes. The size depends on the client that wrote it.
func (b *Bucket) markerSize(ctx context.Context, revision uint64) uint64 {
	const framing = 34 // in a file store

	var reply struct {
		Message struct {
			Subject    string
			Hdrs, Data []byte
		}
	}
	if err := b.request(ctx, "STREAM.MSG.GET."+b.stream, map[string]uint64{"seq": revision}, &reply); err != nil {
		return typicalMarker
	}

	m := &reply.Message
	return uint64(framing + len(m.Subject) + len(m.Hdrs) + len(m.Data))
}

// markersHint says how to be rid of the more common kind of marker.
// It names fold bucket compact only if that would run.
func (b *Bucket) markersHint(ctx context.Context, info *jetstream.StreamInfo, found *census) string {
	err := b.checkObstacles(ctx, info)
	if obstacle, ok := errors.AsType[*obstacleError](err); ok {
		return obstacle.Error() + "; " + obstacle.Hint()
	}
	if err != nil {
		return "see " + markersGuide
	}

	if found.purges.total > found.deletes.total {
		return "whoever misses a purge can keep a revoked key; if no node, mirror or plain watch is away, run: " +
			b.command("compact", "--older-than", AgeFlag(found.purges.suggestedAge()), PurgesFlag)
	}

	age := found.deletes.suggestedAge()
	if age == DefaultMarkerAge {
		return "run: " + b.command("compact")
	}
	return "most are too new for the default age of a week; if no mirror or plain watch is disconnected, run: " +
		b.command("compact", "--older-than", AgeFlag(age))
}
