package repair

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// ErrListingNotTruth means that a listing is not authoritative: an unlisted key may have aged out.
var ErrListingNotTruth = errors.New("a key that is not listed may have aged out")

// ListingNotTruthError explains why a listing cannot identify deleted keys. It matches ErrListingNotTruth.
type ListingNotTruthError struct {
	Truth     protocol.Truth
	Retention kv.Retention
	// SeenEvicting is the cursor's eviction flag.
	SeenEvicting bool
}

func (e *ListingNotTruthError) Error() string {
	switch {
	case e.SeenEvicting:
		return "stale keys: " + ErrListingNotTruth.Error() + ": the cursor records that retention evicted current values"
	case e.Truth == protocol.TruthUnknown:
		return "stale keys: " + ErrListingNotTruth.Error() + ": it is unknown whether the bucket evicts current values"
	}
	return fmt.Sprintf("stale keys: %v: the bucket evicts current values, and begins at revision %d", ErrListingNotTruth, e.Retention.First)
}

func (e *ListingNotTruthError) Is(target error) bool { return target == ErrListingNotTruth }

// Hint returns advice for the operator.
func (e *ListingNotTruthError) Hint() string { return "restore from an artifact instead" }

// StaleKeys returns the keys in held that are not in live, sorted. It is for callers that run their own watch and whose
// cursor c has expired: they should remove these keys, then read all current values again. live must be a complete,
// error-free listing (Reader.Keys) of the same scope, taken after the watch ended. r must be read after the listing.
//
// Like a Repairer in mode Auto, it requires an authoritative listing. It returns a *ListingNotTruthError if a key may
// have aged out or the retention is unknown; only an artifact can help then.
//
// Unlike a Repairer, it keeps all of held in memory.
func StaleKeys(held, live iter.Seq[string], r kv.Retention, c kv.Cursor) ([]string, error) {
	if truth := eviction.Of(r).Remembering(c).ListingTruth(); truth != protocol.TruthYes {
		return nil, &ListingNotTruthError{Truth: truth, Retention: r, SeenEvicting: c.SeenEvicting}
	}
	stale := map[string]struct{}{}
	for key := range held {
		stale[key] = struct{}{}
	}
	for key := range live {
		delete(stale, key)
	}
	return slices.Sorted(maps.Keys(stale)), nil
}
