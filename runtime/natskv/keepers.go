package natskv

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/peerask"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/runtime/kv"
)

// This file implements kept.Nodes.

var _ kept.Nodes = bulkLog{}

// keepers is what the writers of a bucket have learned about the nodes that keep its evicted rows.
type keepers struct {
	mu sync.Mutex
	// search is that of HasKeeper, or nil.
	search *keeperSearch
	// markers are those that Pause has read. The pause lasts until resumeAt.
	markers  kept.Markers
	resumeAt time.Time
}

// keeperSearch is for one connection to a server. found is set before done is closed.
type keeperSearch struct {
	reconnects uint64
	done       chan struct{}
	found      bool
}

func (l bulkLog) HasLimit(ctx context.Context) (bool, error) {
	if err := l.b.ready(ctx); err != nil {
		return false, err
	}
	config := &l.b.stream.Settings.Load().Config
	return config.MaxAge > 0 || kvstream.DiscardsOld(config), nil
}

// HasKeeper waits for at most half of the time that ctx has left, since the write needs the rest.
func (l bulkLog) HasKeeper(ctx context.Context) bool {
	k, reconnects := &l.b.keepers, l.b.api.Conn.Stats().Reconnects
	k.mu.Lock()
	if k.search == nil || k.search.reconnects != reconnects {
		k.search = &keeperSearch{reconnects: reconnects, done: make(chan struct{})}
		go func(s *keeperSearch) {
			s.found = l.findKeeper(context.WithoutCancel(ctx))
			close(s.done)
		}(k.search)
	}
	search := k.search
	k.mu.Unlock()

	select {
	case <-search.done:
		return search.found
	default:
	}
	halfway, cancel := bucket.WithHalfTheTime(ctx)
	defer cancel()
	select {
	case <-search.done:
		return search.found
	case <-halfway.Done():
		return false
	}
}

// findKeeper asks the nodes, and then the roster. On an ordinary bucket no node listens, which the server tells.
func (l bulkLog) findKeeper(ctx context.Context) bool {
	nc, log := l.b.api.Conn, l.b.stream.LogInfo(l.b.stream.Settings.Load().StreamInfo)
	natsperm.Expect(nc, natsperm.SurvivorAsk(log.Bucket), natsperm.SurvivorReply(log.Bucket))
	domain := cmp.Or(jsapi.Domain(jsapi.Prefix(l.b.js)), nc.ConnectedDomain())
	question := peerask.ForHolders(log.Bucket, domain, log.Created.UnixNano())
	isKeeper := func(m *nats.Msg) bool { return string(m.Data) == peerask.KeepsEvicted }
	if end, _ := peerask.Request(ctx, nc, question, nodePatience, isKeeper); end == peerask.Answered {
		return true
	}

	ctx, cancel := context.WithTimeout(ctx, nodePatience)
	defer cancel()
	markers, _ := l.readMarkers(ctx, log) // a roster that is down must not stop the writers of an ordinary bucket
	return markers.StandForEvicted()
}

func (l bulkLog) readMarkers(ctx context.Context, log kv.LogInfo) (kept.Markers, error) {
	natsperm.Expect(l.b.api.Conn, sidebucket.Roster.Stream(log.Bucket), "."+sidebucket.Roster.Bucket(log.Bucket)+".")
	all := func(string) bool { return true }
	set := sidebucket.Of(l.b.js, log.Bucket, natsperm.Request)
	read, err := set.ReadRoster(ctx, log, kept.MarkerPrefix(log.Created.UnixNano()), all)
	markers, _ := kept.ParseMarkers(read.Values(), log)
	return markers, err
}

// An Asker waits firstPatience for an answer, and laterPatience once a group was silent. Every group is silent beside a
// tool that subscribes to all subjects.
const firstPatience, laterPatience = 1500 * time.Millisecond, 400 * time.Millisecond

// A question for at most fewKeys is repeated keyResends times.
const fewKeys, keyResends = 16, 6

func (l bulkLog) Asker(log kv.LogInfo, tables []string) kept.Ask {
	asked := peerask.Question{Conn: l.b.api.Conn, Bucket: log.Bucket, Header: nats.Header{}, Patience: firstPatience}
	if len(tables) > 0 {
		asked.Header.Set(kept.KeepsHeader, strings.Join(tables, " "))
	}
	natsperm.Expect(asked.Conn, natsperm.ExportAsk(log.Bucket), natsperm.ExportReply(log.Bucket))

	return func(ctx context.Context, q *kept.Question) (kept.Answer, error) {
		asked, failure := asked, kept.ErrNoAnswer
		asked.Text, _ = json.Marshal(q)              // none of its types can fail
		if n := len(q.Keys); n > 0 && n <= fewKeys { // a write waits, and the answer is cheap
			asked.Resends = keyResends
		}
		for _, group := range []string{kept.RowsOfComplete, kept.RowsOfAny, kept.RowsOfScopes} {
			var answer kept.Answer
			var malformed error
			asked.Subject = peerask.Subject(log.Bucket, log.Bucket, log.Created.UnixNano(), group)
			end, err := asked.Ask(ctx, func(text []byte) bool {
				malformed = json.Unmarshal(text, &answer)
				return true
			})
			switch {
			case ctx.Err() != nil:
				return kept.Answer{}, ctx.Err()
			case err != nil, malformed != nil:
				return kept.Answer{}, fmt.Errorf("%w: %w", kept.ErrNoAnswer, cmp.Or(err, malformed))
			case end == peerask.Answered && answer.Error == "":
				return answer, nil
			case end == peerask.Answered:
				failure = fmt.Errorf("%w: %s", kept.ErrNoAnswer, answer.Error)
			case end == peerask.Silence:
				asked.Patience = laterPatience
			}
		}
		return kept.Answer{}, failure
	}
}

// waitedShare is the inverse of the share of its time for which a writer waits for silent nodes.
const waitedShare = 20

func (l bulkLog) Pause(ctx context.Context, log kv.LogInfo, failure error, took time.Duration) (kept.Markers, error) {
	if markers, isPaused := l.Paused(); isPaused {
		return markers, nil
	}
	began := time.Now()
	markers, err := l.readMarkers(ctx, log)
	if err != nil {
		return markers, err
	}
	pause := min(max(waitedShare*(took+time.Since(began)), pauseIfNobody), pauseIfSilent)
	if errors.Is(failure, nats.ErrPermissionViolation) {
		pause = pauseIfDenied
	}

	k := &l.b.keepers
	k.mu.Lock()
	defer k.mu.Unlock()
	k.markers, k.resumeAt = markers, time.Now().Add(pause)
	return markers, nil
}

func (l bulkLog) Paused() (kept.Markers, bool) {
	k := &l.b.keepers
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.markers, time.Now().Before(k.resumeAt)
}
