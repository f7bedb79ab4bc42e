package rounds

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/runtime/store"
)

// Status is a snapshot of a Scheduler's state.
type Status struct {
	// Running is true during a round on this node. Began is the start of the latest round.
	Running bool
	Began   time.Time
	// Outlook is the latest forecast, made at Looked, which is zero until the pointer and the log
	// have been read. AtRisk is the condition of Events.Risk.
	Outlook Outlook
	Looked  time.Time
	AtRisk  bool
	// LookErr is the error of the last poll, if any. The earlier values stay in use.
	LookErr error
	// Last, Err and Ended describe this node's last round. Ended is zero if there was none.
	Last  Result
	Err   error
	Ended time.Time
	// Failures counts this node's consecutive failed rounds, ignoring those that ended in NotHeld.
	Failures int
	// PruneErr is the error of this node's last prune. Old artifacts pile up while prunes fail.
	PruneErr error
	// Next is when this node's next round is due. A newer artifact from any node postpones it.
	Next time.Time
	// Hint is advice for the operator, or "" if no action is needed.
	Hint string
}

// Status returns the current state. It is safe for concurrent use, never waits for a round, and
// works before, during and after Run.
func (s *Scheduler) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

func (s *Scheduler) note(change func(*Status)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.status)
	s.status.Hint = s.status.hint()
}

func (st *Status) looked(now time.Time, out Outlook, risk bool, err error) {
	st.Outlook, st.AtRisk, st.LookErr, st.Next, st.Looked = out, risk, err, out.Next, now
}

func (st *Status) ended(res Result, err error, failures int, notBefore time.Time) {
	st.Running, st.Last, st.Err, st.Failures, st.Next, st.Ended = false, res, err, failures, notBefore, time.Now()
	if res.Ending == Published {
		st.PruneErr = res.PruneErr
	}
}

func (st *Status) hint() string {
	var all []string
	if out := &st.Outlook; st.AtRisk && out.HasNewest {
		all = append(all, fmt.Sprintf("the newest artifact becomes too old to restore from at %s, at the bucket's current eviction "+
			"rate: make sure an export succeeds before then, or increase the bucket's retention",
			out.ImpossibleAt.UTC().Format(time.RFC3339)))
	} else if st.AtRisk {
		all = append(all, "no node can be restored, since there is no artifact: make sure an export succeeds")
	}
	if err := st.Outlook.Newest.Err; errors.Is(err, store.ErrFormat) {
		all = append(all, "the pointer was written by a newer build and is not replaced: upgrade this node")
	} else if err != nil {
		all = append(all, "this build cannot read the pointer, and will replace it unless it is ahead: make sure all nodes that publish under this key run the same build")
	}
	if st.PruneErr != nil {
		all = append(all, "old artifacts were not pruned: "+hintOf(st.PruneErr))
	}
	if st.LookErr != nil {
		all = append(all, "the object store or the bucket can't be read: "+hintOf(st.LookErr))
	}
	if st.Failures > 0 {
		all = append(all, fmt.Sprintf("%d export rounds in a row failed here: %s", st.Failures, hintOf(st.Err)))
	}
	return strings.Join(all, "; ")
}

// hintOf returns err's hint, or its text if it has none.
func hintOf(err error) string {
	if err == nil {
		return "another node holds the lease now"
	}
	return cmp.Or(failure.Hint(err), err.Error())
}
