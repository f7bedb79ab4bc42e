package repair

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// This file lets a fold without rows take an artifact's files as its store, which costs only their download. A restore
// would commit each row. The fold then starts again, and checks the files as it checks its own store after an upgrade.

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
		return "the node's tables must see each row", nil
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
