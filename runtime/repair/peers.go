package repair

import (
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// peerSource is a Source to which the running nodes export on request. Nobody picks its artifacts, so three rules keep a
// fleet from losing rows in mode Continue:
//
//   - A new fold does not go on while the source fails: its peers may have rows that it lacks.
//   - If no peer runs, a new fold starts from an expired artifact. It is then where the exporter would be after an absence.
//   - A restore keeps, as unconfirmed, the rows that the exporter may never have seen, unless the bucket has their delete markers.
type peerSource interface {
	// AskPeers returns once there is an artifact that a fold at cursor can restore, or no peer that could export one.
	AskPeers(ctx context.Context, cursor kv.Cursor) error
}

// fleetSource is a peerSource that can tell which peers run.
type fleetSource interface {
	// FoundNoPeer reports whether the last call of AskPeers has ended because no peer replied.
	FoundNoPeer() bool
	// HasHealthyPeer reports whether a peer runs whose pending audit, if it has one, is only a precaution.
	HasHealthyPeer(ctx context.Context, log int64) (bool, error)
}

// isFirstNode returns Outcome.FirstNode. cause is the error of the restore.
func (p *Repairer) isFirstNode(q Request, cause error) bool {
	source, seesPeers := p.o.Source.(fleetSource)
	refused, ok := errors.AsType[*RestoreRefusedError](cause)
	if !seesPeers || !ok || !source.FoundNoPeer() {
		return false
	}

	hasData, err := p.hasData()
	return err == nil && protocol.FirstNodeStarts(p.o.Mode, hasData, q.Cursor.Revision(), len(refused.Candidates))
}

// candidates returns the artifacts to restore from, after asking for one if the source has peers.
func (p *Repairer) candidates(ctx context.Context, q Request) ([]Manifest, error) {
	if s, ok := p.o.Source.(peerSource); ok {
		p.at.enter(stageAsking)
		if err := s.AskPeers(ctx, q.Cursor); err != nil {
			return nil, err
		}
	}
	return p.o.Source.Candidates(ctx)
}

func (p *Repairer) hasPeers() bool {
	_, ok := p.o.Source.(peerSource)
	return ok && p.o.Mode == Continue
}

// joinsPeers reports whether the first two rules of peerSource apply.
func (p *Repairer) joinsPeers(q Request) bool { return p.hasPeers() && q.Cursor.IsNone() }

// fromExpired restores the first candidate that was refused only because its cursor has expired. why has each one's refusal.
func (x *restoreRun) fromExpired(ctx context.Context, candidates []Manifest, why []CandidateRefusal) (Outcome, error) {
	x.expiredOK = true
	for i, m := range candidates {
		resumes := eviction.ArtifactResumes(m.Cursor, m.Log, x.info)
		expired := !resumes || errors.Is(why[i].Err, kv.ErrCursorExpired)
		if !expired || x.target(m).check(m, x.r) != "" {
			continue
		}
		if out, err := x.from(ctx, m); !errors.As(err, new(*unusableError)) {
			return out, err
		}
	}
	return Outcome{}, x.p.refuseRestore(x.q, x.info, why)
}

// target returns what the artifact m must fit.
func (x *restoreRun) target(m Manifest) target {
	t := x.p.target(x.q, m, x.info)
	if x.expiredOK {
		t.log.First = 0
	}
	return t
}

// unseen reports whether the fold has a row at key that the exporter may never have seen.
func (x *restoreRun) unseen(key string, local, remote store.Getter) (bool, error) {
	if x.doubt == 0 || !x.p.hasPeers() || x.q.Tables.KindOf(key) != protocol.RowKept {
		return false, nil
	}
	if _, exported, err := store.RowHeader(remote, key); exported || err != nil {
		return false, err
	}
	row, _, rowErr := store.RowHeader(local, key)
	marked, markErr := store.IsUnconfirmed(local, key)
	if err := errors.Join(rowErr, markErr); err != nil {
		return false, fmt.Errorf("read the store: %w", err)
	}
	return protocol.RowUnseenByExporter(row.Version.Seq(), marked, missedUpTo(x.q.Owed), x.doubt), nil
}
