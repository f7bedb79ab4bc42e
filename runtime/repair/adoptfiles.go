package repair

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// This file lets a fold without rows take an artifact's files as its store, which costs only their download. A restore
// would commit each row. The fold then starts again, and checks the files as it checks its own store after an upgrade.

const (
	// leastShortcutKeys is the size of a bucket below which loading it takes about a second, at loadPerKey.
	leastShortcutKeys, loadPerKey = 100_000, 10 * time.Microsecond
	// shortcutSearch limits the search for an artifact that the fold can do without.
	shortcutSearch = 5 * time.Second
)

var errNotAdopted = errors.New("the artifact's files can't become the store")

// mayAdoptFiles reports whether the fold could take the files of some artifact.
func (p *Repairer) mayAdoptFiles(q Request) bool {
	if capabilitiesOf(p.fold).Adopt == nil || p.o.Source == nil || !q.Cursor.IsNone() {
		return false
	}
	hasData, err := p.hasData()
	return err == nil && !hasData
}

// whyNotAdopt returns why a restore may give other rows than a start on the artifact's files, or "".
func (x *restoreRun) whyNotAdopt(fetched Manifest, remote store.Snapshot) (string, error) {
	unconfirmed, err := store.HasAny(remote, store.SpaceUnconfirmed)
	switch {
	case err != nil:
		return "", artifactError(err)
	case x.files == nil || x.files.Info().Backend != x.p.fold.(store.Store).Info().Backend:
		return "it is another kind of store", nil
	case fetched.Scope.String() != x.p.scope.String():
		return "its scope is wider", nil
	case unconfirmed:
		return "it has unconfirmed rows, which must be compared with the bucket", nil
	case !x.adoptable:
		return "the fold's tables must see each row", nil
	}
	return "", nil
}

// adoptFiles returns errNotAdopted if the rows must be restored. After a success it waits until the fold is closed.
func (x *restoreRun) adoptFiles(ctx context.Context, fetched Manifest, remote store.Snapshot) error {
	if !x.p.mayAdoptFiles(x.q) {
		return errNotAdopted
	}
	why, err := x.whyNotAdopt(fetched, remote)
	if err != nil {
		return err
	}
	if why == "" {
		if err := x.resumes(ctx, fetched); err != nil && !(x.expiredOK && expired(err)) {
			return err
		}
		err = capabilitiesOf(x.p.fold).Adopt(ctx, x.files.Info().Path, x.adoption(fetched))
		if ctx.Err() != nil {
			return ctx.Err()
		}
		why = fmt.Sprint(err)
	}
	x.r.decide("adopt_files", "false", "artifact", fetched.ID, "why", why)
	return errNotAdopted
}

func (x *restoreRun) adoption(fetched Manifest) layout.Adoption {
	out, r := x.outcome(fetched), *x.r
	r.plan(protocol.PlanRestore)
	r.Artifact = fetched.ID
	r.decide("adopt_files", "true", "artifact", fetched.ID)
	r.end(out, nil, time.Now())
	a := layout.Adoption{Cursor: out.Cursor, Log: out.Known, Audit: out.Owed, Head: x.info.Last}
	a.Report, _ = json.Marshal(&r) // of numbers, strings and times
	return a
}

// shortcutPays reports whether an artifact and the updates after it cost far less than a load of the bucket.
func shortcutPays(artifact uint64, log kv.LogInfo) bool {
	return log.Subjects >= leastShortcutKeys && artifact <= log.Last && log.Last-artifact <= log.Subjects/4
}

// takeShortcut adopts the newest artifact for a fold that could also load its bucket, if that is cheaper. It returns
// if the fold must load the bucket, or was closed.
func (p *Repairer) takeShortcut(ctx context.Context, q Request, info kv.LogInfo, r *Report) {
	automatic := p.o.Mode == Auto || p.o.Mode == Continue
	if !automatic || !shortcutPays(info.Last, info) || !p.mayAdoptFiles(q) {
		return
	}
	search, cancel := context.WithTimeout(ctx, shortcutSearch)
	defer cancel()
	candidates, err := p.o.Source.Candidates(search)
	if err != nil || len(candidates) == 0 {
		return
	}
	m, x := candidates[0], &restoreRun{p: p, q: q, info: info, r: r}
	alike := !m.Cursor.SeenEvicting && m.Scope.String() == p.scope.String()
	if !alike || !shortcutPays(m.Cursor.Revision(), info) || x.target().check(m, r) != "" {
		return
	}
	fetch, giveUp := context.WithCancel(ctx)
	defer giveUp()
	queued := time.AfterFunc(time.Duration(info.Subjects)*loadPerKey, func() { // other nodes have the turns to download
		if s, ok := p.o.Source.(meteredSource); ok {
			if done, _ := s.Fetched(); done == 0 {
				giveUp()
			}
		}
	})
	defer queued.Stop()
	_ = x.withArtifact(fetch, m, func(fetched Manifest, remote store.Snapshot) error { // the bucket has the same rows
		queued.Stop()
		if why, err := x.whyNotAdopt(fetched, remote); why != "" || err != nil {
			return err
		}
		if err := x.agreesWithBucket(ctx, remote); err != nil {
			return err
		}
		return x.adoptFiles(ctx, fetched, remote)
	})
}

// agreesWithBucket returns nil if a watch from the artifact's cursor would bring its rows in line with the bucket. That
// is not so after a purge, or if the marker of a later delete is gone. The listing that shows this has no values.
func (x *restoreRun) agreesWithBucket(ctx context.Context, remote store.Snapshot) error {
	l, err := x.p.list(ctx, created(x.info), x.info, func(*listing) error { return nil }, nil)
	if err != nil {
		return err
	}
	x.info = l.after
	return x.p.walk(ctx, remote, l, kv.Scope{}, x.r, func(k pair) error {
		if k.seq > remote.Cursor().Revision() || k.listed == k.hasRow && (!k.listed || k.seq == k.row.Seq()) {
			return nil
		}
		return errNotAdopted
	})
}
