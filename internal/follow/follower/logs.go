package follower

import (
	"errors"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
)

// Logs numbers the logs that a bucket has had since the follower started, beginning with 0. A replaced or rewound log
// uses revisions again, so a revision means something only together with such a number.
type Logs struct {
	// Bucket is the log that the bucket has, as far as the follower knows. Updates is that of the updates that it
	// applies, and Rows the oldest one that a stored row may be from. They differ from the moment that a change is
	// noticed until the new log is loaded, or the earlier one is back.
	Bucket, Updates, Rows uint32
	// Loading means that the store's cursor is of the log Updates, whose values are replacing the rows.
	Loading bool
	// Rewound tells the kind of the latest change.
	Rewound bool
}

// Logs returns the current numbers. It takes no lock, since every read calls it.
func (f *Follower) Logs() Logs {
	if logs := f.published.logs.Load(); logs != nil {
		return *logs
	}
	return Logs{}
}

// noteLogChange sets logChanged if err reports a replaced or rewound log.
func (s *Status) noteLogChange(err error) {
	if rewound := errors.Is(err, kv.ErrLogRewound); rewound || errors.Is(err, kv.ErrLogReplaced) {
		s.logChanged, s.logs.Rewound = true, rewound
		_, s.isMove = errors.AsType[*settle.MovedError](err)
	}
}

// HasMoved reports whether the log has changed because the fold has probably moved between a mirror and its origin.
func (s *Status) HasMoved() bool { return s.logChanged && s.isMove }

// countNewLog advances Logs.Updates if a repair has moved the fold to another log. A permit also serves for an expired
// cursor, so an adoption alone does not tell.
func (f *Follower) countNewLog(out *repair.Outcome, report *repair.Report) {
	s, created := &f.draft, f.log.getIdentity().CreatedUnixNano
	replaced := created != 0 && created != out.Known.CreatedUnixNano
	rewound := out.Adopted && (s.logChanged || report.Last < f.repairs.startedAt.Revision())
	if replaced || rewound {
		s.logs.Updates++
		s.logs.Rewound, s.adopting = !replaced, true
	}
}

// publishLogs completes the draft's numbers and publishes them. It must precede the status, so that a caller who has
// waited for the new log's rows can write at their revisions.
func (f *Follower) publishLogs() {
	s, logs := &f.draft, &f.draft.logs
	logs.Bucket = logs.Updates
	if s.logChanged && !s.adopting {
		logs.Bucket++
	}
	following := !s.logChanged && !s.adopting
	if following && s.watch != nil && !s.CatchingUp {
		logs.Rows = logs.Updates
	}
	logs.Loading = following && logs.Rows != logs.Updates
	if *logs != f.Logs() {
		f.published.logs.Store(new(*logs))
	}
}
