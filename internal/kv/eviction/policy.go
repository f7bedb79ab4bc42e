// Package eviction answers the question "may this have been evicted?". No other package reads the flags of
// kv.Retention, which a test in internal/tools/lint enforces.
//
// Each word has one meaning:
//
//	evict       The log removes a key's current value: by age, by size or by TTL.
//	overwrite   A later message of the key replaces it, which loses nothing.
//	bounded     The log evicts by age or by size.
//	kept        A row whose value a bounded log has evicted, and that nodes still serve.
//	gap         Revisions after a cursor that the log no longer has. NATS does not say why.
//	floor       What a log retains at least.
//
// A [Policy] is from one reading of the log. A [Risk] adds up the readings since a watch opened, and judges its gaps.
// [CanResume] judges the gap after a cursor or an artifact.
package eviction

import (
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Policy says how a log evicts. The zero value evicts nothing.
type Policy struct {
	r kv.Retention
	// seen is true if a fold has seen the log evict, under any settings.
	seen bool
	// wasBounded is true if it has done so under a max age or a size limit.
	wasBounded bool
}

// Of returns the policy that a log's settings show.
func Of(r kv.Retention) Policy { return Policy{r: r} }

// Remembering returns p with what a fold's cursor has recorded. Removing a limit does not bring back what it evicted.
func (p Policy) Remembering(c kv.Cursor) Policy {
	p.seen = p.seen || c.SeenEvicting
	return p
}

// OnceBounded returns p with whether a fold has seen the log evict by age or by size. Remembering is not enough for
// that if the log still allows TTLs.
func (p Policy) OnceBounded(was bool) Policy {
	p.wasBounded = p.wasBounded || was
	return p
}

// Evicts reports whether the present settings allow an eviction.
func (p Policy) Evicts() bool { return p.r.EvictsCurrentValues }

// ByAge reports whether the log has a max age.
func (p Policy) ByAge() bool { return p.r.MaxAge > 0 }

// BySize reports whether a write can evict a value of any age. Interest retention counts.
func (p Policy) BySize() bool { return p.r.EvictsByLimit }

// ByTTL reports whether a value can leave while older ones stay. Interest retention counts.
func (p Policy) ByTTL() bool { return p.r.EvictsInside }

// OnlyByTTL reports whether the log evicts only the values whose writers asked for that.
func (p Policy) OnlyByTTL() bool { return p.ByTTL() && !p.Bounded() }

// AgeLimit returns the max age if nothing else evicts, and otherwise 0.
func (p Policy) AgeLimit() time.Duration { return p.r.AgeLimit }

// Bounded reports whether the present settings evict values that nobody gave a TTL.
func (p Policy) Bounded() bool { return p.ByAge() || p.BySize() }

// HasEvicted reports whether this reading shows that a value may be gone. An overwrite can look the same.
func (p Policy) HasEvicted() bool { return protocol.HasEvicted(p.r.Protocol()) }

// EvictsOrDid reports whether the log can evict, or was seen to.
func (p Policy) EvictsOrDid() bool { return p.Evicts() || p.seen }

// NeverEvicts reports whether the log is known neither to evict nor to have done so.
func (p Policy) NeverEvicts() bool { return !p.EvictsOrDid() && !p.r.Unknown }

// Ended reports whether the log was seen to evict, and no longer can.
func (p Policy) Ended() bool { return p.seen && !p.Evicts() }

// HasKeptRows reports whether nodes may keep rows that the log lacks. TTLs alone don't count, since whoever sets one
// wants the row to end.
func (p Policy) HasKeptRows() bool { return p.Bounded() || p.Ended() || p.wasBounded }

// ListsAllRows reports whether a key that the log does not list is known to be deleted.
func (p Policy) ListsAllRows() bool { return p.ListingTruth() == protocol.TruthYes }

// HasAllRows reports whether a log has every row that a store should have. expiredAreGone is true if the store has seen
// no limit but TTLs, and keeps no row beyond those.
func HasAllRows(r kv.Retention, c kv.Cursor, expiredAreGone bool) bool {
	p := Of(r).Remembering(c)
	return p.ListsAllRows() || (expiredAreGone && p.OnlyByTTL())
}

// ListingTruth returns whether a key that the log does not list is known to be deleted. It returns TruthUnknown if the
// log's retention is unknown and no eviction has been seen.
func (p Policy) ListingTruth() protocol.Truth { return protocol.ListingTruth(p.r.Protocol(), p.seen) }

// OldEnough reports whether a bounded log may have evicted a value of that age. It allows for clock skew.
func (p Policy) OldEnough(age time.Duration) bool {
	return p.BySize() || age >= p.r.MaxAge-p.r.MaxAge/10
}

// UpTo returns a revision after which the log has evicted nothing. For a mirror, that holds only of what it has copied.
func UpTo(log kv.LogInfo) uint64 {
	// A message that never expires, such as a fence record, keeps First from advancing.
	p := Of(log.Retention)
	evictsInOrder := p.Evicts() && !p.ByTTL() && !log.Markers.MessageTTL
	if evictsInOrder && !log.Mirror {
		return max(log.First, 1) - 1
	}
	return log.Last
}
