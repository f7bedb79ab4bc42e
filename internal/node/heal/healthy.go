package heal

import (
	"context"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// This file gets an artifact for a node from which a purge may have hidden a delete. Such a node lacks no row that it
// knows of, so it stays in the group of the exporters without a doubt, and still serves those that have one.
//
// A manifest can't say that its exporter has this problem, since older releases refuse an unknown field. So the
// exporters without it form a group of their own, and go first.

// healthyPeer is the group of the exporters that have no doubt, and no sign of a purge.
const healthyPeer = "healthy"

// quickLook is the first pause of a node that waits for the artifact of a healthy peer.
const quickLook = time.Second

// groups returns the groups whose requests an exporter answers.
func (r role) groups() []string {
	if r.doubt == 0 && !r.purgeSeen {
		return []string{group(0), anyPeer, healthyPeer}
	}
	return []string{group(r.doubt), anyPeer}
}

// HasHealthyPeer reports whether an exporter runs that covers the scope, and has neither a doubt nor a sign of a purge.
func (s *Source) HasHealthyPeer(ctx context.Context, log int64) (bool, error) {
	for _, from := range s.series {
		if r, err := s.a.ask(ctx, from, log, healthyPeer, noArtifact); r.came || err != nil {
			return r.came, err
		}
	}
	return false, nil
}

// askHealthyPeers asks for an artifact from after the node's gap, unless there is one that the fold has yet to try.
// again is as in consider.
func (e *exporter) askHealthyPeers(ctx context.Context, own role) (again time.Duration, err error) {
	facts, err := layout.FactsOf(e.local)
	if err != nil || facts.PurgeSeen == layout.AnyRevision || e.fetching.Load() > 0 {
		return 0, err
	}

	for _, from := range e.Source.series {
		n, err := e.newest(ctx, from, own.log)
		if err != nil {
			return 0, err
		}

		coversGap := n.at.Log == own.log && n.at.Revision >= max(facts.PurgeSeen, e.since)
		if coversGap {
			offer(e.Source.offered, struct{}{})
		}
		if time.Since(n.created) < exportRest(coversGap, e.healthyAsks) {
			return e.healthyPause(), nil
		}

		r, err := e.ask(ctx, from, own.log, healthyPeer, n.name)
		if err != nil {
			return 0, err
		}
		if r.came && !r.failing() {
			if coversGap {
				e.healthyAsks++
			}
			return e.healthyPause(), nil
		}
	}
	return 0, nil
}

// healthyPause returns the time until the next look. The first ones are quick, so that a node gets well before a
// rollout restarts its last healthy peer.
func (e *exporter) healthyPause() time.Duration {
	e.healthyLooks++
	return backoff.Double(quickLook, e.healthyLooks/16, minPeriod)
}

// exportRest returns the age at which a node may ask for the replacement of the newest artifact, after a number of
// earlier requests. All nodes see the same age, so together they cause no more exports than one would.
func exportRest(coversGap bool, asks int) time.Duration {
	if !coversGap {
		return quickLook
	}
	return backoff.Double(minPeriod, max(asks-1, 0), maxPeriod) // its exporter may have had the problem too
}
