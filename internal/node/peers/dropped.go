package peers

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/peerask"
	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
)

// This file keeps one service from hoarding the evicted rows of another, whose table drops them. A node learns of such
// a table from the offers of its peers. But a node that keeps no table makes no offer of rows, so there is also a
// question for kept.Offer.Dropped alone. Package follower removes the rows.

// answerForDropped adds a task that answers that question, while the bucket has a limit.
func (n *node) answerForDropped() {
	nc := n.JS.Conn()
	group := &membership{nc: nc, handle: func(m *nats.Msg) {
		// The sender chooses the reply's subject, which could be one that only this node may write to.
		if strings.HasPrefix(m.Reply, natsperm.ExportReply(n.Bucket)) {
			text, _ := json.Marshal(kept.Offer{Dropped: n.f.DroppedPatterns()}) // none of its types can fail
			peerask.SendAnswer(nc, m.Reply, text)
		}
	}}
	check := func(context.Context) (task.Next, error) {
		var subjects []string
		patterns := n.f.DroppedPatterns()
		if eviction.Of(n.f.Retention()).Bounded() {
			subjects = []string{peerask.Subject(n.Bucket, n.Bucket, n.f.LogCreated(), droppedGroup)}
		}
		queue := fmt.Sprintf("%.8x", sha256.Sum256([]byte(strings.Join(patterns, " "))))
		if queue != group.queue || !slices.Equal(subjects, group.subjects) {
			group.queue = queue
			group.join(subjects...)
		}
		group.renew()
		return task.After(base.LookEvery), nil
	}
	n.tasks.Add(task.Task{
		Name: "tell dropped tables", Do: check, Wake: []*task.Signal{&n.tasks.Changed}, Finish: func() { group.join() },
	})
}

// dropped returns the key patterns whose evicted rows some node drops.
func (p Peers) dropped(ctx context.Context) (patterns []string, _ error) {
	asked := p.question(droppedGroup, struct{}{})
	asked.Patience, asked.Window = replyTimeout, offerWindow
	_, err := asked.Ask(ctx, func(text []byte) bool {
		var o kept.Offer
		if json.Unmarshal(text, &o) == nil {
			patterns = append(patterns, o.Dropped...)
		}
		return false
	})
	return patterns, err
}

// The pause between two questions doubles from firstAskEvery up to lastAskEvery.
var (
	firstAskEvery = task.Pace{Least: time.Second, Share: 10 * time.Millisecond}
	lastAskEvery  = task.Pace{Least: 10 * time.Minute, Share: time.Second}
)

// dropping is the task that asks the question, and has the rows removed.
type dropping struct {
	*node
	// asks counts the questions, and askAt is the earliest time for the next.
	asks  int
	askAt time.Time

	// The next scan is due at scanAt, or once basis has changed and restUntil has passed.
	basis             droppingBasis
	scanAt, restUntil time.Time
}

// droppingBasis changes whenever a row may have to go before its age says so.
type droppingBasis struct {
	patterns string
	passes   uint64
	repair   any
	maxAge   time.Duration
	// first is the log's first revision, if that evicts by size.
	first uint64
}

// dropForPeers adds the task. It asks once at the start, and again if the store gets keys that it has no table for.
func (n *node) dropForPeers() {
	d := &dropping{node: n}
	n.tasks.Add(task.Task{Name: "drop the rows of peers' tables", Do: d.run, Wake: []*task.Signal{&n.tasks.Changed}})
}

func (d *dropping) run(ctx context.Context) (task.Next, error) {
	if s := d.f.Status(); !s.Hydrated || !s.IsWatching() || !d.f.KeepsEvictedRows() {
		return task.After(base.LookEvery), nil
	}
	d.ask(ctx)
	if len(d.f.DroppedByPeers()) == 0 {
		return task.After(base.LookEvery), nil
	}
	d.tellDropped()
	return task.After(base.LookEvery), d.scan(ctx)
}

func (d *dropping) ask(ctx context.Context) {
	hasReason := d.asks == 0 || d.f.HasUnknownKeys()
	if !hasReason || time.Now().Before(d.askAt) {
		return
	}

	patterns, err := d.peers().dropped(ctx)
	d.f.LearnDropped(patterns)
	pause := backoff.Double(d.tasks.Stretch(firstAskEvery), d.asks, d.tasks.Stretch(lastAskEvery))
	if isOutOfReach(err) {
		pause = max(pause, task.DeniedPause)
	}
	d.asks, d.askAt = d.asks+1, time.Now().Add(pace.Jitter(pause))
}

// scan has the follower remove the rows that are gone, if there may be some.
func (d *dropping) scan(ctx context.Context) error {
	if time.Now().Before(d.restUntil) {
		return nil
	}
	log, _ := d.f.Reading()
	basis := droppingBasis{
		patterns: strings.Join(d.f.DroppedByPeers(), " "), passes: d.passes.Load(), repair: d.f.Status().Repair,
		maxAge: log.Retention.MaxAge,
	}
	if eviction.Of(log.Retention).BySize() {
		basis.first = log.First
	}
	if basis == d.basis && time.Now().Before(d.scanAt) {
		return nil
	}

	began := time.Now()
	log.ServerTime = d.f.ServerTime()
	next, err := d.f.DropForPeers(ctx, log)
	d.restUntil = time.Now().Add(scanShare * time.Since(began))
	if err != nil {
		return err
	}

	// A row that is written from now on may have a short TTL.
	pause := min(lastAskEvery.Least, cmp.Or(log.Retention.MaxAge, lastAskEvery.Least))
	if !next.IsZero() {
		pause = min(pause, next.Sub(log.ServerTime))
	}
	d.basis, d.scanAt = basis, began.Add(pause)
	return nil
}
