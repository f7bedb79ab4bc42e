package peers

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
)

// This file decides when a node asks its peers for the evicted updates that it may have missed. It asks after its first
// load and after each loss, and goes on asking for as long as it has a doubt. pass.go takes the rows, and newstore.go
// says when a new store may start.

var (
	// lackEvery is how often a new store that waits asks again. A thousand such nodes ask 200 times a second.
	lackEvery = task.Pace{Least: time.Second, Share: 5 * time.Millisecond}
	// doubtEvery is the time to which the pause of another node grows.
	doubtEvery = task.Pace{Least: 30 * time.Second, Share: 100 * time.Millisecond}
)

const (
	// confirmEvery is how often a node with a doubt looks whether fold confirm ends it.
	confirmEvery = time.Second
	// loadAttempts limits the attempts of a new store that misses further updates during each.
	loadAttempts = 3
)

// filler is the task that gets rows from the peers.
type filler struct {
	*node
	scope []string
	// nextAt is when the node asks again unless it has a new loss. asks counts the attempts since the last one.
	nextAt time.Time
	asks   int

	survey survey
	tables peerTables
	search search
	giveUp giveUp
}

func (n *node) fill() {
	x := &filler{node: n, scope: kept.PrefixesOf(n.f.Scope())}
	n.tasks.Add(task.Task{
		Name: "get rows from peers", Do: x.run, Wake: []*task.Signal{&n.tasks.Changed, &n.announced},
		Finish: x.search.dropPass,
	})
}

func (x *filler) run(ctx context.Context) (task.Next, error) {
	s := x.f.Status()
	if !s.IsWatching() {
		return task.Next{}, nil
	}
	if x.isAnnounced.Swap(false) || (s.Filling && !s.AwaitsRows) {
		x.nextAt, x.asks = time.Time{}, 0
	}
	if s.AwaitsRows && time.Now().Before(x.nextAt) {
		return task.Next{At: x.nextAt}, nil
	}
	if s.AwaitsRows { // this runs beside the load
		if err := x.surveyBucket(ctx); err != nil {
			return x.hold(ctx, err), nil
		}
	}
	if s = x.f.Status(); !s.Loaded {
		return task.Next{}, nil
	}
	if s.AwaitsRows {
		if err := x.compareTables(ctx); err != nil {
			return x.hold(ctx, err), nil
		}
	}
	if err := x.checkGapForTTLs(ctx); err != nil {
		return task.After(base.LookEvery), err
	}
	s = x.f.Status()
	isConfirmed := !s.AwaitsRows && x.isConfirmed(&s)
	if !s.AwaitsRows && !isConfirmed && !x.hasDoubt(&s) {
		if s.PendingAudit.Why != 0 { // a sign of a purge, or a new limit, sends no signal
			return task.After(base.LookEvery), nil
		}
		return task.Next{}, nil
	}

	var err error
	switch {
	case isConfirmed:
		err = x.confirm(ctx)
	case !time.Now().Before(x.nextAt):
		err = x.attempt(ctx)
		x.asks++
		x.nextAt = time.Now().Add(pace.Jitter(x.pause()))
	}
	if lack, waits := errors.AsType[*lackError](err); waits {
		return x.hold(ctx, lack), nil
	}
	if err != nil || s.AwaitsRows {
		x.nextAt = time.Time{}
		return task.Next{At: time.Now(), Rest: base.Rest}, err
	}
	return task.Next{At: time.Now().Add(min(confirmEvery, time.Until(x.nextAt))), Rest: base.Rest}, nil
}

// checkGapForTTLs asks whether a TTL may have ended in a gap, if the node has assumed that the log has none.
func (x *filler) checkGapForTTLs(ctx context.Context) error {
	upTo := x.f.UncheckedGap()
	if upTo == 0 {
		return nil
	}
	x.withoutListening(func() { x.askForTTLs(ctx, upTo) })
	if err := x.f.EndUncheckedGap(ctx, upTo); err != nil {
		return err
	}
	x.nextAt = time.Time{}
	return nil
}

// askForTTLs tells the follower if a peer has seen a TTL up to a revision. It makes one try.
func (x *filler) askForTTLs(ctx context.Context, upTo uint64) {
	if x.f.HasSeenTTL() || time.Since(x.search.deniedAt) < task.DeniedRetry {
		return
	}
	sawTTL := func(o *kept.Offer) bool { return o.SawTTL }
	offers, _, err := x.peers().offers(ctx, offerQuestion{Prefixes: x.scope, AsOf: upTo}, sawTTL)
	if isOutOfReach(err) {
		x.search.deniedAt = time.Now()
	}
	if slices.ContainsFunc(offers, sawTTL) {
		x.f.NoteTTL()
	}
}

// learnsOfExpiredRows reports whether a new store must allow for expired rows, although its load has had no TTL.
func (x *filler) learnsOfExpiredRows(ctx context.Context, a *follower.Attempt) bool {
	outlivesTTLs := func(t kept.Table) bool { return t.OutlivesTTLs }
	log, _ := x.f.Reading()
	mayHaveExpired := eviction.Of(log.Retention).Bounded() && log.Markers.MessageTTL && !log.Retention.Complete
	if !mayHaveExpired || !slices.ContainsFunc(x.f.KeptTables(), outlivesTTLs) {
		return false
	}
	if x.survey.showsExpiry {
		x.f.NoteTTL()
	}
	x.askForTTLs(ctx, a.AsOf)
	return x.f.HasSeenTTL() && a.UpTo(x.scope) != 0
}

// hasDoubt reports whether a peer's rows could help a store that has been released.
func (x *filler) hasDoubt(s *follower.Status) bool {
	hasGap := x.f.PurgeSeen() != 0 && s.PendingAudit.Why != 0
	hasMissed := s.Filling || layout.Doubt(s.PendingAudit) != 0 || s.Unconfirmed > 0
	return (hasMissed || hasGap) && x.f.KeepsRows()
}

// pause returns the time until a node that has a doubt asks again.
func (x *filler) pause() time.Duration {
	if isOutOfReach(x.search.failure) {
		return task.DeniedPause
	}
	return backoff.Double(x.tasks.Stretch(lackEvery), x.asks-1, x.tasks.Stretch(doubtEvery))
}

// attempt takes what the peers have. It returns a *lackError if a new store must go on waiting.
func (x *filler) attempt(ctx context.Context) (err error) {
	var a *follower.Attempt
	for range loadAttempts {
		if a, err = x.f.BeginAttempt(ctx); err != nil {
			return err
		}
		if !x.f.KeepsRows() && !x.survey.showsEviction {
			break
		}
		if err := a.Settle(ctx); err != nil {
			return err
		}
		passes := x.passes.Load()
		if err := x.takeRows(ctx, a); err != nil {
			return err
		}
		if !a.AwaitsRows || a.IsCurrent() || x.passes.Load() == passes {
			break
		}
	}

	if a.AwaitsRows {
		if err := x.checkNothingLacks(ctx, a); err != nil {
			return err
		}
		x.takeLastGood(ctx, a)
		x.compareVerdicts(ctx, a)
	}
	if err := x.acceptGaps(ctx, a); err != nil {
		return err
	}
	if a.AwaitsRows {
		x.listen(true)
	}
	x.search.dropPass()
	if x.f.Lack() != nil {
		x.Logger.Info("fold: this node no longer waits for rows", "bucket", x.Bucket)
	}
	if !a.AwaitsRows {
		defer x.listen(false) // the groups go by the doubt, which may have ended
	}
	return a.End(ctx)
}

// takeRows asks for what the log's present state does not rule out.
func (x *filler) takeRows(ctx context.Context, a *follower.Attempt) error {
	learnsOfLimit := x.survey.showsEviction && !x.f.KeepsEvictedRows()
	if a.AwaitsRows && (learnsOfLimit || x.learnsOfExpiredRows(ctx, a)) {
		if err := a.NoteEviction(ctx); err != nil {
			return err
		}
	}
	log, _ := x.f.Reading()
	if x.f.Status().Filling {
		var err error
		if log, err = x.f.ReadLog(ctx); err != nil {
			return err
		}
		if err := a.Narrow(ctx, x.evictedUpTo(log)); err != nil {
			return err
		}
	}

	if err := x.askPeers(ctx, a, log); err != nil {
		return err
	}
	if x.isFirstNode(a, log) {
		return a.Narrow(ctx, 0)
	}
	return nil
}

// isFirstNode reports whether nothing suggests that a young log has evicted a row. Without this rule, one overwrite in
// a new bucket would make its first nodes report missing rows.
func (x *filler) isFirstNode(a *follower.Attempt, log kv.LogInfo) bool {
	return a.AwaitsRows && x.search.isAlone && !x.survey.showsEviction && eviction.TooYoungToEvict(log)
}

// evictedUpTo returns a revision after which the log has evicted nothing.
func (x *filler) evictedUpTo(log kv.LogInfo) uint64 {
	if x.f.Policy(log.Retention).ListsAllRows() && !x.survey.showsEviction {
		return 0
	}
	return eviction.UpTo(log)
}
