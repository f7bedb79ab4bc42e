package kvwatch

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// This file judges a mirror that ends before a cursor. Its origin is asked only while the mirror is connected and has
// nothing to copy. So a site that is cut off, or is catching up, sends it no requests.

const (
	// The pause between the questions about one cursor starts at originPauseFirst, and doubles up to originPauseLast.
	originPauseFirst, originPauseLast = 15 * time.Second, 5 * time.Minute
	// originWait bounds one question.
	originWait = 5 * time.Second
)

// idleMirror records a time in which every check has found the mirror connected, with nothing to copy, at one revision.
type idleMirror struct {
	mu      sync.Mutex
	end     protocol.Position
	since   time.Time
	replies map[uint64]originReply // by cursor; nil if the mirror is not idle
}

// originReply is the result of the last question to the origin.
type originReply struct {
	answer settle.OriginAnswer
	err    error // why the answer is OriginUnknown
	asks   int
	next   time.Time
}

// observe records a check. It returns for how long the mirror has been idle, and the last reply about the cursor.
func (m *idleMirror) observe(log kv.LogInfo, cursor uint64) (_ time.Duration, _ originReply, idle bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !log.Connected || log.Lag > 0 {
		m.replies = nil
		return 0, originReply{}, false
	}
	if end := (protocol.Position{Log: log.Created.UnixNano(), Revision: log.Last}); m.replies == nil || m.end != end {
		m.end, m.since, m.replies = end, time.Now(), map[uint64]originReply{}
	}
	return time.Since(m.since), m.replies[cursor], true
}

func (m *idleMirror) keep(cursor uint64, r originReply) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.replies != nil {
		m.replies[cursor] = r
	}
}

// forget ends the record. The mirror may end at the same revision after another power cut.
func (m *idleMirror) forget(cursor uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, waited := m.replies[cursor]; waited {
		m.replies = nil
	}
}

// checkBehind returns a *settle.BehindError if a mirror that ends before the cursor is to be waited for.
// It returns nil if the log counts as rewound.
func (src *Source) checkBehind(ctx context.Context, req kv.OpenRequest, info *jetstream.StreamInfo) error {
	var seen settle.ShortMirror
	for _, s := range req.Known.Samples {
		found, err := src.find(ctx, s, info.State)
		if err != nil {
			return jsclient.AsBucketError(src.stream.Bucket, err)
		}
		seen.Differs = seen.Differs || found == protocol.SampleDiffers
	}
	log, cursor := src.stream.LogInfo(info), req.After.Revision()
	idleFor, reply, idle := src.idle.observe(log, cursor)
	if idle && !seen.Differs && !time.Now().Before(reply.next) {
		answer, err := src.askOrigin(ctx, req, info.Config.Mirror)
		if err == nil || reply.answer == settle.OriginUnknown { // a failure does not undo an answer
			reply.answer, reply.err = answer, err
		}
		reply.next = time.Now().Add(backoff.Shorten(backoff.Double(originPauseFirst, reply.asks, originPauseLast)))
		reply.asks++
		src.idle.keep(cursor, reply)
	}
	seen.Origin, seen.Idle = reply.answer, idleFor
	if !settle.MirrorIsBehind(seen) {
		return nil
	}
	return &settle.BehindError{
		Bucket: src.stream.Bucket, Cursor: cursor, Last: log.Last,
		Connected: log.Connected, Origin: reply.answer, Unasked: reply.err,
	}
}

// askOrigin checks the cursor and the samples of req against the stream that is mirrored.
func (src *Source) askOrigin(
	ctx context.Context, req kv.OpenRequest, mirror *jetstream.StreamSource,
) (settle.OriginAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, originWait)
	defer cancel()
	origin, err := src.bucket.OpenOrigin(ctx, mirror)
	if err != nil {
		return settle.OriginUnknown, err
	}
	req.Known.CreatedUnixNano = 0 // it is the mirror's
	switch _, answer, err := origin.checkLog(ctx, req, nil, false); {
	case answer.Changed():
		return settle.OriginLacks, nil
	case err == nil, errors.Is(err, kv.ErrCursorExpired):
		return settle.OriginHas, nil
	case errors.As(err, new(*settle.BehindError)): // the origin is a mirror too, and may regain them
		return settle.OriginHas, nil
	default:
		return settle.OriginUnknown, err
	}
}
