package setup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/runtime/natskv"
)

const (
	markersTopic = "delete_markers"

	// tallyTimeout is when a check gives up counting the markers.
	tallyTimeout = 10 * time.Second

	// notableShare is the share of a bucket's limit from which its markers are reported.
	notableShare = 0.25
	// typicalMarker is about the size of a delete marker that fold writes, in bytes.
	typicalMarker = 140
)

// suggestedAges are the values of --older-than that a hint chooses from.
var suggestedAges = [...]time.Duration{DefaultMarkerAge, 24 * time.Hour, time.Hour, time.Minute, 5 * time.Second}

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

	sampling, cancel := context.WithTimeout(ctx, tallyTimeout)
	defer cancel()

	roomTaken := func(c tally) trim.Size {
		markers := min(uint64(c.markers), info.State.NumSubjects)
		return roomOf(markers, b.markerSize(sampling, c.example), &info.State)
	}
	matters := func(c tally) bool { return notable(state, roomTaken(c)) }
	found, exact, err := takeTally(sampling, bound.VersionsAfter(sampling, 0), bound.Sampler(info), info, matters)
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

	markers, taken := min(uint64(found.markers), info.State.NumSubjects), roomTaken(found)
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
	if revision == 0 {
		return typicalMarker
	}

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
func (b *Bucket) markersHint(ctx context.Context, info *jetstream.StreamInfo, found *tally) string {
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
