package heal

import (
	"context"
	"maps"
	"slices"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/runtime/store"
)

// compareVerdicts tells each table of a new store how many of the rows that it rejects the peers accept. It asks only
// if so many are rejected that the answer matters. It makes one try, since silence must not stop a new node.
func (x *filler) compareVerdicts(ctx context.Context, a *follower.Attempt) {
	var offers []*kept.Offer
	hasAsked := false
	for _, t := range x.f.KeptTables() {
		var rejected uint64
		err := x.eachUnserved(ctx, t.Prefix, func(key string) (bool, error) {
			if t.Owns(key) {
				rejected++
			}
			return true, nil
		})
		if err != nil || !t.Losses.WouldBar(ctx, rejected) { // the fold reports a store that fails
			continue
		}
		sample, err := x.sampleUnserved(ctx, t, rejected)
		if err != nil {
			continue
		}

		if !hasAsked {
			x.expectDenials()
			never := func(*kept.Offer) bool { return false }
			offers, _, _ = x.peers().offers(ctx, offerQuestion{Prefixes: x.scope, AsOf: a.AsOf}, never)
			hasAsked = true
		}
		verdicts, keys := kept.NewVerdicts(sample), slices.Sorted(maps.Keys(sample))
		for _, o := range offers {
			// A peer stores the values of a table that it lacks, but has not judged them.
			if slices.Contains(o.Kept, kept.Shape(t.Pattern)) {
				_ = askForKeys(keysUnder(o.Prefixes, keys), func(q *kept.PageQuestion) (*kept.Page, error) {
					q.AsOf, q.Bytes = a.AsOf, verdictPage
					page, err := x.peers().page(ctx, o.Peer, q)
					if err == nil {
						verdicts.Add(page)
					}
					return page, err
				})
			}
		}
		t.Losses.Note(ctx, verdicts.Lost(rejected))
	}
}

// verdictPage is the size of the pages with the sample.
const verdictPage = 128 << 10

// sampleUnserved returns the revisions of evenly spaced keys among the table's rejected ones, whose number is given.
func (x *filler) sampleUnserved(ctx context.Context, t kept.Table, rejected uint64) (map[string]uint64, error) {
	sample, stride := map[string]uint64{}, (rejected+kept.SampleKeys-1)/kept.SampleKeys
	var seen uint64
	err := x.eachUnserved(ctx, t.Prefix, func(key string) (bool, error) {
		if !t.Owns(key) {
			return true, nil
		}
		if seen++; seen%stride != 0 {
			return true, nil
		}
		newest, _, err := store.RowHeader(x.f.Store(), key)
		sample[key] = newest.Version.Seq()
		return true, err
	})
	return sample, err
}
