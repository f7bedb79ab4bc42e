package exports

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/shell"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact/rounds"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// This file decides whether this node replaces the newest artifact. rounds.Scheduler says when that is due.

const (
	// The interval between the fleet's exports is within these bounds. Each node looks every minPeriod, or less often
	// in a large fleet, which then looks once for each lookShare.
	minPeriod, maxPeriod, lookShare = time.Minute, time.Hour, time.Second
	// retryShare replaces lookShare after a failure: ten looks a second if every node has one.
	retryShare = 100 * time.Millisecond
	// deniedFor is how long a node without the role exporter leaves a due export to its peers before it reports that.
	deniedFor = 3 * minPeriod
)

// role is the log and the doubt with which a node exports. It is zero if the node is no exporter now.
type role struct {
	log int64
	// doubt is the revision up to which the node may lack evicted updates, or 0.
	doubt uint64
	// hasSkipped is kept.Missed.Skipped.
	hasSkipped bool
}

// exporter runs a node's export rounds.
type exporter struct {
	*Artifacts
	fold     *runtime.Fold
	local    store.Store
	schedule *rounds.Scheduler
	// info is the log's state at the schedule's last look.
	info kv.LogInfo

	was      role      // at the last check
	lookAt   time.Time // when a round is next considered
	tested   bool      // the store has passed its self-test
	timeouts int       // rounds in a row that were too slow for their lease
	// deniedAt is when the node first lacked the rights for the round that is due, or zero.
	deniedAt time.Time
	// isRestorer is true once it has lacked the rights to remove artifacts.
	isRestorer bool
	// notEnlarged is when the node last failed to enlarge the store.
	notEnlarged time.Time
}

// Export takes part in the export rounds, until f is closed. local is the store of f.
func (a *Artifacts) Export(f *runtime.Fold, local store.Store) {
	e := &exporter{Artifacts: a, fold: f, local: local}
	e.fold.ReportArtifact(time.Time{}, 0, false)
	g := core.Tasks(f)
	a.downloads.attach(g)
	g.Add(task.Task{Name: "export", Part: failure.Export, Do: e.check, Wake: []*task.Signal{&g.Changed}})
}

// role returns the zero value for a node whose rows are not whole, that has yet to ask its peers for what it has
// missed, that can't catch up, or that drops evicted rows.
func (e *exporter) role() role {
	isFilling := core.Follower(e.fold).Status().Filling
	if isFilling || e.fold.Barred(condition.Export) != nil || e.fold.Cursor().Revision() == 0 {
		return role{}
	}
	facts, err := layout.FactsOf(e.local)
	if err != nil || facts.Mirror { // the fold reports a store that fails
		return role{}
	}
	missed, err := kept.ReadRecord(e.local, facts)
	if err != nil {
		return role{}
	}
	return role{facts.Log.CreatedUnixNano, layout.Doubt(facts.Audit), missed.Skipped}
}

// check considers a round when that is due, and soon after the node's role has changed.
func (e *exporter) check(ctx context.Context) (task.Next, error) {
	g, own := core.Tasks(e.fold), e.role()
	e.endDownloads()
	if own != e.was { // many nodes start or recover together
		e.was = own
		e.lookAt = time.Now().Add(jitter.Below(g.Stretch(task.Pace{Least: time.Second, Share: pace.Poll})))
	}
	if own.log == 0 || e.fold.Barred(condition.BeginExport) != nil { // not every condition ends with a signal
		return task.Next{At: time.Now().Add(base.LookEvery), Rest: base.Rest}, task.ErrSkipped
	}
	if time.Now().Before(e.lookAt) {
		return task.Next{At: e.lookAt, Rest: base.Rest}, task.ErrSkipped
	}

	again, err := e.consider(ctx, own)
	if e.downloads.failing(takingTurn) {
		e.checkTurns(ctx)
	}
	isFailing := err != nil || e.downloads.failing(takingTurn)
	e.lookAt = time.Now().Add(pace.Jitter(nextLook(again, isFailing, g.Fleet.Nodes())))
	return task.Next{At: e.lookAt, Rest: base.Rest}, err
}

// endDownloads removes the files and the failures of a download that the node no longer needs.
func (e *exporter) endDownloads() {
	s := core.Follower(e.fold).Status()
	isLive := s.Hydrated && s.IsWatching()
	if e.downloads.follow(isLive, layout.Doubt(s.PendingAudit) != 0) {
		e.dropDownload()
	}
}

// nextLook returns the time until a node considers a round. again is the result of consider. A failure is reported
// until a look succeeds, so the next look comes sooner after one.
func nextLook(again time.Duration, failing bool, nodes int) time.Duration {
	if failing {
		return pace.Interval(cmp.Or(again, minLease), retryShare, nodes)
	}
	return pace.Interval(cmp.Or(again, minPeriod), lookShare, nodes)
}

// checkTurns creates the turns' bucket if it is missing, and reports whether turns can be taken.
func (e *exporter) checkTurns(ctx context.Context) {
	if done, ok := e.tryTurn(ctx); ok {
		done()
	}
}

// consider runs a round if one is due and this node may run it. again, if not 0, is when another look is worthwhile.
func (e *exporter) consider(ctx context.Context, own role) (again time.Duration, err error) {
	if err := e.checkStore(ctx); err != nil {
		return 0, err
	}
	outlook, err := e.look(ctx)
	if errors.As(err, new(logError)) || (err == nil && transport.End(e.info).Log != own.log) {
		return minLease, nil // the fold reports it
	} else if err != nil {
		return 0, err
	}
	core.Tasks(e.fold).Fleet.Saw(e.info.Consumers)

	n := newestOf(outlook.Newest, outlook.HasNewest, own.log)
	isGone := e.removed(ctx, e.own, n) || e.Source.damage(n.name) != nil
	isWorse := n.at.Log != own.log || (n.doubt != 0 && own.doubt == 0)
	isDue := isGone || isWorse || !time.Now().Before(outlook.Next)
	e.fold.ReportArtifact(n.created, n.at.Revision, isDue)
	if err := e.giveWay(ctx, own, n); err != nil || !isDue {
		e.deniedAt = time.Time{}
		return min(max(time.Until(outlook.Next), time.Second), minPeriod), err
	}

	if own.hasSkipped {
		return 0, skippedError{dir: e.Dir}
	}
	if isUsable := !isGone && n.restores(e.info); !protocol.ExportImproves(own.doubt, n.doubt, isUsable) {
		return 0, nil
	}
	within, cancel := context.WithTimeout(ctx, minLease)
	defer cancel()
	if e.fold.WaitApplied(within, kv.Revision(e.info.Last)) != nil { // as while it reads a log that it has adopted
		return minLease, nil
	}

	again, err = e.round(ctx, own, n)
	if !lacksRole(err) {
		e.deniedAt = time.Time{}
		return again, err
	}
	// It is not meant to export, which is no failure if a peer does.
	e.deniedAt, e.isRestorer = cmp.Or(e.deniedAt, time.Now()), true
	if mayHavePeers := e.info.Consumers > 1; mayHavePeers && time.Since(e.deniedAt) < deniedFor {
		return 0, nil
	}
	return 0, err
}

// look reads the newest artifact's pointer and the log.
func (e *exporter) look(ctx context.Context) (_ rounds.Outlook, err error) {
	if e.schedule == nil {
		r, err := e.newRound(minLease, e.fold.Export)
		if err != nil {
			return rounds.Outlook{}, err
		}
		r.Live = e.readLog
		e.schedule, err = rounds.NewScheduler(rounds.SchedulerOptions{Round: r, Least: minPeriod, Most: maxPeriod})
		if err != nil {
			return rounds.Outlook{}, err
		}
	}

	outlook, err := e.schedule.Look(ctx)
	if e.isMissing(err) && !errors.As(err, new(logError)) {
		return rounds.Outlook{}, nil
	}
	return outlook, err
}

// logError is a failure to read the data bucket, which the fold reports.
type logError struct{ error }

func (e logError) Unwrap() error { return e.error }

func (e *exporter) readLog(ctx context.Context) (_ kv.LogInfo, err error) {
	if e.info, err = e.Log.Info(ctx); err != nil {
		return e.info, logError{err}
	}
	return e.info, nil
}

// skippedError means that an export would replace what may be the only copy of some rows.
type skippedError struct{ dir string }

func (skippedError) Error() string {
	return "this node could not restore the newest artifact, and no peer has sent its rows, so it does not replace it"
}

// Hint returns advice for the operator.
func (e skippedError) Hint() string {
	return fmt.Sprintf("start a node that has the rows, or one with an empty directory, which restores the artifact; "+
		"to give up what only the artifact has, run `fold confirm %s`", shell.Path(e.dir))
}

// lacksRole reports whether err is the denial of a right that every exporter has.
func lacksRole(err error) bool {
	denied, ok := errors.AsType[*natsperm.Error](err)
	return ok && !strings.Contains(denied.Subject, ".STREAM.CREATE.")
}

// giveWay removes artifacts from NATS if the data needs their room. The newest one, n, goes only if this node has its
// rows.
func (e *exporter) giveWay(ctx context.Context, own role, n newest) error {
	if !e.inNATS || e.isRestorer {
		return nil
	}
	limit := forgotten
	if n.at.Log == own.log && !own.hasSkipped && protocol.ExportImproves(own.doubt, n.doubt, true) {
		limit = orphaned
	}
	err := e.trim(ctx, limit)
	if lacksRole(err) {
		e.isRestorer = true
		return nil
	}
	return err
}
