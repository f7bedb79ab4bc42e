package fleet

import (
	"context"
	"slices"
)

// Nodes that hold the same records serve different rows only where one of them rejects a value. So the second pass of a
// comparison takes the rejected keys as one range, with the rows that reads return for them.

// compareServed is the second pass.
func (c *comparer) compareServed(ctx context.Context) error {
	all, first := c.nodes, len(c.result.Differences)
	c.served = true
	err := c.checkRejectedKeys(ctx)
	for i := first; i < len(c.result.Differences) && err == nil; i++ {
		d := &c.result.Differences[i]
		n := all[slices.IndexFunc(all, func(n Node) bool { return n.Name == d.Nodes[0] })]
		d.Rejection, err = c.rejectionOf(ctx, n, d.Key)
	}
	return err
}

// checkRejectedKeys reports the rejected keys for which the nodes serve different rows.
func (c *comparer) checkRejectedKeys(ctx context.Context) error {
	sums, ranges, err := c.sums(ctx, nil)
	if len(ranges) > 0 {
		err = c.list(ctx, func(n Node) uint64 { return sums[n.instance].Sums[0] }, "", "")
	}
	if err != nil {
		return err
	}
	return c.confirm(ctx)
}

// servedDifferences returns the nodes that reject the value of a key, and so don't serve the newest row that another node does.
func (c *comparer) servedDifferences(key string, heldBy func(Node) held) []Difference {
	var want held
	var rejecting []Node
	for _, n := range c.nodes {
		h := heldBy(n)
		if h.NoTable || c.isReported(key, n) {
			continue
		}
		if h.Revision > want.Revision {
			want = h
		}
		if h.Rejected {
			rejecting = append(rejecting, n)
		}
	}
	return differencesFrom(want, key, rejecting, heldBy)
}

func (c *comparer) isReported(key string, n Node) bool {
	return slices.ContainsFunc(c.result.Differences, func(d Difference) bool { return d.Key == key && slices.Contains(d.Nodes, n.Name) })
}

// rejectionOf returns why a node rejects the value of a key.
func (c *comparer) rejectionOf(ctx context.Context, n Node, key string) (*RejectReason, error) {
	if !slices.ContainsFunc(c.nodes, func(other Node) bool { return other.instance == n.instance }) { // it has stopped answering
		return &RejectReason{}, nil
	}
	answers, err := c.gather(ctx, question{Kind: askHeld, Keys: []string{key}}, []Node{n}, func(*answer) bool { return true })
	if a := answers[n.instance]; a != nil {
		return &RejectReason{Code: a.Node.Code, Detail: a.Node.Detail}, err
	}
	return &RejectReason{}, err
}
