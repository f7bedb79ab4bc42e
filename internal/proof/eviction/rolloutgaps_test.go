package eviction

import (
	"math"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/follow/core"
)

// This file bounds what each node may count as missed, which decides when a fleet must heal by itself.

// gap is the revisions after one, up to another. It ends with stillOpen until the node has caught up.
type gap struct{ after, upTo uint64 }

const stillOpen = math.MaxUint64

func (p *pod) hasOpenGap() bool { return len(p.gaps) > 0 && p.gaps[len(p.gaps)-1].upTo == stillOpen }

func (p *pod) mayHaveMissed(revision uint64) bool {
	return slices.ContainsFunc(p.gaps, func(g gap) bool { return g.after < revision && revision <= g.upTo })
}

// openGap begins an absence.
func (p *pod) openGap() {
	if !p.hasOpenGap() {
		p.gaps = append(p.gaps, gap{after: p.status.Settled, upTo: stillOpen})
	}
}

// hasWideGaps reports whether the bucket's first revision can't tell a node what it has missed. The node then counts
// all writes of its absence, even those that the bucket still has.
func (p plot) hasWideGaps() bool { return p.mirrored || p.config.MarkerTTL > 0 }

// closeGap ends the absence of a ready node, once it has caught up and asked its peers.
func (r *rollout) closeGap(p *pod) {
	if p.doubts() && len(p.gaps) == 0 { // a new limit can cause a doubt too
		r.met["doubts without an absence"]++
		p.gaps = []gap{{upTo: stillOpen}}
	}
	isBehind := p.harm != unharmed || p.status.Settled < p.owes
	if !p.hasOpenGap() || isBehind || core.Follower(p.process.node.Fold).Status().Filling {
		return
	}

	last := &p.gaps[len(p.gaps)-1]
	last.upTo, p.caughtUp = r.ledger.last, time.Now()
	if !r.hasWideGaps() {
		last.upTo = r.ledger.evictedUpTo
	}
}

// sawAll reports whether each write has reached one of the nodes.
func (r *rollout) sawAll(nodes []*pod) bool {
	for revision := uint64(1); revision <= r.ledger.last; revision++ {
		if !slices.ContainsFunc(nodes, func(p *pod) bool { return !p.mayHaveMissed(revision) }) {
			return false
		}
	}
	return true
}
