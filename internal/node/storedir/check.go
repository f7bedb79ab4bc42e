package storedir

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
)

// Log is where a node loads its rows from.
type Log struct {
	// Watcher must not create a missing bucket.
	kv.Watcher
	// Stream is true for a projection, which needs every record.
	Stream bool
	Scope  kv.Scope
	Repair repair.Options
	// Creates is true if a node with a new store creates a missing bucket.
	Creates bool
	// Permitted, if not nil, reports whether a permit allows a store to adopt the log.
	Permitted func(_ context.Context, hasRows bool, _ kv.Cursor, _ kv.LogIdentity, _ kv.LogInfo) bool
	// Offered, if not nil, reports whether a running node offers the evicted rows, and has missed no update after a
	// revision.
	Offered func(_ context.Context, _ kv.LogInfo, doubt uint64) bool
}

// Refusal is the error for a store that may be the only copy of its rows.
type Refusal struct {
	Verdict Verdict
	// Err is the error of the server or of the peers, if there is one.
	Err error
}

func (r *Refusal) Error() string {
	return fmt.Sprintf("reload refused with verdict %d: %v", r.Verdict, r.Err)
}

// check returns the origin with which a new store begins, or a *Refusal.
func (l Log) check(ctx context.Context, o origin, known bool) (origin, error) {
	info, err := l.info(ctx)
	seen := Seen{OriginKnown: known, Mirror: o.Mirror, Transient: o.Transient && l.Repair.Mode != repair.Off, Creates: l.Creates}
	if err == nil && known {
		seen.Identity, err = l.identify(ctx, o)
	}
	changed := seen.Identity.Changed()
	seen.Exists = err == nil || changed
	seen.Answered = seen.Exists || errors.Is(err, kv.ErrBucketNotFound)
	if changed {
		seen.Permitted = l.Repair.AdoptNewLog ||
			l.Permitted != nil && l.Permitted(ctx, o.HasRows, o.cursor(), o.identity(), info)
	}
	if o.loaded() {
		seen.Emptied = info.Messages <= info.Reserved && o.HasRows
		seen.Evicted = l.evicted(o, info)
	}
	if Decide(seen) == Evicted {
		err = l.findArtifact(ctx, o, info)
		seen.Artifact = err == nil
	}
	if v := Decide(seen); v != Reload {
		return o, &Refusal{Verdict: v, Err: err}
	}
	if l.Stream || !seen.Exists {
		return origin{}, nil
	}
	return origin{Log: info.Created.UnixNano(), Evicted: seen.Artifact, Mirror: o.Mirror, Expired: o.Expired}, nil
}

func (l Log) evicted(o origin, info kv.LogInfo) bool {
	if l.Stream {
		return info.First > 1
	}
	return !eviction.HasAllRows(info.Retention, o.cursor(), o.Expired == layout.ExpiredGone)
}

// connectTime is how long a connection that was made just before Open may take to come up.
const connectTime = 3 * time.Second

func (l Log) info(ctx context.Context) (kv.LogInfo, error) {
	for began := time.Now(); ; {
		info, err := l.Info(ctx)
		if err == nil || errors.Is(err, kv.ErrBucketNotFound) || time.Since(began) > connectTime {
			return info, err
		}
		if backoff.Sleep(ctx, backoff.Shorten(time.Second)) != nil {
			return info, err
		}
	}
}

// identify opens the watch that the store would have opened. A changed log comes with the watch's error.
func (l Log) identify(ctx context.Context, o origin) (protocol.LogAnswer, error) {
	if !o.loaded() {
		return protocol.LogUnknown, nil
	}
	switch err := l.resume(ctx, o.cursor(), o.identity()); {
	case errors.Is(err, kv.ErrLogReplaced):
		return protocol.LogReplaced, err
	case errors.Is(err, kv.ErrLogRewound):
		return protocol.LogRewound, err
	case err == nil, errors.Is(err, kv.ErrCursorExpired): // the identity is checked first
		return protocol.LogSame, nil
	default:
		return protocol.LogUnknown, err
	}
}

func (l Log) resume(ctx context.Context, after kv.Cursor, known kv.LogIdentity) error {
	w, err := l.Open(ctx, kv.OpenRequest{Scope: l.Scope, After: after, Known: known})
	if err == nil {
		_ = w.Close(ctx) // the server removes an idle consumer
	}
	return err
}

// peers is the source of fold.Artifacts.
type peers interface {
	HasPeer(context.Context) bool
}

// findArtifact returns nil if a new store would get the evicted rows from a peer or an artifact.
func (l Log) findArtifact(ctx context.Context, o origin, info kv.LogInfo) error {
	keepsRows := eviction.Of(info.Retention).Remembering(o.cursor()).HasKeptRows() || o.Expired == layout.ExpiredKept
	asksPeers := l.Offered != nil && keepsRows
	switch {
	case l.Stream:
		return fmt.Errorf("it begins at record %d", info.First-1)
	case asksPeers && l.Offered(ctx, info, o.Doubt):
		return nil
	case asksPeers && l.Repair.Source == nil:
		return errors.New("no running node offers them, and this node has no artifacts; see fold.Artifacts")
	case l.Repair.Source == nil || l.Repair.Mode == repair.Off || l.Repair.Mode == repair.Relist:
		return errors.New("this node does not restore from artifacts; see fold.Artifacts")
	}

	candidates, err := l.Repair.Source.Candidates(ctx)
	if err != nil {
		return err
	}
	why := errors.New("there is no artifact")
	for i, m := range candidates {
		err := l.covers(ctx, m, o, info)
		if err == nil {
			err = l.verify(ctx, m)
		}
		if err == nil {
			return nil
		}
		if i == 0 {
			why = fmt.Errorf("artifact %s: %w", m.ID, err)
		}
	}
	return why
}

// covers returns nil if the artifact and the log together have the store's rows.
func (l Log) covers(ctx context.Context, m repair.Manifest, o origin, info kv.LogInfo) error {
	switch doubt := layout.Doubt(m.Owed); {
	case m.Err != nil:
		return m.Err
	case m.Log.CreatedUnixNano != info.Created.UnixNano() || !m.HasScope || !m.Scope.Covers(l.Scope):
		return errors.New("it has another scope, or the bucket was re-created since")
	case doubt != 0 && doubt != o.Doubt:
		return fmt.Errorf("its exporter may have missed updates up to revision %d", doubt)
	}
	err := l.resume(ctx, m.Cursor, m.Log)
	_, hasPeers := l.Repair.Source.(peers)
	takesExpired := hasPeers && l.Repair.Mode == repair.Continue
	if errors.Is(err, kv.ErrCursorExpired) && takesExpired && m.Cursor.Revision() >= o.Revision {
		return nil
	}
	return err
}

// download is an artifact of fold.Artifacts.
type download interface{ KeepFiles() }

// verify reads the whole artifact. An earlier release may have exported it from this very store, with the damage.
func (l Log) verify(ctx context.Context, m repair.Manifest) error {
	a, err := l.Repair.Source.Fetch(ctx, m)
	if err != nil {
		return err
	}
	defer func() { _ = a.Close() }()
	snap, err := a.Snapshot()
	if err != nil {
		return err
	}
	defer func() { _ = snap.Close() }()
	facts, err := layout.ReadFacts(snap, snap.Cursor())
	if err != nil {
		return err
	}
	if facts.Mirror {
		return errors.New("its exporter drops evicted rows")
	}
	if err := layout.Scan(ctx, snap); err != nil {
		return err
	}
	if d, ok := a.(download); ok { // the new store is made from the same files
		d.KeepFiles()
	}
	return nil
}
