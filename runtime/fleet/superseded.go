package fleet

import (
	"context"
	"slices"

	"github.com/typedfold/fold/internal/kv/settle"
)

// witnesses is how many nodes are asked what they received. Nodes with one scope receive nearly the same.
const witnesses = 16

// gap is a range of revisions that the log no longer has.
type gap struct{ first, last uint64 }

// supersede adds a revision to the report, which keeps the lowest maxKeys.
func (r *Report) supersede(revision uint64) {
	i, found := slices.BinarySearch(r.Superseded, revision)
	if !found && r.hasRoomFor(revision) {
		r.Superseded = slices.Insert(r.Superseded, i, revision)
		r.Superseded = r.Superseded[:min(len(r.Superseded), maxKeys)]
	}
}

func (r *Report) hasRoomFor(revision uint64) bool {
	return len(r.Superseded) < maxKeys || revision < r.Superseded[maxKeys-1]
}

// explainGaps reports the revisions in the gaps that were users' writes, and empties the gaps. The nodes have reached the head.
func (w *waiter) explainGaps(ctx context.Context, nodes []Node) error {
	asked := pickWitnesses(nodes)
	pagesToHead := w.head.Revision/settle.PageRevisions + 1
	remembered := (max(pagesToHead, settle.Pages) - settle.Pages) * settle.PageRevisions // the first revision that nodes know
	var pages map[string]*answer
	var number uint64
	for _, g := range w.gaps {
		ownFollows := g.last < w.lastOwn
		if !settle.Superseded(settle.NotReceived, ownFollows) {
			g.first = max(g.first, remembered)
		}
		for revision := g.first; revision <= g.last && w.report.hasRoomFor(revision); revision++ {
			if revision >= remembered && (pages == nil || number != revision/settle.PageRevisions) {
				number = revision / settle.PageRevisions
				var err error
				pages, err = w.askEach(ctx, question{Kind: askReceived, Page: number}, asked)
				if err != nil {
					return err
				}
				asked = slices.DeleteFunc(asked, func(n *Node) bool { return pages[n.instance] == nil })
			}
			if settle.Superseded(receiptAt(pages, revision), ownFollows) {
				w.report.supersede(revision)
			}
		}
	}
	w.gaps = nil
	return nil
}

func receiptAt(pages map[string]*answer, revision uint64) settle.Receipt {
	for _, a := range pages {
		if r := a.Received.At(revision); r != settle.NotReceived {
			return r
		}
	}
	return settle.NotReceived
}

// pickWitnesses returns the nodes to ask, with as many different scopes as there is room for.
func pickWitnesses(nodes []Node) []*Node {
	var first, others []*Node
	scopes := map[string]bool{}
	for i := range nodes {
		if n := &nodes[i]; scopes[n.Scope] {
			others = append(others, n)
		} else {
			first, scopes[n.Scope] = append(first, n), true
		}
	}
	all := append(first, others...)
	return all[:min(len(all), witnesses)]
}
