package fleet

import (
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
)

// A node of another account writes to the roster through its API prefix. Questions and answers have no prefix, so they
// need exports of their own. Those work in one direction only, since nats-server refuses imports that form a cycle.

// importPrefix returns the API prefix under which the bucket is imported, or "" in the bucket's own account.
func (o *origin) importPrefix() string {
	prefix := jsapi.Prefix(o.js)
	if prefix == jetstream.DefaultAPIPrefix || (o.domain != "" && jsapi.Domain(prefix) == o.domain) {
		return ""
	}
	return prefix
}

// isLiveElsewhere reports whether e has a recent heartbeat from another account than that of the import prefix.
func (e entry) isLiveElsewhere(prefix string, now time.Time) bool {
	return e.Import != prefix && now.Sub(e.written) < settle.Lease(e.Every)
}

// answeringImports returns the import prefixes through which a node has answered.
func (r *round) answeringImports() map[string]bool {
	prefixes := map[string]bool{}
	for id, prefix := range r.elsewhere {
		prefixes[prefix] = prefixes[prefix] || !r.all[id].Missing
	}
	return prefixes
}

// silence follows an unreachable node through the rounds of a wait.
type silence struct {
	heartbeat time.Time // at the first round
	renewed   bool      // a later round has seen another
}

// outlivesQuestions reports whether a node has left a question unanswered that was sent after a new heartbeat. It was
// not just killed, then, and further rounds would not reach it either.
func (w *waiter) outlivesQuestions() bool {
	before := w.silent
	w.silent = map[string]silence{}
	for _, n := range w.report.Unreachable {
		s, known := before[n.instance]
		if !known {
			s.heartbeat = n.Heartbeat
		}
		w.silent[n.instance] = silence{s.heartbeat, n.Heartbeat.After(s.heartbeat)}
	}
	return slices.ContainsFunc(w.report.Unreachable, func(n Node) bool { return before[n.instance].renewed })
}

// unreachableError is the error of a wait with Report.Unreachable.
func (w *waiter) unreachableError() error {
	err := fmt.Errorf("%w: %v; node %q sends heartbeats from another account, but does not answer on %s*",
		ErrNotServed, w.report, w.report.Unreachable[0].Name, natsperm.FleetReply(w.bucket))
	return advised{err, fmt.Sprintf("ask as a user of the bucket's account, which must export the stream %q "+
		"to the nodes' account and import the stream %q from it; questions cross in only one direction",
		natsperm.FleetAsk(w.bucket)+"*", natsperm.FleetReply(w.bucket)+"*")}
}
