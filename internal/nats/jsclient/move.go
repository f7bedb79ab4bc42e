package jsclient

import (
	"context"
	"encoding/json"
	"slices"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/jitter"
)

// A server that is cut off from its cluster keeps its clients, so they must move to another one by themselves. On one
// connection an election looks the same, and a move would lose the replies of the writes that have waited for it. So a
// client moves only if the stream leader answers through another server, or the silence has outlasted an election.

// tryAnotherServer reconnects if another known server may reach the bucket's leader. Repeated moves back off to one a
// minute. stalled is how long the caller's request has waited since the last call.
func (a API) tryAnotherServer(ctx context.Context, stream string, stalled time.Duration) {
	isDue := a.Reach.outlastsElection(stalled) || bucket.IsShortLived(ctx) // a command's --timeout may end before that
	canMove := a.Conn.Opts.AllowReconnect && len(a.Conn.Servers()) > 1
	switch {
	case !canMove || !a.Reach.moveMayHelp():
	case isDue:
		a.moveUnlessAnswered(ctx, stream, stalled/8)
	case a.startProbe():
		go func() { // it outlasts the request, so that callers with short deadlines benefit too
			began, server := time.Now(), a.Conn.ConnectedServerId()
			if a.answersElsewhere(stream, server) && a.Conn.ConnectedServerId() == server {
				a.moveUnlessAnswered(context.Background(), stream, max(stalled/8, time.Since(began)))
			}
		}()
	}
}

// moveUnlessAnswered asks the leader once more before it reconnects, since an election may have just ended.
func (a API) moveUnlessAnswered(ctx context.Context, stream string, within time.Duration) {
	last, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	_, err := a.streamInfoOnce(last, stream, nil)
	if err != nil && ctx.Err() == nil && a.Conn.IsConnected() && a.Reach.startMove() {
		_ = a.Conn.ForceReconnect() // fails only on a closed connection
	}
}

// lastProbeKey is the key in natsperm.Local for the time of a connection's last probe of another server.
type lastProbeKey struct{}

// startProbe reports whether another server may be probed now. All buckets of a connection share the limit.
func (a API) startProbe() bool {
	const interval = 3 * time.Second
	shared, _ := natsperm.Local(a.Conn).LoadOrStore(lastProbeKey{}, new(atomic.Pointer[time.Time]))
	probedAt := shared.(*atomic.Pointer[time.Time])
	last := probedAt.Load()
	isDue := last == nil || time.Since(*last) >= interval
	return isDue && probedAt.CompareAndSwap(last, new(time.Now()))
}

// answersElsewhere reports whether the stream leader answers on a temporary connection to a server with another ID.
func (a API) answersElsewhere(stream, serverID string) bool {
	const dials = 2 // the first address may be down, or may lead to the same server
	url := a.Conn.ConnectedUrl()
	others := slices.DeleteFunc(a.Conn.ServerPool(), func(s nats.Server) bool { return s.URL.String() == url })
	jitter.Shuffle(others)
	for _, server := range others[:min(dials, len(others))] {
		nc, err := natsdial.Second(a.Conn, server, "probe")
		if err != nil {
			continue
		}
		if nc.ConnectedServerId() == serverID {
			nc.Close()
			continue
		}
		reply, err := nc.Request(a.Prefix+"STREAM.INFO."+stream, nil, ResendEvery/2)
		nc.Close()
		var info jetstream.StreamInfo
		return err == nil && json.Unmarshal(reply.Data, &info) == nil && info.Config.Name == stream && fromLeader(&info)
	}
	return false
}

func (r *Reach) moveMayHelp() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.replicated || r.cutOff
}

// outlastsElection notes a stalled request, and reports whether the leader has been silent for longer than an election.
func (r *Reach) outlastsElection(stalled time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if now.Sub(r.stalled.Ended) > MaxBackoff {
		r.stalled.Began = now.Add(-stalled)
	}
	r.stalled.Ended = now
	return now.Sub(r.stalled.Began) >= moveWait
}

// startMove reports whether a move is due, and counts it if so.
func (r *Reach) startMove() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.movedAt) < backoff.Double(time.Second, r.moves, MaxBackoff) {
		return false
	}
	r.moves, r.movedAt = r.moves+1, time.Now()
	return true
}
