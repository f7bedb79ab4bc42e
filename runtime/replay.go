package fold

import (
	"cmp"
	"context"
	"fmt"

	"github.com/typedfold/fold/runtime/store"
)

// MaxReplayKeys is the most keys that a ReplayReport lists.
const MaxReplayKeys = 20

// ReplayReport is the result of Fold.Replay.
type ReplayReport struct {
	Stream  string `json:"stream"`
	Version string `json:"version"`
	// From is the number of the first record that was applied again, and Cursor that of the one after the last.
	From   uint64 `json:"from,string"`
	Cursor uint64 `json:"cursor,string"`
	// Stored and Replayed are the digests of the two sets of rows.
	Stored   string `json:"stored"`
	Replayed string `json:"replayed"`
	// Differences counts the rows that differ, and Keys holds the first MaxReplayKeys of them.
	Differences uint64   `json:"differences"`
	Keys        []string `json:"keys,omitempty"`
}

// Replay checks that a projection's rows follow from its stream. It applies the records again, up to the current cursor,
// and compares the results. They differ if apply reads a clock, a random number or a map's order, or was changed without a
// new Version. On a trimmed stream it begins at the oldest usable artifact.
//
// The projection keeps running, and its store holds a second copy of the rows meanwhile. Differences go into the report; an
// error means that the check did not finish.
func (f *Fold) Replay(ctx context.Context) (*ReplayReport, error) {
	if f.rebuilder == nil {
		return nil, fmt.Errorf("replay: this fold follows bucket %q, and only a projection can be replayed", f.bucket)
	}
	snap, err := f.snapshot()
	if err != nil {
		return nil, fmt.Errorf("replay %s: %w", f.bucket, err)
	}
	defer func() { _ = snap.Close() }()
	ctx, cancel := f.untilStopped(ctx)
	defer cancel()
	r := &ReplayReport{Stream: f.bucket, Version: f.rebuilder.Version, Cursor: snap.Cursor().Revision()}
	differs := func(key string) {
		r.Differences++
		if len(r.Keys) < MaxReplayKeys {
			r.Keys = append(r.Keys, key)
		}
	}
	err = f.rebuilder.Replay(ctx, f.running, snap, differs, func(again store.Getter, from uint64) error {
		stored, err1 := DigestOf(ctx, snap)
		replayed, err2 := DigestOf(ctx, again)
		r.From, r.Stored, r.Replayed = from, stored.String(), replayed.String()
		return cmp.Or(err1, err2)
	})
	if err != nil {
		return nil, fmt.Errorf("replay %s: %w", f.bucket, cmp.Or(context.Cause(ctx), err))
	}
	return r, nil
}
