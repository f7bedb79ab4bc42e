package diverge

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

const (
	// siteShare is how much more slowly than possible the nodes of one site list the origin, which serves many sites.
	siteShare = 5
	// longestAwaited limits that spread for a strict node's first comparison, since it is not ready meanwhile.
	longestAwaited = 10 * time.Second
	// A comparison that has failed is repeated after a pause that doubles. It is longer by retryShare for each node.
	firstRetry, lastRetry, retryShare = 2 * time.Second, 5 * time.Minute, 200 * time.Millisecond
	// A mirror that has parted is compared again, since later writes can end the difference.
	partedEvery, partedShare = time.Minute, 2 * time.Second
	// leastRest follows each comparison, so that waits can't keep the origin busy.
	leastRest = 50 * time.Millisecond
	// mostListed is the most messages that a wait compares one by one, unless the node has a reason for a comparison.
	mostListed = 1000
)

// Config is what a node needs to compare its mirror.
type Config struct {
	// Open finds the mirror's origin.
	Open func(context.Context) (Pair, error)
	// Permit returns the hint for a denied permission.
	Permit func() string
	// File keeps the results for the next start. If anything about it fails, that start compares all messages.
	File string
	// Strict sets State.Awaited until the first comparison, or until the node has warned that it can make none.
	Strict bool
	// Scoped disables the spot check of a wait. A node that receives only some keys can't see the pauses in the writes.
	Scoped bool
	Log    *slog.Logger
}

// record is the content of Config.File.
type record struct {
	Mirror int64 `json:"mirror"`
	// Compared stores State.Compared. No revision up to Checked has given a reason for a comparison.
	Compared uint64 `json:"compared"`
	Checked  uint64 `json:"checked"`
	Parted   string `json:"parted,omitempty"`
	Key      string `json:"key,omitempty"`
	Remedy   string `json:"remedy,omitempty"`
	// Unsure has the longest pauses since Compared whose last message the origin no longer had.
	Unsure unsure `json:"unsure,omitzero"`
}

// unsure is an array, so that records can be compared. Its unused elements are zero.
type unsure [mostPauses]pause

// checker is the task of a tracker.
type checker struct {
	Config
	tracker *Tracker
	tasks   *task.Group

	record, saved record
	pair          *Pair // nil until it is needed, and after a failure
	awaited       bool
	through       uint64 // of the last comparison
	err           error  // of the last comparison
	failures      int    // in a row

	due      time.Time // of the next comparison, or zero if there is no reason for one
	thorough bool      // that one begins at record.Compared
}

// Start adds the task that compares the mirror. On a bucket that is no mirror it sends no request.
func (t *Tracker) Start(g *task.Group, cfg Config) {
	c := &checker{Config: cfg, tracker: t, tasks: g, awaited: cfg.Strict}
	if text, err := os.ReadFile(cfg.File); err == nil && json.Unmarshal(text, &c.saved) == nil {
		c.record = c.saved
	}
	c.publish()
	g.Add(task.Task{Name: "compare mirror's messages", Do: c.attempt, Wake: []*task.Signal{&t.wake}})
}

func (c *checker) attempt(ctx context.Context) (task.Next, error) {
	r, info, received := c.tracker.take()
	defer func() {
		if ctx.Err() != nil { // those who have asked get no result
			return
		}
		c.publish()
		for _, done := range r.asked {
			close(done)
		}
	}()
	if !info.Mirror {
		return task.Next{}, nil
	}
	if id := info.Created.UnixNano(); id != c.record.Mirror {
		c.record, c.pair = record{Mirror: id}, nil
	}
	if r.rewound {
		c.record.Compared, c.record.Checked = 0, 0
	}
	if c.due.IsZero() && !r.doubt && info.Connected && c.spotCheckFails(ctx, &r, info, received) {
		r.doubt, r.thorough = true, true
	}
	c.thorough = c.thorough || r.thorough || len(r.asked) > 0
	if r.doubt {
		c.schedule(info)
	}
	if len(r.asked) == 0 && (c.due.IsZero() || time.Now().Before(c.due)) {
		return task.Next{At: c.due}, nil
	}
	c.compare(ctx)
	if c.err == nil {
		c.awaited = false
		return task.Next{At: c.due, Rest: leastRest}, nil
	}
	if isDenial(c.err) || c.failures >= warnAfter && info.Connected {
		c.awaited = false
	}
	return task.Next{At: c.due, Rest: firstRetry}, nil
}

func (c *checker) from() uint64 {
	if c.thorough {
		return c.record.Compared
	}
	return c.record.Checked
}

// schedule makes a comparison due. All nodes of a site get their reason at once, so they spread out.
func (c *checker) schedule(info kv.LogInfo) {
	messages := min(info.Last-min(c.from(), info.Last), info.Messages)
	spread := siteShare * pace.Listings(max(info.Consumers, c.tasks.Fleet.Nodes())-1, messages)
	if c.awaited {
		spread = min(spread, longestAwaited)
	}
	isWaiting := !c.due.IsZero() && c.err == nil && c.record.Parted == "" // it has its place among the nodes
	if c.err != nil && !isDenial(c.err) {
		c.failures = 0 // the failures of an outage say nothing about the time after it
	}
	if at := time.Now().Add(jitter.Below(spread + 1)); c.due.IsZero() || !isWaiting && at.Before(c.due) {
		c.due = at
	}
}

// spotCheckFails calls hasOtherMessage when it is due. If a wait would have to list many messages, it checks the
// pauses instead, and counts those messages as compared. It reports whether a full comparison is needed.
func (c *checker) spotCheckFails(ctx context.Context, r *reasons, info kv.LogInfo, received uint64) bool {
	written := received - min(c.record.Compared, received)
	stored := max(info.Messages, received-min(info.Last, received)) // info may be older than the last messages
	if len(r.asked) == 0 || c.Scoped || c.pair == nil || min(written, stored) <= mostListed {
		return r.routine && c.hasOtherMessage(ctx, r.pauses, received)
	}
	if c.hasLaterMessage(ctx, slices.Concat(r.pauses, c.record.Unsure[:])) {
		return true
	}
	c.record.Checked = max(c.record.Checked, received)
	c.record.Compared, c.record.Unsure = c.record.Checked, unsure{}
	return false
}

// hasOtherMessage reports whether the origin has another message before one of the pauses.
// If it has none, the mirror counts as checked up to received.
func (c *checker) hasOtherMessage(ctx context.Context, pauses []pause, received uint64) bool {
	if c.pair == nil {
		return false
	}
	all, err := readAll(ctx, c.pair.Origin.EntryAt, revisionsBefore(pauses))
	if err != nil {
		return true // a comparison is repeated until it succeeds
	}
	var seen protocol.LogSeen
	for i, p := range pauses {
		theirs := all[i]
		if theirs.Version.Seq() != p.After.Revision {
			c.record.Unsure = unsure(keepLongest(c.record.Unsure[:], p))
		} else if theirs.UnixNano != p.After.UnixNano {
			seen.Samples = append(seen.Samples, protocol.SampleDiffers)
		}
	}
	if protocol.LogIsSame(seen).Changed() {
		return true
	}
	c.record.Checked = max(c.record.Checked, received)
	return false
}

// hasLaterMessage replaces a long comparison for a wait. It reports whether the origin has a message that was written
// after a pause, at a revision before it, which the mirror has therefore skipped. Unlike hasOtherMessage, it also
// settles the pauses whose last message is gone.
func (c *checker) hasLaterMessage(ctx context.Context, pauses []pause) bool {
	all, err := c.pair.lastAtOrigin(ctx, 1, revisionsBefore(pauses)...)
	if err != nil {
		return true
	}
	for i, p := range pauses {
		theirs := all[i]
		isReplaced := theirs.Version.Seq() == p.After.Revision && theirs.UnixNano != p.After.UnixNano
		if isReplaced || theirs.UnixNano > p.After.UnixNano {
			return true
		}
	}
	return false
}

func revisionsBefore(pauses []pause) (revisions []uint64) {
	for _, p := range pauses {
		revisions = append(revisions, p.After.Revision)
	}
	return revisions
}

// compare runs a comparison, and plans the next one if there is a reason.
func (c *checker) compare(ctx context.Context) {
	from := c.from()
	result, err := c.run(ctx, from)
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		c.failed(err)
		return
	}
	was := c.record
	c.err, c.failures, c.due, c.thorough = nil, 0, time.Time{}, false
	c.through = result.Through
	c.record.Checked, c.record.Parted, c.record.Remedy = result.Mark, result.Parted, ""
	c.record.Key = result.Key
	if from <= was.Compared || result.Mark < was.Compared {
		c.record.Compared, c.record.Unsure = result.Mark, unsure{}
	}
	if result.Parted == "" {
		if was.Parted != "" {
			c.Log.Info("fold: the mirror no longer differs from its origin")
		}
		return
	}
	c.record.Remedy, c.thorough = c.pair.Remedy, true
	c.due = time.Now().Add(pace.Jitter(c.tasks.Stretch(task.Pace{Least: partedEvery, Share: partedShare})))
	if was.Parted == "" {
		c.Log.Error("fold: the mirror has diverged from its origin", "why", result.Parted, "hint", c.pair.Remedy)
	}
}

func (c *checker) run(ctx context.Context, from uint64) (Result, error) {
	if c.pair == nil {
		pair, err := c.Open(ctx)
		if err != nil {
			return Result{}, err
		}
		c.pair = &pair
	}
	return Compare(ctx, *c.pair, Result{Parted: c.record.Parted, Key: c.record.Key, Mark: from})
}

// warnAfter is the number of failures in a row that is more than a restart of the origin explains.
const warnAfter = 6

func (c *checker) failed(err error) {
	wasDenied := isDenial(c.err)
	c.pair, c.err, c.failures = nil, err, c.failures+1
	pause := c.tasks.Stretch(task.Pace{Least: backoff.Double(firstRetry, c.failures-1, lastRetry), Share: retryShare})
	if isDenial(err) {
		pause = max(pause, task.DeniedPause)
	}
	c.due = time.Now().Add(pace.Jitter(pause))
	if isDenial(err) && !wasDenied || c.failures == warnAfter && !wasDenied {
		c.Log.Warn("fold: this node can't check whether its mirror has diverged from its origin",
			"err", err, "hint", c.hint())
	}
}

func isDenial(err error) bool {
	var d interface{ Denied() bool }
	return errors.As(err, &d) && d.Denied()
}

// hint returns the advice for c.err.
func (c *checker) hint() string {
	if isDenial(c.err) {
		return c.Permit()
	}
	return "the node keeps trying; check that this site reaches the origin's API, " +
		"and that the origin has room for one more consumer"
}

// publish sets the tracker's state, and saves the record if it has changed.
func (c *checker) publish() {
	r := &c.record
	s := &State{Mirror: r.Mirror, Compared: r.Compared, Through: c.through, Parted: r.Parted, Awaited: c.awaited}
	if c.err != nil {
		s.Unchecked, s.Denied, s.Hint = c.err.Error(), isDenial(c.err), c.hint()
	}
	if s.Parted != "" {
		s.Hint = c.record.Remedy
	}
	c.tracker.state.Store(s)
	if c.record != c.saved && c.File != "" {
		text, _ := json.Marshal(c.record) // numbers and strings always encode
		if fileowner.WriteFile(c.File, text) == nil {
			c.saved = c.record
		}
	}
}
