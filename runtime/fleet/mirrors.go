package fleet

import (
	"context"
	"time"

	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/kv/diverge"
	"github.com/typedfold/fold/runtime/protocol"
)

// A node of a mirror can be at the head, and lack a write that the mirror has skipped; see package diverge. That is a
// property of the mirror. So a wait has one node of each mirror compare it with the bucket, and not each node.

// The values of Node.Reason for the nodes of a mirror.
const (
	reasonParted     = "mirror has diverged"
	reasonUncompared = "its mirror is not compared with the bucket yet"
)

// mirror describes the mirror that a node follows. The fields are those of diverge.State.
type mirror struct {
	ID       int64  `json:"id"`
	Compared uint64 `json:"compared"`
	Through  uint64 `json:"through"`
	Parted   bool   `json:"parted,omitempty"`
	Failed   bool   `json:"failed,omitempty"`
	Denied   bool   `json:"denied,omitempty"`
}

// mirrorOf returns nil for nil.
func mirrorOf(s *diverge.State) *mirror {
	if s == nil {
		return nil
	}
	return &mirror{
		ID: s.Mirror, Compared: s.Compared, Through: s.Through,
		Parted: s.Parted != "", Failed: s.Unchecked != "", Denied: s.Denied,
	}
}

// comparesBetter reports whether a node with m is more likely than one with other to finish a comparison soon.
func (m *mirror) comparesBetter(other *mirror) bool {
	switch {
	case m.Denied != other.Denied:
		return other.Denied
	case m.Failed != other.Failed:
		return other.Failed
	}
	return m.Compared > other.Compared
}

// answerCompare compares the node's mirror, and says meanwhile that it is working.
func (r *responder) answerCompare(ctx context.Context, q request) {
	if r.held.Load() >= maxHeld {
		q.reply(answer{Failed: true})
		return
	}
	r.held.Add(1)
	r.wg.Go(func() {
		defer r.held.Add(-1)
		result := make(chan *diverge.State, 1)
		go func() { result <- core.Parting(r.fold).Ask(ctx) }()
		for {
			select {
			case s := <-result:
				q.reply(answer{Failed: s == nil, Mirror: mirrorOf(s)})
				return
			case <-time.After(replySilence / 3):
				q.reply(answer{Working: true})
			}
		}
	})
}

// compareMirrors lets the nodes of a mirror count only once that has been compared up to the head, during this wait.
// If none of them may compare it, they count with Node.MirrorUnchecked.
func (w *waiter) compareMirrors(ctx context.Context, nodes []*Node) error {
	sites, chosen := map[int64][]*Node{}, map[int64]*Node{}
	for _, n := range nodes {
		if n.mirror == nil || n.serving != protocol.ServingYes || w.compared[n.mirror.ID] {
			continue
		}
		id := n.mirror.ID
		sites[id] = append(sites[id], n)
		if chosen[id] == nil || n.mirror.comparesBetter(chosen[id].mirror) {
			chosen[id] = n
		}
	}
	var asked []string
	for id, n := range chosen {
		for _, other := range sites[id] {
			other.MirrorUnchecked = n.mirror.Denied
		}
		if n.mirror.Denied {
			delete(chosen, id)
		} else {
			asked = append(asked, n.instance)
		}
	}
	if len(asked) == 0 {
		return nil
	}
	answers, err := w.collect(ctx, question{Kind: askCompare}, asked, asked, replySilence)
	var doubters []*Node
	for id, n := range chosen {
		var found mirror
		if a := answers[n.instance]; a != nil && a.Mirror != nil {
			found = *a.Mirror
		}
		w.compared[id] = found.ID == id && found.Through >= w.head.Revision && !found.Parted && !found.Failed
		if w.compared[id] {
			continue
		}
		reason := reasonUncompared
		if found.Parted {
			reason, doubters = reasonParted, append(doubters, sites[id]...)
		}
		for _, other := range sites[id] {
			other.serving, other.Reason = protocol.ServingBehind, reason
		}
	}
	if err == nil && len(doubters) > 0 {
		err = w.spreadDoubt(ctx, doubters)
	}
	return err
}

// spreadDoubt makes the nodes of a mirror that has parted compare it too, so that each of them reports it.
func (w *waiter) spreadDoubt(ctx context.Context, nodes []*Node) error {
	var instances []string
	for _, n := range nodes {
		if !w.doubted[n.instance] {
			w.doubted[n.instance], instances = true, append(instances, n.instance)
		}
	}
	_, err := w.collect(ctx, question{Kind: askDoubt}, instances, instances, replySilence)
	return err
}
