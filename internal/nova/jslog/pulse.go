package jslog

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/runtime/protocol"
)

// pulseFor is how long the readers of a log share one answer of its leader.
const pulseFor = heartbeat * 3 / 4

// pulse is the latest answer of a replicated log's leader. A consumer sends heartbeats even if its server is cut off from
// the cluster or has stopped storing messages, so they are no sign of life by themselves.
type pulse struct {
	mu        sync.Mutex
	at        time.Time
	inContact bool   // the leader reaches a majority
	lastSeq   uint64 // of any message
	frame     uint64 // the log sequence of the newest frame
}

// newestFrame returns the log sequence of the newest frame, or false if no leader in contact with a majority answers within
// a heartbeat. However many readers call it, it asks once in pulseFor.
func (l *Log) newestFrame(ctx context.Context) (seq uint64, ok bool) {
	p := &l.pulse
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.at) < pulseFor {
		return p.frame, p.inContact
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), heartbeat) // other readers use the answer
	defer cancel()
	defer func() { p.at = time.Now() }()
	now, err := l.lookUp(ctx, l.name)
	if p.inContact = err == nil && inContact(now.CachedInfo()); !p.inContact {
		return 0, false
	}
	if lastSeq := now.CachedInfo().State.LastSeq; lastSeq != p.lastSeq {
		last, err := l.Last(ctx)
		if p.inContact = err == nil; p.inContact {
			p.lastSeq, p.frame = lastSeq, last.Seq
		}
	}
	return p.frame, p.inContact
}

func inContact(info *jetstream.StreamInfo) bool {
	if info.Cluster == nil {
		return true
	}
	silences := make([]int64, len(info.Cluster.Replicas))
	for i, r := range info.Cluster.Replicas {
		silences[i] = r.Active.Nanoseconds()
		if r.Active == 0 && !r.Current { // never in contact
			silences[i] = math.MaxInt64
		}
	}
	return protocol.LeaderInContact(info.Cluster.Leader != "", silences)
}
