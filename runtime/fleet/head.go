package fleet

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// A leader that was replaced goes on answering reads for some seconds, with an old head. Sync rules that out by storing a
// message, which an observer may not do. But a leader reports its last contact with each replica, and it has one once
// a second. So a wait reads the head from a leader that a majority has answered since the wait began.

const (
	// contactPoll is the pause between two readings of the leader's contacts.
	contactPoll = 100 * time.Millisecond
	// contactTimeout bounds one reading.
	contactTimeout = 2 * time.Second
	// stepDownTime is how long the leader must stay one after that. An answer also counts as a contact if it was held up
	// on its way, or names a newer leader. In both cases the old leader is about to step down.
	stepDownTime = 250 * time.Millisecond
)

// confirmedEnd returns the log's state. It covers every write that was acknowledged before the call.
func (o *origin) confirmedEnd(ctx context.Context) (kv.LogInfo, error) {
	return confirmEnd(ctx, o.js, o.data, o.bucket, time.Now())
}

// confirmEnd returns the state of a bucket's log. It covers every write that was acknowledged before began.
func confirmEnd(ctx context.Context, js jetstream.JetStream, log *natskv.Bucket, bucket string, began time.Time) (kv.LogInfo, error) {
	followed := "" // the leader of the previous reading, if a majority had answered it
	for {
		// This waits for an election, and moves the connection away from a server that is cut off.
		end, err := log.Info(ctx)
		if err != nil {
			return end, err
		}
		elapsed := time.Since(began)
		info, err := streamInfo(ctx, js, bucket)
		leader := ""
		if err == nil {
			end.Created, end.ServerTime = info.Created, info.TimeStamp
			end.LastTime = info.State.LastTime
			end.First, end.Last, end.Messages = info.State.FirstSeq, info.State.LastSeq, info.State.Msgs
			leader = followedLeader(info, elapsed)
			if info.Config.Replicas <= 1 || leader != "" && leader == followed {
				return end, nil
			}
		}
		followed = leader
		if followed == "" {
			_ = backoff.Sleep(ctx, contactPoll)
		} else {
			_ = backoff.Sleep(ctx, stepDownTime)
		}
		if ctx.Err() != nil && err != nil {
			return end, fmt.Errorf("read the head of bucket %q: %w: %w", bucket, err, context.Cause(ctx))
		}
		if ctx.Err() != nil {
			const text = "the stream leader of bucket %q has no contact with a majority of its replicas: %w"
			return end, advised{fmt.Errorf(text, bucket, context.Cause(ctx)),
				"`nats stream info KV_" + bucket + "` shows the replicas"}
		}
	}
}

func streamInfo(ctx context.Context, js jetstream.JetStream, bucket string) (*jetstream.StreamInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, contactTimeout)
	defer cancel()
	s, err := js.Stream(ctx, "KV_"+bucket)
	if err != nil {
		return nil, err
	}
	return s.CachedInfo(), nil
}

// followedLeader identifies the leader and its term, if a majority has answered it within elapsed. Otherwise it returns "".
func followedLeader(info *jetstream.StreamInfo, elapsed time.Duration) string {
	c := info.Cluster
	if c == nil || c.Leader == "" {
		return ""
	}
	silences := make([]time.Duration, max(len(c.Replicas), info.Config.Replicas-1))
	for i := range silences {
		silences[i] = math.MaxInt64
		if i < len(c.Replicas) && c.Replicas[i].Active > 0 { // 0 means no contact at all
			silences[i] = c.Replicas[i].Active
		}
	}
	if !settle.Followed(elapsed, silences) {
		return ""
	}
	return fmt.Sprint(c.Leader, " ", c.LeaderSince)
}

// readHead reads the confirmed head, which the nodes must reach. It returns the log's state.
func (w *waiter) readHead(ctx context.Context) (kv.LogInfo, error) {
	end, err := w.confirmedEnd(ctx)
	if err != nil {
		return end, err
	}
	w.head = headOf(end)
	w.report.Head, w.messages = end.Last, end.Messages
	return end, nil
}

// head is the end of a log. Its time comes from the stream's info, since the last message may be anybody's, and large
// enough to close a leaf node's link.
type head struct {
	settle.Head
	// timeConfirmed is true once confirmTime has succeeded.
	timeConfirmed bool
}

func headOf(end kv.LogInfo) *head {
	h := &head{Log: end.Created.UnixNano(), Revision: end.Last}
	if end.Messages > 0 && !end.LastTime.IsZero() {
		h.UnixNano = end.LastTime.UnixNano()
	}
	return h
}

// confirmTime reads the head's time from its message, once. Call it if a node seems to have applied a tail that the log
// has lost. A replica that caught up after the last message was removed can report the time at which it did so.
func (h *head) confirmTime(ctx context.Context, log *natskv.Bucket) error {
	if h.timeConfirmed || h.UnixNano == 0 {
		return nil
	}

	last, err := log.EntryAt(ctx, h.Revision)
	if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
		return err
	}

	h.UnixNano = last.UnixNano
	h.timeConfirmed = true
	return nil
}

// confirmRoster returns nil if a round has asked every strict node that joined before the wait began. A replaced leader of
// the roster would lack the newest ones. A fleet without strict nodes does not pay for the check.
func (w *waiter) confirmRoster(ctx context.Context, r *round) error {
	isWhole := func() bool { return r.listed.Created.Equal(w.rosterEnd.Created) && r.listed.Last >= w.rosterEnd.Last }
	if !r.hasStrict || isWhole() {
		return nil
	}
	end, err := confirmEnd(ctx, w.js, w.roster.Bucket, sidebucket.Roster.Bucket(w.bucket), w.began)
	if err != nil {
		return err
	}
	w.rosterEnd = end
	if !isWhole() {
		return errAskAgain
	}
	return nil
}
