package peers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/nats/peerask"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file has the rule for a new store: if it knows of rows that it lacks, it waits for them. It knows from a node
// that holds the rows of an earlier bucket, from a marker, or from a peer that has begun to send some.

const (
	// survivorGrace is how much longer than the roster a survivor may take to reply. A tool that listens to all
	// subjects keeps the server from saying that there is none, and must not delay every new node by more.
	survivorGrace = 250 * time.Millisecond
	// slowLink is the round trip above which the link may be why the roster has not answered in time.
	slowLink = replyTimeout / 8
	// offerLasts is how long a new store waits for a peer that has made an offer, and then falls silent.
	offerLasts = time.Minute
	// noticeLimit is how long a running node may take to notice a new limit, and to begin making offers.
	noticeLimit = 20 * time.Second
	// maxLastGood limits the rejected keys for which a new store asks.
	maxLastGood = 100_000
)

// survey is what a new store has found out about its bucket.
type survey struct {
	// log is the bucket's creation time once the survey has found no survivor, and otherwise 0.
	log int64
	// holder is the last survivor that has held the store up, and heldAt when it last replied.
	holder survivor
	heldAt time.Time
	// refusableSince is when the node first found no peer with a table that has no choice.
	refusableSince time.Time
	// showsEviction is true if a marker or a peer says that the bucket has evicted rows, whatever its settings are.
	showsEviction bool
	// isMarked is true if a marker says so of one of the node's tables.
	isMarked bool
	// showsExpiry is true if a marker says that nodes keep the expired rows of one.
	showsExpiry bool
	// unexpired has the key patterns of the node's tables for which the roster has no such marker.
	unexpired []string
}

// surveyBucket asks for survivors and reads the markers, unless that has been done for this bucket. It returns why the
// store must wait.
func (x *filler) surveyBucket(ctx context.Context) error {
	log, _ := x.f.Reading()
	s, created := &x.survey, x.f.LogCreated()
	if s.log == created {
		return nil
	}
	wasHeld := !s.heldAt.IsZero()

	var r roster
	var unread error
	asking, stop := context.WithCancel(ctx)
	defer stop()
	read := make(chan struct{})
	go func() {
		defer close(read)
		began := time.Now()
		isCutOff := log.Mirror && !log.Connected // the roster is at the origin
		if !isCutOff || x.f.KeepsRows() {
			within, cancel := context.WithTimeout(ctx, replyTimeout)
			defer cancel()
			r, unread = x.readMarkers(within, log)
		}
		if !wasHeld {
			time.AfterFunc(survivorGrace+time.Since(began), stop)
		}
	}()
	heardOfTables := x.askForTables(ctx)
	question := peerask.ForHolders(x.Bucket, x.Domains().ofBucket(), created)
	survivors, hasKeeper := askSurvivors(asking, x.JS.Conn(), x.Bucket, question, replyTimeout)
	select {
	case <-heardOfTables:
	case <-asking.Done():
	}
	<-read

	if err := x.checkNotHeld(ctx, created, survivors); err != nil {
		return err
	}
	if unread != nil || wasHeld {
		// Unless the bucket answers, silence may come from an outage. And it may have been filled during the wait.
		began := time.Now()
		now, err := x.f.ReadLog(ctx)
		if err == nil && unread != nil && time.Since(began) > slowLink {
			r, unread = x.readMarkers(ctx, log)
			err = unread
		}
		if err == nil && wasHeld {
			err = x.f.WaitSettled(ctx, now.Last)
		}
		if err != nil {
			return errRetry
		}
	}
	if unread != nil && !x.f.KeepsRows() { // its server is down, which must not stop a fleet that evicts nothing
		x.Logger.Warn("fold: can't read the roster, so this node assumes that the bucket has never evicted rows",
			"bucket", x.Bucket, "err", unread)
	}

	if unread == nil {
		if err := x.refuseFirstNode(ctx, log); err != nil {
			return err
		}
	}

	isMarked := func(t kept.Table) bool { return len(r.Standing(t, x.scope)) > 0 }
	*s = survey{log: created, isMarked: slices.ContainsFunc(x.f.KeptTables(), isMarked)}
	for _, t := range x.f.KeptTables() {
		if t.OutlivesTTLs && isMarked(t.Expired()) {
			s.showsExpiry = true
		} else if unread == nil {
			s.unexpired = append(s.unexpired, t.Pattern)
		}
	}
	s.showsEviction = s.isMarked || hasKeeper
	x.f.RuleOutEarlierEviction(!s.showsEviction)
	return nil
}

// checkNotHeld returns a *HeldError if the store must wait for one of the survivors that have just replied, or for one
// that may be reconnecting.
func (x *filler) checkNotHeld(ctx context.Context, log int64, survivors []survivor) error {
	if !x.f.KeepsRowsOfLostBucket() { // a node that takes any new bucket as it is may be the one that refills it
		return nil
	}
	s, present := &x.survey, presentBucket{log: log, isOwn: kvstream.HasCreated(x.Log, log)}
	holder, isHeld := present.holder(ctx, x.JS, x.Bucket, survivors)
	if isHeld {
		s.holder, s.heldAt = holder, time.Now()
	} else if time.Since(s.heldAt) < aloneAfter {
		_, isHeld = present.holder(ctx, x.JS, x.Bucket, []survivor{s.holder})
	}
	if !isHeld {
		return nil
	}
	return &HeldError{bucket: x.Bucket, log: log, holder: s.holder, flags: x.flags()}
}

// refuseFirstNode makes Open fail if the node is the first to have a table that has not chosen what the log's limit
// means. Any other node must start, or an upgrade or a new limit would cause an outage. So it takes a definite answer:
// a node that may not ask, or that gets no reply, is not known to be the first.
func (x *filler) refuseFirstNode(ctx context.Context, log kv.LogInfo) error {
	unchosen := slices.Clone(x.f.Unchosen())
	if kept.CheckChoice(unchosen, log) == nil {
		return nil
	}

	// The nodes of other scopes count too.
	offers, end, err := x.peers().offers(ctx, offerQuestion{Prefixes: []string{""}}, func(o *kept.Offer) bool {
		isOffered := func(t kept.Table) bool { return slices.Contains(o.Kept, kept.Shape(t.Pattern)) }
		unchosen = slices.DeleteFunc(unchosen, isOffered)
		return len(unchosen) == 0
	})
	hasFailed := func(o *kept.Offer) bool { return o.Error != "" }
	if err != nil || end == peerask.Silence || len(unchosen) == 0 || slices.ContainsFunc(offers, hasFailed) {
		return nil
	}

	r, err := readRoster(ctx, x.JS, log, func(key string) bool {
		return kept.MarkerMayConcern(key, unchosen, []string{""})
	})
	unchosen = slices.DeleteFunc(unchosen, func(t kept.Table) bool { return len(r.Standing(t, []string{""})) > 0 })
	refusal := kept.CheckChoice(unchosen, log)
	isCutOff := r.IsDenied && log.Mirror && !log.Connected // a marker may stand at the origin
	if err != nil || refusal == nil || isCutOff {
		return nil
	}

	// A running node makes offers only once it has noticed the limit, which may be new.
	if x.survey.refusableSince.IsZero() {
		x.survey.refusableSince = time.Now()
	}
	if log, err = x.f.ReadLog(ctx); err != nil {
		return errRetry
	}
	if log.Consumers > 1 && time.Since(x.survey.refusableSince) < noticeLimit {
		return refusal
	}
	if x.Refuse(refusal) {
		return errRetry
	}
	return nil
}

// errRetry is a failure that the follower reports, or that passes by itself.
var errRetry = errors.New("the bucket does not answer")

// checkNothingLacks returns a *lackError if the store must wait.
func (x *filler) checkNothingLacks(ctx context.Context, a *follower.Attempt) error {
	mayLack := func(prefix string) bool { return a.Over(prefix).Before != 0 }
	evicts := x.f.KeepsRows() || x.survey.showsEviction
	if !evicts || a.UpTo(x.scope) == 0 {
		return nil
	}
	lack := &lackError{bucket: x.Bucket, flags: x.flags(), cause: x.search.failure}
	isOffered := x.search.failure != nil && time.Since(x.search.offeredAt) < offerLasts
	const text = "another node may have rows that the bucket has evicted, and gets %v to send them"
	offered := fmt.Sprintf(text, offerLasts)
	if !slices.ContainsFunc(x.scope, mayLack) { // it has the rows of an artifact or a peer, and only a later gap
		if !isOffered {
			return nil
		}
		lack.what, lack.isUnmarked = offered, true
		return lack
	}

	// A marker may have been written during the load.
	log, _ := x.f.Reading()
	r, err := x.readMarkers(ctx, log)
	if err != nil {
		lack.what, lack.cause = "the roster says whether other nodes keep evicted rows, and can't be read", err
		return lack
	}
	if t, lacks := r.Lacked(x.markedTables(), x.scope, a.Missed); lacks {
		lack.what = fmt.Sprintf("other nodes have kept rows with keys like %q that the bucket has evicted, "+
			"and this node lacks them", t.Pattern)
		return lack
	}

	isGivenUp := r.GivenUp >= a.Before
	switch {
	case isGivenUp:
		return nil
	case a.Shown:
		lack.what = "another node has begun to send the rows that the bucket has evicted, and this node lacks the rest"
	case isOffered:
		lack.what = offered
	default:
		return nil
	}
	lack.isUnmarked = true
	return lack
}

// hold keeps the store waiting for a reason, and returns when to ask again.
func (x *filler) hold(ctx context.Context, why error) task.Next {
	x.nextAt = time.Now().Add(pace.Jitter(x.tasks.Stretch(lackEvery)))
	if why != errRetry && ctx.Err() == nil {
		was := x.f.Lack()
		isNews := was == nil || failure.Hint(was) != failure.Hint(why)
		if isNews && !errors.Is(why, kept.ErrNoChoice) { // Open or the node's status reports that
			x.Logger.Warn("fold: this node waits for rows, and is not ready", "bucket", x.Bucket, "why", why,
				"hint", failure.Hint(why))
		}
		x.f.SetLack(why)
	}
	return task.Next{At: x.nextAt}
}

// takeLastGood asks for the values that the peers serve in place of those that the store has rejected. It makes one
// try, since a node that is alone would reject those keys too.
func (x *filler) takeLastGood(ctx context.Context, a *follower.Attempt) {
	keys, err := x.rejectedKeys(ctx)
	if len(keys) == 0 || err != nil { // the fold reports a store that fails
		return
	}

	offers, _, _ := x.peers().offers(ctx, offerQuestion{Prefixes: x.scope, AsOf: a.AsOf}, x.coversAll)
	for _, o := range offers {
		prefixes := x.covered(o)
		if x.sharedTables(o) == 0 || len(prefixes) == 0 {
			continue
		}
		if pass, err := a.BeginPass(o, prefixes, true); err == nil {
			p := &paging{filler: x, pass: pass, peer: o}
			_ = p.takeKeys(ctx, keysUnder(prefixes, keys))
			pass.Close()
		}
	}
}

// keysUnder returns the keys that begin with one of the prefixes.
func keysUnder(prefixes, keys []string) []string {
	isElsewhere := func(key string) bool { return len(kept.Overlap(prefixes, []string{key})) == 0 }
	return slices.DeleteFunc(slices.Clone(keys), isElsewhere)
}

// rejectedKeys returns the keys of the kept tables that have a rejected value, and no good one.
func (x *filler) rejectedKeys(ctx context.Context) (keys []string, err error) {
	err = x.eachUnserved(ctx, "", func(key string) (bool, error) {
		keys = append(keys, key)
		return len(keys) < maxLastGood, nil
	})
	return keys, err
}

// eachUnserved visits those of such keys that have a prefix.
func (x *filler) eachUnserved(ctx context.Context, prefix string, visit func(key string) (more bool, _ error)) error {
	rows, rejected := x.f.Store(), store.WithPrefix(layout.RejectionPrefix(prefix))
	return store.Each(ctx, rows, rejected, func(it store.Iterator) (bool, error) {
		key := store.NATSKey(it.Key())
		lastGood, _, err := layout.LastGood(rows, key)
		if err != nil || lastGood != nil || !x.f.StoresRow(key) || kv.ValidKey(key) != nil {
			return true, err
		}
		return visit(key)
	})
}

// lackError says why a new store waits for evicted rows.
type lackError struct {
	what          string
	bucket, flags string
	// cause is why they have not come, or nil if no node has offered them.
	cause error
	// isUnmarked is true if only this store knows of them.
	isUnmarked bool
}

func (e *lackError) Error() string {
	if e.cause == nil {
		return e.what + ": no running node offers all of them"
	}
	return fmt.Sprintf("%s: %v", e.what, e.cause)
}

// Hint returns advice for the operator.
func (e *lackError) Hint() string {
	keep := "start a node that has them, and give its NATS user the role exporter"
	if isOutOfReach(e.cause) {
		keep = "give this node's NATS user the role restorer"
	}
	giveUp := "run `fold confirm --bucket " + e.bucket + e.flags + "`"
	if e.isUnmarked {
		giveUp = "start this node again with an empty directory"
	}
	return "to keep the rows, " + keep + ", or run `fold confirm \"$STORE\"" + e.flags + "` with the directory of a " +
		"stopped node that has them, or of an imported backup; to give them up, " + giveUp +
		"; if rows should end when the bucket evicts them, set on_age_out: ON_AGE_OUT_DROP on their tables"
}
