package follower

import (
	"context"
	"errors"
	"strings"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
)

// If every key is written again while a fold is away, the bucket starts after the fold's cursor. It does so after a purge too.
// The same repair runs in both cases. Its result shows whether there was a fault, so nothing is reported before.

// causeOverwritten is the cause in the report of a repair that found no fault.
const causeOverwritten = "keys overwritten"

// mayBeOverwritten reports whether err is an expired cursor that ordinary writes can explain.
func (f *Follower) mayBeOverwritten(err error) bool {
	mode := f.cfg.Repair.Mode
	relists := f.repairer != nil && f.cfg.NewRepairer == nil && mode != repair.Off && mode != repair.Restore
	return errors.Is(err, kv.ErrCursorExpired) && relists && !f.m.SeenEvicting() && f.repairs.futile < repairsAtOnce
}

// explainExpiry logs an expired cursor after its repair. If there was no fault, it corrects the report's cause instead.
func (f *Follower) explainExpiry(expired error, r *repair.Report) {
	if f.onlyOverwritten(r) {
		r.Cause = causeOverwritten
		return
	}
	f.cfg.Logger.Warn("fold: the bucket has removed messages that this node had not read", "err", expired, "deleted_rows", r.Deleted)
}

// onlyOverwritten reports whether a finished repair shows no sign of an eviction or a purge. A purge leaves no delete markers,
// so it looks for those of the report's examples.
func (f *Follower) onlyOverwritten(r *repair.Report) bool {
	if r.Plan != protocol.PlanRelist.String() || r.Evicted || r.First > r.Last {
		return false
	}
	ctx, cancel := context.WithTimeout(f.ctx, readTimeout)
	defer cancel()
	for _, example := range r.Examples {
		key := example[strings.LastIndex(example, " ")+1:]
		if _, err := f.cfg.Reader.Entry(ctx, key); err != nil {
			return false
		}
	}
	return true
}
