package jslog

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
)

// Usage is a log's retention, and what JetStream reports of its contents without sending a frame.
type Usage struct {
	Addr      nova.Addr
	Creation  string // distinguishes the stream from a recreated one
	Retention Retention
	Frames    uint64    // an upper bound
	Bytes     uint64    // of all messages
	LastSeq   uint64    // of any message
	Removed   uint64    // the log sequences without a message; decreases only if the log goes back in time
	Oldest    time.Time // no message was stored earlier, by the clock of NATS
	// Ahead is an upper bound for how far this machine's clock is ahead of that of NATS. It is never negative.
	Ahead time.Duration
	// Unavailable is set by Usages if the stream has no leader in JetStream. Only Addr is reliable then.
	Unavailable bool
}

func usageOf(info *jetstream.StreamInfo) (Usage, bool, error) {
	d, ok, err := describe(info)
	state := info.State
	controls := max(state.NumSubjects, 1) - 1 // each other subject has at least one message

	var ahead time.Duration
	if !info.TimeStamp.IsZero() {
		ahead = max(time.Since(info.TimeStamp), 0)
	}

	return Usage{
		Addr:      d.Addr,
		Creation:  info.Config.Metadata[metaCreation],
		Retention: d.Retention,
		Frames:    state.Msgs - min(controls, state.Msgs),
		Bytes:     state.Bytes,
		LastSeq:   state.LastSeq,
		Removed:   state.LastSeq - state.Msgs,
		Oldest:    state.FirstTime,
		Ahead:     ahead,
	}, ok, err
}

// Usage returns the log's current Usage, or the error of Current.
func (l *Log) Usage(ctx context.Context) (Usage, error) {
	info, err := l.info(ctx)
	if err != nil {
		return Usage{}, fmt.Errorf("state of %s: %w", l.addr, err)
	}

	u, _, err := usageOf(info)
	return u, err
}

// Usages returns the Usage of every stream whose retention can be parsed.
func (c *Client) Usages(ctx context.Context) ([]Usage, error) {
	streams, err := c.list(ctx, subjectPrefix+">")
	if err != nil {
		return nil, fmt.Errorf("list streams: %w", err)
	}

	var all []Usage
	for _, s := range streams {
		if u, ok, err := usageOf(s.info); ok && err == nil {
			u.Unavailable = s.unavailable
			all = append(all, u)
		}
	}
	return all, nil
}
