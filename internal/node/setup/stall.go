package setup

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/sys/backoff"
)

// A mirror stalls when it can't store a message, as at its limit. The server counts that message as received, so it
// can report a connected mirror without lag. More room does not make it ask for the message again, but a restart
// does. Until then it may store later messages under too low a revision, which checkParting finds.

const (
	stallTopic = "stalled"
	// stallPatience outlasts the heartbeat and the new consumer with which a mirror recovers from a lost message.
	stallPatience = 5 * time.Second
)

// checkStall reports a mirror that hears from its origin, but does not copy it. It returns as soon as the mirror moves.
func (b *Bucket) checkStall(ctx context.Context, origin *Bucket, ours, theirs *jetstream.StreamInfo) []Finding {
	stalled, err := origin.hasUncopied(ctx, ours, theirs)
	if stalled {
		stalled, err = b.staysAt(ctx, ours.State.LastSeq)
	}

	switch {
	case err != nil:
		return []Finding{origin.unchecked(b.stream, "origin", fmt.Errorf("check the mirror's progress: %w", err))}
	case stalled:
		return []Finding{b.stallFinding(ours)}
	}
	return nil
}

// hasUncopied reports whether the origin b has a message that its connected mirror has yet to copy. The last revisions
// can't tell, since the messages between them may have been removed or filtered out.
func (b *Bucket) hasUncopied(ctx context.Context, mirror, origin *jetstream.StreamInfo) (bool, error) {
	source := mirror.Config.Mirror
	next := max(mirror.State.LastSeq+1, source.OptStartSeq)
	if !connected(mirror) || next > origin.State.LastSeq {
		return false, nil
	}

	for _, filter := range filtersOf(source) {
		get := map[string]any{"seq": next, "next_by_subj": cmp.Or(filter, ">")}
		err := b.request(ctx, "STREAM.MSG.GET."+b.stream, get, nil)
		if !hasCode(err, jetstream.JSErrCodeMessageNotFound) {
			return err == nil, err
		}
	}
	return false, nil
}

// staysAt reports whether the mirror b stays at a revision for stallPatience, and hears from its origin meanwhile.
func (b *Bucket) staysAt(ctx context.Context, revision uint64) (bool, error) {
	began := time.Now()
	for tries := 0; ; tries++ {
		info, err := b.info(ctx)
		if info == nil || info.State.LastSeq != revision || !connected(info) {
			return false, err
		}
		if time.Since(began) >= stallPatience {
			return info.Mirror.Active < stallPatience, nil
		}

		if err := backoff.Sleep(ctx, backoff.Double(pollPause, tries, time.Second)); err != nil {
			return false, err
		}
	}
}

func (b *Bucket) stallFinding(info *jetstream.StreamInfo) Finding {
	hint := b.copyAgain(&info.Config)
	if info.Config.Storage == jetstream.FileStorage { // a restart would lose a mirror in memory
		hint = "make room if the mirror or its account is full, then restart the mirror's nats-server, " +
			"and check again for writes that it has skipped; or, " + hint
	}

	return b.finding(Problem, stallTopic, hint,
		"has stopped copying its origin at revision %d, so its nodes serve stale rows", info.State.LastSeq)
}
