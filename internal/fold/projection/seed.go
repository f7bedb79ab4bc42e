package projection

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// seed empties an area and, if the stream is trimmed or the mode is Restore, fills it from the newest usable artifact,
// whose ID it returns. If before is not 0, it takes as little as it can from artifacts, and none that has reached before.
func (r *Rebuilder) seed(ctx context.Context, a *area, info kv.LogInfo, before uint64) (id string, err error) {
	if err := a.clear(ctx); err != nil {
		return "", err
	}
	o, whole := r.Options, protocol.ResumeWindowOK(0, info.First)
	var candidates []repair.Manifest
	if o.Source != nil && (o.Mode == repair.Restore && (before == 0 || !whole) || o.Mode == repair.Auto && !whole) {
		if candidates, err = o.Source.Candidates(ctx); err != nil {
			return "", fmt.Errorf("list artifacts: %w", err)
		}
	}
	if before > 0 {
		candidates = slices.DeleteFunc(slices.Clone(candidates), func(m repair.Manifest) bool { return m.Cursor.Revision() >= before })
		slices.Reverse(candidates)
	}
	reasons := ""
	for _, m := range candidates {
		why, err := r.restore(ctx, a, m)
		if err == nil && why == "" {
			why, err = r.adoptArea(ctx, a, info)
		}
		if errors.Is(err, repair.ErrArtifactInvalid) {
			why = err.Error()
		} else if err != nil || why == "" {
			return m.ID, err
		}
		reasons += fmt.Sprintf("; artifact %q: %s", m.ID, why)
	}
	if whole {
		return "", r.beginArea(ctx, a)
	}
	hint := r.trimmedHint(info)
	lacking, _ := incomplete(r.served, r.served.Cursor(), r.Tables) // it only adds to the hint
	if len(r.mustBeWhole(lacking)) > 0 || strings.Contains(reasons, lacksTables) {
		hint = partialHint + "; otherwise: " + hint
	}
	err = fmt.Errorf("%w: the stream is trimmed, and there is no usable artifact%s", kv.ErrCursorExpired, reasons)
	return "", r.refuse(info, err, hint)
}

// trimmedHint says how to get rows for a trimmed stream. A new version may have no node to export them.
func (r *Rebuilder) trimmedHint(info kv.LogInfo) string {
	export := fmt.Sprintf("a node runs version %q and has applied at least %d records, export an artifact there and set Repair.Source to where it is", r.Version, info.First-1)
	if stored, _, err := VersionOf(r.served); err == nil && stored != r.Version && !r.served.Cursor().IsNone() {
		return fmt.Sprintf("a new version can't be built from a trimmed stream: go back to version %q, whose rows this store still has; or, if %s", stored, export)
	}
	if why := r.WrongRows(); why != "" {
		return fmt.Sprintf("%s, and a trimmed stream can't rebuild the rows: go back to the earlier release; or, if %s", why, export)
	}
	return "if " + export + "; if none does, set Version to that of a node or an artifact that has, since a new version can't be built from a trimmed stream"
}

// usable returns why the rows in g can't be the start of a rebuild, or "".
func (r *Rebuilder) usable(ctx context.Context, g store.Getter, c kv.Cursor) (why string, err error) {
	version, ok, err1 := VersionOf(g)
	facts, err2 := layout.ReadFacts(g, c)
	takeover, err3 := store.Meta(g, metaTakeover)
	switch err := cmp.Or(err1, err2, err3); {
	case err != nil:
		return "", err
	case !ok || facts.Bucket != r.Name():
		return fmt.Sprintf("it belongs to %q", facts.Bucket), nil
	case takeover != nil:
		return "it was exported in the middle of a rebuild", nil
	case version != r.Version:
		return fmt.Sprintf("it is of version %q", version), nil
	}
	lacking, err := incomplete(g, c, r.Tables)
	if err != nil {
		return "", err
	}
	return r.fitsStream(ctx, c, facts.Log, lacking)
}

// lacksTables begins the reason for rows that were computed without some of the tables.
const lacksTables = "it lacks the tables"

// fitsStream returns why rows can't go on with the stream, or "". They may lack a table that is allowed to be partial,
// unless the stream can fill it.
func (r *Rebuilder) fitsStream(ctx context.Context, c kv.Cursor, known kv.LogIdentity, lacking []string) (why string, err error) {
	switch info, err := resumable(ctx, r.Log, c.Revision(), known); {
	case lostTrack(err):
		return err.Error(), nil
	case err == nil && len(lacking) > 0 && protocol.ResumeWindowOK(0, info.First):
		return fmt.Sprint(lacksTables, " ", lacking), nil
	case err == nil && len(r.mustBeWhole(lacking)) > 0:
		return fmt.Sprint(lacksTables, " ", r.mustBeWhole(lacking)), nil
	default:
		return "", err
	}
}

// restore copies an artifact into an empty area, or returns why it can't be used.
func (r *Rebuilder) restore(ctx context.Context, a *area, m repair.Manifest) (why string, err error) {
	if m.Err != nil {
		return m.Err.Error(), nil
	}
	if why, err := r.fitsStream(ctx, m.Cursor, m.Log, nil); err != nil || why != "" { // saves the download
		return why, err
	}
	fetched, err := r.Options.Source.Fetch(ctx, m)
	if err != nil {
		return "", err
	}
	defer func() { _ = fetched.Close() }() // leftover scratch files don't invalidate the copy
	snap, err := fetched.Snapshot()
	if err != nil {
		return "", err
	}
	defer func() { _ = snap.Close() }()
	if why, err := r.usable(ctx, snap, snap.Cursor()); err != nil || why != "" {
		return why, err
	}
	if fit, err := r.Fits(snap); err != nil || fit.Refused != nil {
		return fmt.Sprint(fit.Refused), err
	}
	w, version := opWriter{commit: a.commitOuter}, versionOp(r.Version)
	prefixes := [][]byte{store.MetaKey("")}
	for _, space := range append(layout.RejectedSpaces(), store.SpaceData, store.SpaceIndex, SpaceSetAside) {
		prefixes = append(prefixes, []byte{byte(space)})
	}
	for _, prefix := range prefixes {
		if err := store.EachValue(ctx, snap, prefix, func(key, value []byte) error {
			return w.add(ctx, a.inner.key(key), value, !bytes.Equal(key, version.Key)) // the version marks the copy as whole
		}); err != nil {
			return "", err
		}
	}
	if err := w.flush(ctx); err != nil {
		return "", err
	}
	return "", a.Apply(ctx, &store.Batch{Ops: []store.Op{version}}, snap.Cursor())
}

// Replay computes the rows of a snapshot again in an empty area. It calls differs with each NATS key whose rows are not
// equal, then done with the new rows and the cursor at which it began. It clears the area unless running is done.
func (r *Rebuilder) Replay(ctx, running context.Context, snap store.Snapshot, differs func(key string), done func(g store.Getter, from uint64) error) (err error) {
	if !r.replaying.TryLock() {
		return errors.New("another replay is running")
	}
	defer r.replaying.Unlock()
	a, until := r.replayed, snap.Cursor().Revision()
	if why, err := r.usable(ctx, snap, snap.Cursor()); err != nil || why != "" {
		return cmp.Or(err, fmt.Errorf("the store awaits a rebuild: %s", why))
	}
	if until == 0 {
		return done(snap, 0)
	}
	info, err := r.Info(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, a.clear(running)) }()
	if _, err := r.seed(ctx, a, info, until); err != nil {
		return err
	}
	from := a.Cursor().Revision()
	if err := r.Project(ctx, a, Source{Log: r.Log, Until: until}, func(uint64) {}); err != nil {
		return err
	}
	if err := diff(ctx, snap, a, store.SpaceData, func(_ context.Context, key, _ []byte, _ bool) error {
		differs(store.NATSKey(key))
		return nil
	}); err != nil {
		return err
	}
	return done(a, from)
}
