package fleet

import (
	"context"
	"math"
	"slices"

	"github.com/typedfold/fold/internal/fold/settle"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/protocol"
)

// A node of an older release knows no settled revision, and ignores the head in a question. The asker works out from its
// other answers whether it serves the head. Once its cursor has passed the head, it can lack only keys that were written
// again since. So the asker lists those, and asks about each.

const (
	// maxChase bounds the single reads that try to reach the end of a bucket that is being written.
	maxChase = 2000
	// anchorWindow is how many revisions before the head are searched for a user's write.
	anchorWindow = 256
)

// olderNodes is what a wait has found out about the nodes of older releases.
type olderNodes struct {
	// passed has the instances whose cursors had passed the head when later was read.
	passed map[string]bool
	// later has a write for each key that was written after the head, until all of those nodes show that key.
	later []write
	// complete has the instances that show every write up to the head.
	complete map[string]bool
}

// decideOlder sets the results of the nodes of older releases, which count as behind until then.
func (w *waiter) decideOlder(ctx context.Context, all []*Node) error {
	nodes := slices.DeleteFunc(slices.Clone(all), func(n *Node) bool { return !n.older })
	if len(nodes) == 0 {
		return nil
	}
	open := slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool {
		return n.Applied < w.head.Revision || w.older.complete[n.instance]
	})
	if err := w.completeOlder(ctx, open); err != nil {
		return err
	}
	anchor, err := w.anchor(ctx)
	if err != nil {
		return err
	}
	onAnchor, err := w.askEach(ctx, question{Kind: askServes, Writes: anchor}, nodes)
	if err != nil {
		return err
	}
	statuses, err := w.askEach(ctx, question{Kind: askStatus}, nodes)
	if err != nil {
		return err
	}
	for _, n := range nodes {
		status, a := statuses[n.instance], onAnchor[n.instance]
		if status == nil || a == nil {
			continue
		}
		s := status.Node
		n.State, n.Scope, n.Problems = s.State, s.Scope, s.Problems
		holdsAnchor := len(anchor) > 0 && a.Serving == protocol.ServingYes
		sameLog := holdsAnchor || s.State == runtime.StateLive && a.Serving != protocol.ServingBehind
		switch {
		case a.Serving == protocol.ServingRejected && s.State == runtime.StateStopped:
			n.serving, n.Key, n.Code, n.Rejected = a.Serving, a.Node.Key, a.Node.Code, []string{a.Node.Key}
		case min(n.Applied, s.Applied) < w.head.Revision || !sameLog:
		case !w.older.complete[n.instance]:
			n.Reason = reasonOlder
		case s.Key != "":
			n.serving, n.Key, n.Code, n.Rejected = protocol.ServingRejected, s.Key, s.Code, []string{s.Key}
		case slices.Contains(s.Problems, "FoldRejected"): // it could not read the key
		case slices.Contains(s.Problems, "FoldUnconfirmed"):
			n.Reason = reasonUnconfirmed
		default:
			n.serving = protocol.ServingYes
		}
	}
	return nil
}

// anchor returns the last user's write up to the head, if that is near. A node's answer about it shows which log it follows.
func (w *waiter) anchor(ctx context.Context) ([]write, error) {
	entries, err := w.retained(ctx, max(w.head.Revision, anchorWindow)-anchorWindow, w.head.Revision)
	for _, e := range slices.Backward(entries) {
		if e.byUser {
			return []write{e.write}, err
		}
	}
	return nil, err
}

// completeOlder asks nodes whose cursors have passed the head about the keys that were written since.
func (w *waiter) completeOlder(ctx context.Context, nodes []*Node) error {
	o := &w.older
	if len(nodes) == 0 {
		return nil
	}
	if slices.ContainsFunc(nodes, func(n *Node) bool { return !o.passed[n.instance] }) {
		later, whole, err := w.writtenSinceHead(ctx)
		if err != nil || !whole {
			return err
		}
		o.later = later
	}
	o.passed = map[string]bool{}
	for _, n := range nodes {
		o.passed[n.instance] = true
	}
	var left []write
	lacks := map[string]bool{}
	for page := range w.pages(o.later) {
		q := question{Kind: askHeld}
		for _, x := range page {
			q.Keys = append(q.Keys, x.Key)
		}
		answers, err := w.askEach(ctx, q, nodes)
		if err != nil {
			return err
		}
		nodes = slices.DeleteFunc(nodes, func(n *Node) bool {
			a := answers[n.instance]
			silent := a == nil || len(a.Held) != len(page)
			if silent {
				delete(o.passed, n.instance)
			}
			return silent
		})
		for i, x := range page {
			lacking, err := w.lacking(ctx, x, nodes, func(n *Node) uint64 { return answers[n.instance].Held[i].Revision })
			if err != nil {
				return err
			}
			for _, n := range lacking {
				lacks[n.instance] = true
			}
			if len(lacking) > 0 {
				left = append(left, x)
			}
		}
	}
	o.later = left
	for _, n := range nodes {
		o.complete[n.instance] = !lacks[n.instance]
	}
	return nil
}

// lacking returns the nodes that may lack a write up to the head of the key of x, which is a later write. held returns the
// revision that a node has for the key.
func (w *waiter) lacking(ctx context.Context, x write, nodes []*Node, held func(*Node) uint64) ([]*Node, error) {
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool {
		return settle.ShowsKey(w.head.Revision, held(n), protocol.ServingUnknown)
	})
	if len(nodes) == 0 {
		return nil, nil
	}
	// The key may have been deleted since, or the node does not follow it.
	e, err := w.last(ctx, x.Key)
	if err != nil {
		return nil, err
	}
	last := w.messageOf(e)
	if !last.byUser { // it has expired, so nothing is left to deliver
		return nil, nil
	}
	answers, err := w.askEach(ctx, question{Kind: askServes, Writes: []write{last.write}}, nodes)
	return slices.DeleteFunc(nodes, func(n *Node) bool {
		a := answers[n.instance]
		return a != nil && settle.ShowsKey(w.head.Revision, held(n), a.Serving)
	}), err
}

// writtenSinceHead returns a write for each key that was written after the head. A key that is overwritten meanwhile moves
// ahead, so the list is whole only if the reads have reached the log's end.
func (w *waiter) writtenSinceHead(ctx context.Context) (writes []write, whole bool, err error) {
	end, err := w.data.Info(ctx)
	if err != nil {
		return nil, false, err
	}
	after := max(end.Last, w.head.Revision)
	messages, err := w.retained(ctx, w.head.Revision, after)
	for i := 0; i < maxChase && err == nil && !whole; i++ {
		var m message
		m, err = w.next(ctx, after+1, math.MaxUint64)
		messages, after, whole = append(messages, m), m.Revision, m.Key == ""
	}
	listed := map[string]bool{}
	for _, m := range messages {
		if m.byUser && !listed[m.Key] {
			writes, listed[m.Key] = append(writes, m.write), true
		}
	}
	return writes, whole, err
}

// completeOlder sets the fields that releases up to 9b45f8d3 leave out, from the texts that those send.
func (n *Node) completeOlder() {
	has := func(problem string) bool { return slices.Contains(n.Problems, problem) }
	n.Unconfirmed = n.Unconfirmed || has("FoldUnconfirmed")
	n.LostLog = n.LostLog || has("FoldStopped: log replaced") || has("FoldStopped: log rewound")
}
