// Package ring maps requests to the origins in the bucket "ring" by rendezvous hashing.
package ring

import (
	"cmp"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// Member is one origin of a ring.
type Member struct {
	ID      string `json:"id"`
	Address string `json:"address"`
	// Weight is the member's relative share of requests. 0 disables it.
	Weight uint32 `json:"weight"`

	hash uint64
}

// Ring is an immutable set of members. Rings with the same members pick the same one for a request,
// whatever order they joined in. Adding or removing a member moves only that member's requests. The
// zero value is empty.
type Ring struct{ members []Member } // sorted by ID

// New returns a ring of the members that have a nonzero weight.
func New(members ...Member) *Ring {
	r := &Ring{}
	for _, m := range members {
		if m.Weight > 0 {
			m.hash = xxhash.Sum64String(m.ID)
			r.members = append(r.members, m)
		}
	}
	slices.SortFunc(r.members, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	return r
}

// Members returns the members sorted by ID. The caller must not modify the slice.
func (r *Ring) Members() []Member { return r.members }

// Pick returns the member for a request, or false if the ring is empty. It computes a logarithm
// for each member, and does not allocate.
func (r *Ring) Pick(request string) (Member, bool) {
	if len(r.members) == 0 {
		return Member{}, false
	}
	h := xxhash.Sum64String(request)
	best, bestScore := 0, math.Inf(-1)
	for i := range r.members {
		if s := r.members[i].score(h); s > bestScore {
			best, bestScore = i, s
		}
	}
	return r.members[best], true
}

// Order returns all members in failover order, starting with the result of Pick.
func (r *Ring) Order(request string) []Member {
	if len(r.members) == 0 {
		return nil
	}

	type scored struct {
		index int
		score float64
	}
	h := xxhash.Sum64String(request)
	scores := make([]scored, 0, 32) // stays on the stack for a small ring
	scores = slices.Grow(scores, len(r.members))
	for i := range r.members {
		scores = append(scores, scored{i, r.members[i].score(h)})
	}
	slices.SortFunc(scores, func(a, b scored) int {
		if a.score == b.score {
			return cmp.Compare(a.index, b.index) // the lower ID wins, as in Pick
		}
		return cmp.Compare(b.score, a.score)
	})

	members := make([]Member, len(scores))
	for i, s := range scores {
		members[i] = r.members[s.index]
	}
	return members
}

// score returns weight / -ln(x), where x in (0, 1) is a hash of the member and the request. A
// member has the highest score with a probability proportional to its weight, and scores are
// independent of other members. (Thaler and Ravishankar's highest random weight, with Schindelhauer
// and Schomaker's logarithm.)
func (m *Member) score(request uint64) float64 {
	x := (float64(mix(request^m.hash)>>11) + 0.5) / (1 << 53)
	return float64(m.Weight) / -math.Log(x)
}

// mix spreads each bit of its input over all of its output: the finaliser of SplitMix64.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
