package follower

import (
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/catchup"
	"github.com/typedfold/fold/runtime/kv"
)

// turnsOf returns the queue of the folds that share memory with this one, or nil if it takes no turns.
func turnsOf(cfg *Config) *catchup.Queue {
	if queue := capability.Of(cfg.Store).Turns; queue != nil && cfg.Deriver == nil {
		return queue()
	}
	return nil
}

// openInTurn opens a watch, and takes a turn from q if the watch is far behind. q may be nil.
//
// Only an open watch shows the backlog, and that the server answers. But it receives at once, so it is closed during a wait.
func (f *Follower) openInTurn(q *catchup.Queue, req kv.OpenRequest, adopted bool) (kv.Watch, *catchup.Turn, error) {
	w, err := f.openUnlessPermitted(req, adopted)
	if err != nil || q == nil {
		return w, nil, err
	}
	if !req.After.IsNone() && eviction.Of(w.Info().Retention).Evicts() {
		return w, nil, nil // the cursor could expire during a wait
	}
	opened := OpenedInput(w.Info(), req.After, 0)
	turn := q.Join(opened.Backlog)
	if turn == nil || turn.Begun() {
		return w, turn, nil
	}
	CloseWatch(f.ctx, w)
	f.cfg.Logger.Info("fold: waiting for other folds to catch up first", "backlog", opened.Backlog)
	f.post(turnAwaited{opened.Head})
	if err = turn.Wait(f.ctx); err == nil {
		w, err = f.openUnlessPermitted(req, adopted)
	}
	if err != nil {
		turn.End()
		return nil, nil, err
	}
	return w, turn, nil
}
