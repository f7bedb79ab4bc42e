package peers

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/store"
)

// This file lets a running node follow fold confirm. With the node's directory, that declares its rows correct. With
// --bucket, it gives up some revisions for all nodes.

// isConfirmed reports whether fold confirm asks to end the node's present doubt.
func (x *filler) isConfirmed(s *follower.Status) bool {
	doubt := max(layout.Doubt(s.PendingAudit), s.UnmarkedTo)
	isUnprovable := s.PendingAudit.Why != 0 && x.f.KeepsRows()
	if x.Dir == "" || (doubt == 0 && s.Unconfirmed == 0 && !isUnprovable) {
		return false
	}
	if purgeSeen := x.f.PurgeSeen(); purgeSeen != layout.AnyRevision {
		doubt = max(doubt, purgeSeen)
	}

	log, upTo, ok := readRequest(store.SidePath(x.Dir, layout.ConfirmedGapFile))
	return ok && log == x.f.LogCreated() && upTo >= doubt
}

// requestLife is longer than the command waits for a node.
const requestLife = 2 * time.Minute

// readRequest returns what the command has written. It ignores the file of a command that was killed, which would
// otherwise confirm each later doubt that has no revision.
func readRequest(path string) (log int64, upTo uint64, ok bool) {
	if info, err := os.Stat(path); err != nil || time.Since(info.ModTime()) > requestLife {
		return 0, 0, false
	}
	text, _ := os.ReadFile(path) // the command may have just removed it
	_, err := fmt.Sscan(string(text), &log, &upTo)
	return log, upTo, err == nil
}

func (x *filler) confirm(ctx context.Context) error {
	x.search.dropPass()
	a, err := x.f.BeginAttempt(ctx)
	if err == nil {
		err = a.Settle(ctx)
	}
	if s := x.f.Status(); err != nil || !x.isConfirmed(&s) { // it may have missed more meanwhile
		return err
	}
	if err := a.Confirm(ctx); err != nil {
		return err
	}
	x.listen(false) // in its old group, a node that still has the doubt could get the questions for this one
	x.Logger.Info("fold: an operator has confirmed the rows of this node", "bucket", x.Bucket, "revision", a.AsOf)
	return a.End(ctx)
}

// giveUp is what a node knows of the roster's record of the revisions that were given up.
type giveUp struct {
	// first is the revision of that record at the node's first reading, which is 0 if it was absent.
	first    uint64
	wasRead  bool
	deniedAt time.Time
}

// acceptGaps ends the report of the gaps that an operator has given up, or that a peer says so of.
func (x *filler) acceptGaps(ctx context.Context, a *follower.Attempt) error {
	if !x.wants(a) || !x.f.KeepsRows() {
		return nil
	}
	givenUp := x.readGivenUp(ctx, a)
	upTo := max(x.search.accepted, givenUp)
	if upTo == 0 {
		return nil
	}
	isNew, err := a.Accept(ctx, upTo, givenUp)
	if isNew {
		x.Logger.Info("fold: an operator has given up the updates that this node has missed",
			"bucket", x.Bucket, "revision", upTo)
	}
	return err
}

// readGivenUp returns kept.Markers.GivenUp, or 0. A store that was stopped at the time may lack much more than the
// operator has seen, so that does not count for it.
func (x *filler) readGivenUp(ctx context.Context, a *follower.Attempt) uint64 {
	g, s := &x.giveUp, x.f.Status()
	isReported := a.AwaitsRows || s.Unconfirmed > 0 || !time.Now().Before(s.RoutineUntil)
	if !isReported || time.Since(g.deniedAt) < task.DeniedPause {
		return 0
	}

	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	log, _ := x.f.Reading()
	r, err := x.readSomeMarkers(ctx, log, func(string) bool { return false })
	if r.IsDenied && !log.Mirror {
		g.deniedAt = time.Now()
	}
	if err != nil || r.IsDenied { // the node goes on reporting its gaps
		return 0
	}

	written := r.Records[kept.MarkerPrefix(r.log)+kept.GivenUpKey].Revision
	if !g.wasRead && !a.AwaitsRows {
		g.first = written
	}
	g.wasRead = true
	if written == g.first {
		return 0
	}
	return r.GivenUp
}
