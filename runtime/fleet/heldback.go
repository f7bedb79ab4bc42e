package fleet

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/fold/recovery/ahead"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/runtime/kv"
)

// permitTime bounds both a node's comparison with the bucket, and the questions of HeldBack together.
const permitTime = 20 * time.Second

// HeldBack implements ahead.Asker. A node lists the bucket for its answer. So one node answers for all that have its
// scope and its cursor, and only a few are asked at once.
func (f recovery) HeldBack(ctx context.Context, p ahead.Permit) (holds ahead.Holds, _ error) {
	nodes, err := f.Nodes(ctx)
	if err != nil {
		return holds, err
	}
	nodes = slices.DeleteFunc(nodes, func(n Node) bool {
		return !n.LostLog || n.hasScope(p.Checked) || n.place.InMemory
	})

	type kind struct {
		scope   string
		log     int64
		applied uint64
	}
	kindOf := func(n Node) kind { return kind{n.Scope, n.place.Log, n.Applied} }
	representatives := map[kind]string{}
	var instances []string
	for _, n := range nodes {
		if representatives[kindOf(n)] == "" {
			representatives[kindOf(n)] = n.instance
			instances = append(instances, n.instance)
		}
	}

	answers := f.askAboutPermit(ctx, p, instances)
	for _, n := range nodes {
		switch a := answers[representatives[kindOf(n)]]; {
		case a == nil:
			holds.Unknown = append(holds.Unknown, n.Name)
		case len(a.Keys) > 0:
			holds.Held = append(holds.Held, ahead.Finding{Node: n.Name, Keys: a.Keys})
		}
	}
	return holds, ctx.Err()
}

// askAboutPermit returns the answers that have come in time, by instance.
func (f recovery) askAboutPermit(ctx context.Context, p ahead.Permit, instances []string) map[string]*answer {
	ctx, cancel := context.WithTimeout(ctx, permitTime)
	defer cancel()

	q := question{Kind: askPermit, Head: &settle.Head{Log: p.Log, Revision: p.Revision}, Checked: p.Checked.String()}
	all := map[string]*answer{}
	for some := range slices.Chunk(instances, maxAddressed) {
		answers, err := f.collect(ctx, q, some, some, replySilence)
		maps.Copy(all, answers)
		if err != nil {
			break
		}
	}
	return all
}

// answerPermit answers with a key because of which the node would ignore a permit, or that it has yet to write back,
// if it has one. It says meanwhile that it is working.
func (r *responder) answerPermit(ctx context.Context, q request) {
	ctx, cancel := context.WithTimeout(ctx, permitTime)
	defer cancel()

	find := r.uncheckedKey
	if q.Kind == askUnwritten {
		find = r.unwrittenKey
	}

	result := make(chan answer, 1)
	go func() {
		key, err := find(ctx, q.question)
		a := answer{Failed: err != nil}
		if key != "" {
			a.Keys = []string{key}
		}
		result <- a
	}()

	for {
		select {
		case a := <-result:
			q.reply(a)
			return
		case <-time.After(replySilence / 3):
			q.reply(answer{Working: true})
		}
	}
}

var errNoPermitNeeded = errors.New("the node does not wait for this permit")

// waitingFor returns the node's follower, unless the node needs no permit for the log that a question is about.
func (r *responder) waitingFor(ctx context.Context, q question) (*follower.Follower, error) {
	f := core.Follower(r.fold)
	stop := r.fold.Err()
	isStopped := errors.Is(stop, kv.ErrLogReplaced) || errors.Is(stop, kv.ErrLogRewound)
	if !isStopped || q.Head == nil || capability.Of(f.Store()).InMemory {
		return nil, errNoPermitNeeded
	}

	if log, err := f.Log().Info(ctx); err != nil || log.Created.UnixNano() != q.Head.Log { // as at another site
		return nil, cmp.Or(err, errNoPermitNeeded)
	}
	return f, nil
}

func (r *responder) uncheckedKey(ctx context.Context, q question) (string, error) {
	f, err := r.waitingFor(ctx, q)
	if err != nil {
		return "", err
	}
	checked, err := kv.ParseScope(q.Checked)
	if err != nil {
		return "", err
	}

	key, _, err := ahead.Unchecked(ctx, f, ahead.Permit{Log: q.Head.Log, Revision: q.Head.Revision, Checked: checked})
	return key, err
}
