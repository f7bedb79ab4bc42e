package fleet

import (
	"context"
	"errors"
	"slices"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// The values of Node.Reason.
const (
	reasonUnconfirmed = "unconfirmed rows"
	reasonOtherLog    = "follows an earlier state of the bucket"
	reasonOlder       = "runs an older release, which can't confirm keys that are being written"
)

// survey asks the nodes whether they serve everything up to the head, and each of the writes. Like round, it returns the
// answers so far with an error.
func (w *waiter) survey(ctx context.Context, in inbox) (*round, error) {
	if w.head == nil {
		return w.round(ctx, in, question{Kind: askServes, Writes: w.writes}, w.where)
	}
	r, err := w.round(ctx, in, question{Kind: askServes, Head: w.head}, w.where)
	if r == nil {
		return nil, err
	}
	nodes := r.answered()
	if err == nil {
		err = w.checkHalted(ctx, nodes)
	}
	if err == nil {
		err = w.decideOlder(ctx, nodes)
	}
	if err == nil {
		err = w.askAboutWrites(ctx, nodes)
	}
	for _, n := range nodes {
		if n.serving == protocol.ServingYes && len(w.writes) > 0 && w.onWrites[n.instance] != protocol.ServingYes {
			n.serving = protocol.ServingBehind
		}
	}
	return r, err
}

// checkHalted finds the nodes that have stopped at a value which the bucket still has. They reject it, and will not catch up.
func (w *waiter) checkHalted(ctx context.Context, nodes []*Node) error {
	present := map[string]uint64{}
	for _, n := range nodes {
		if n.haltedAt == 0 {
			continue
		}
		if _, ok := present[n.Key]; !ok {
			e, err := w.last(ctx, n.Key)
			if err != nil {
				return err
			}
			present[n.Key] = e.Version.Seq()
		}
		if present[n.Key] == n.haltedAt {
			n.serving, n.Rejected, n.RejectedKeys = protocol.ServingRejected, []string{n.Key}, 1
		} else {
			n.Key, n.Code, n.Detail = "", "", ""
		}
	}
	return nil
}

// askAboutWrites asks the nodes about each write since the mark. A node's first answer shows whether it follows all the keys.
// It is asked again only once it has reached the head, and only until it has served them.
func (w *waiter) askAboutWrites(ctx context.Context, nodes []*Node) error {
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool {
		before := w.onWrites[n.instance]
		return before == protocol.ServingYes || before == protocol.ServingBehind && n.serving != protocol.ServingYes
	})
	if len(nodes) == 0 || len(w.writes) == 0 {
		return nil
	}
	worst := map[string]*answer{}
	for page := range w.pages(w.writes) {
		answers, err := w.askEach(ctx, question{Kind: askServes, Writes: page}, nodes)
		if err != nil {
			return err
		}
		nodes = slices.DeleteFunc(nodes, func(n *Node) bool { return answers[n.instance] == nil })
		for instance, a := range answers {
			if before := worst[instance]; before == nil || a.Serving > before.Serving {
				worst[instance] = a
			}
		}
	}
	for _, n := range nodes {
		a := worst[n.instance]
		w.onWrites[n.instance] = a.Serving
		if a.Serving > n.serving {
			n.serving, n.Key, n.Code, n.Detail = a.Serving, a.Node.Key, a.Node.Code, a.Node.Detail
			n.State, n.Scope, n.Problems = a.Node.State, a.Node.Scope, a.Node.Problems
		} else if n.Key == "" {
			n.Key = a.Node.Key
		}
	}
	return nil
}

// checkEnd reads the log's state after the nodes have answered, and returns its creation time. A node that is past its end
// has rows that a restored bucket has lost, so its answer does not count.
func (w *waiter) checkEnd(ctx context.Context, nodes []Node) (log int64, err error) {
	end, err := w.data.Info(ctx)
	if err != nil || w.head == nil || end.Created.UnixNano() != w.head.Log {
		return end.Created.UnixNano(), err
	}
	if end.Last < w.head.Revision {
		if end, err = w.confirmedEnd(ctx); err != nil {
			return 0, err
		}
	}
	if end.Created.UnixNano() == w.head.Log && end.Last < w.head.Revision {
		return 0, rewoundTo(end.Last)
	}
	for i := range nodes {
		if n := &nodes[i]; n.Applied > end.Last && n.serving != protocol.ServingNever {
			n.serving, n.Reason = protocol.ServingBehind, reasonOtherLog
		}
	}
	return end.Created.UnixNano(), nil
}

// last reads a key's last message from the leader. It is zero if there is none.
func (o *origin) last(ctx context.Context, key string) (kv.Entry, error) {
	e, err := o.data.Entry(ctx, key)
	if errors.Is(err, kv.ErrKeyNotFound) || errors.Is(err, kv.ErrInvalidKey) {
		return kv.Entry{}, nil
	}
	return e, err
}
