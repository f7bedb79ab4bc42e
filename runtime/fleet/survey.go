package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// The values of Node.Reason.
const (
	reasonUnconfirmed = "unconfirmed rows"
	reasonOtherLog    = "follows an earlier state of the bucket"
	reasonRendering   = "its tables have the change, but Render has not finished"
	reasonNoRender    = "Render has not been called since a restart"
	reasonRetrying    = "Render has failed, and is being retried"
)

// survey asks the nodes whether they serve everything up to the head, and each of the writes. Like round, it returns the
// answers so far with an error.
func (w *waiter) survey(ctx context.Context, in inbox) (*round, error) {
	q := question{Kind: askServes, Render: !w.tablesOnly, FromRender: w.fromRender}
	if w.head == nil {
		q.Writes = w.writes
		return w.round(ctx, in, q, w.where)
	}
	q.Head = new(w.head.Head)
	r, err := w.round(ctx, in, q, w.where)
	if r == nil {
		return nil, err
	}
	nodes := r.answered()
	if err == nil && slices.ContainsFunc(nodes, w.mayHaveLostTail) {
		err = w.head.confirmTime(ctx, w.data)
	}
	if err == nil {
		err = w.checkHalted(ctx, nodes)
	}
	if err == nil {
		err = w.askAboutWrites(ctx, nodes)
	}
	if err == nil {
		err = w.askAboutTables(ctx, nodes)
	}
	for _, n := range nodes {
		unsure := len(w.writes) > 0 && w.onWrites[n.instance] != protocol.ServingYes || len(w.tables) > 0 && !w.hasTables[n.instance]
		if n.serving == protocol.ServingYes && unsure {
			n.serving = protocol.ServingBehind
		}
	}
	if err == nil {
		err = w.compareMirrors(ctx, nodes)
	}
	return r, err
}

// mayHaveLostTail reports whether a node has applied the head's revision, and gives no reason why it is still behind.
func (w *waiter) mayHaveLostTail(n *Node) bool {
	return n.serving == protocol.ServingBehind && n.Applied >= w.head.Revision && n.Reason == ""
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

// askAboutTables asks the nodes that have reached the head whether they have the tables of the caller's rows. For each
// table, one key in the node's scope shows that.
func (w *waiter) askAboutTables(ctx context.Context, nodes []*Node) error {
	if len(w.tables) == 0 {
		return nil
	}
	byScope := map[string][]*Node{}
	for _, n := range nodes {
		if n.serving == protocol.ServingYes && !w.hasTables[n.instance] {
			byScope[n.Scope] = append(byScope[n.Scope], n)
		}
	}
	for text, group := range byScope {
		scope := parseScope(text)
		var samples []write
		for _, keys := range w.tables {
			if i := slices.IndexFunc(keys, scope.Contains); i >= 0 {
				samples = append(samples, write{Key: keys[i], Log: w.head.Log})
			}
		}
		for page := range w.pages(samples) {
			answers, err := w.askEach(ctx, question{Kind: askServes, Writes: page}, group)
			if err != nil {
				return err
			}
			group = slices.DeleteFunc(group, func(n *Node) bool {
				a := answers[n.instance]
				if a != nil && a.Serving == protocol.ServingNever {
					n.serving, n.Key = a.Serving, a.Node.Key
				}
				return a == nil || a.Serving == protocol.ServingNever || a.Serving == protocol.ServingBehind
			})
		}
		for _, n := range group {
			w.hasTables[n.instance] = true
		}
	}
	return nil
}

// parseScope parses Node.Scope. A text that was shortened counts as all keys, so the node is asked about every table.
func parseScope(text string) kv.Scope {
	scope, _ := kv.ParseScope(text)
	return scope
}

// checkScopes fails a wait that has passed, if one of the caller's rows is outside the scopes of all the nodes.
func (w *waiter) checkScopes() error {
	r := w.report
	var prefixes []string
	for _, n := range r.Applied {
		scope := parseScope(n.Scope)
		if scope.IsAll() {
			return nil
		}
		prefixes = append(prefixes, scope.List()...)
	}
	followed, err := kv.Prefixes(prefixes...)
	if err != nil {
		return err
	}
	for _, keys := range w.tables {
		for _, key := range keys {
			if followed.Contains(key) {
				continue
			}
			r.Applied, r.OutOfScope = []Node{}, r.Applied
			for i := range r.OutOfScope {
				r.OutOfScope[i].Key = key
			}
			return advised{fmt.Errorf("%w: key %q is outside the scope of every selected node", ErrNotServed, key),
				"check the key, or start a node whose scope has it"}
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
