package fold

import (
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/fold/badrow"
	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/row/migrate"
)

// This file passes the stored rows to the functions of Follow. They get them from the scan that judges those rows at
// each start, so a row that they reject is hidden before an index or a reader has it.

// errOutdated is the reason of the rejection of a stored row that the start has gone on without.
var errOutdated = errors.New("a start has failed on the stored rows, so this one waits for its newer value")

// followContext returns the context for the calls with the stored rows. Until started is called it ends with ctx, and
// after that when the fold stops. So work that a function begins for a row lasts as long after a restart as before it.
func (k *tableSink) followContext(ctx context.Context) (_ context.Context, started func()) {
	lasting, end := context.WithCancel(context.WithoutCancel(ctx))
	k.endFollowContext = end
	unlink := context.AfterFunc(ctx, end)
	return lasting, func() { unlink() }
}

// followStart passes one table's stored rows to the functions of Follow.
type followStart struct {
	b *Builder
	k *tableSink
	t *table
	// newer has the rows that the bucket has changed, in the form of recovery.ahead. It is nil until they are needed.
	newer  map[string]uint64
	askErr error
}

// offer implements migrate.Judge.Offer.
func (s *followStart) offer(ctx context.Context, rows []migrate.Offered) (rejections [][]byte, err error) {
	r := s.newDelivery(rows)
	result := new(badrow.Search).Run(badrow.Attempt{
		Events:    r.described,
		Failures:  badrow.SearchAfter, // a start makes one attempt
		OmitFirst: s.b.recovery.plan.GuardLoad && s.b.recovery.log != nil,
		Call: func(lo, hi int, omit []bool) error {
			s.k.timers.Worker.Restart()
			r.omit = omit
			return r.deliver(ctx, lo, hi)
		},
		Final:  func(err error) bool { return isFatal(err) || ctx.Err() != nil },
		AskLog: func(events []badrow.Event) []bool { return s.outdated(ctx, rows, events) },
	})
	if result.Err != nil {
		r.nameKeys(result.Err, result.Failing)
		if e, ok := errors.AsType[*HookError](result.Err); ok {
			e.load, e.First, e.Last = true, 0, 0
		}
		return nil, errors.Join(result.Err, s.askErr)
	}
	r.rejectOmitted(result.Omitted, errOutdated)
	for _, rej := range r.rejected {
		if rej != nil {
			s.t.failedAtStart.Store(true)
		} else if len(s.t.derivations) == 0 { // otherwise the residents set it
			s.t.hasServed.Store(true)
		}
	}
	return s.encode(r.rejected)
}

// newDelivery returns the delivery of the rows as puts.
func (s *followStart) newDelivery(rows []migrate.Offered) *redelivery {
	h := newHookRun(s.k.follow, len(rows))
	h.loading = true
	described := make([]badrow.Event, len(rows))
	for i, offered := range rows {
		row := offered.Row.(keyedRow)
		h.add(s.t, offered.Update, &rowEvent{op: OpPut, key: row.key, value: row.row.message}, true)
		described[i] = badrow.Event{Key: offered.Key, Revision: offered.Version.Seq(), Put: true}
	}
	return newRedelivery(h, described, s.k.log)
}

// encode returns the stored form of each rejection that is not nil.
func (s *followStart) encode(rejected []*Rejection) (stored [][]byte, err error) {
	stored = make([][]byte, len(rejected))
	for i, rej := range rejected {
		if rej == nil {
			continue
		}
		if s.t.Schema.From != "" {
			return nil, fmt.Errorf("a projected row cannot be rejected: %w", rej)
		}
		if stored[i], err = rej.AppendBinary(nil); err != nil {
			return nil, err
		}
	}
	return stored, nil
}

// outdated reports for each event whether the start may go on without its row, because a newer value has replaced it.
// If that value is in the bucket, the start waits for it.
func (s *followStart) outdated(ctx context.Context, rows []migrate.Offered, events []badrow.Event) []bool {
	dispensable := map[string]bool{}
	for _, row := range rows {
		if row.Dispensable {
			dispensable[row.Key] = true
		}
	}
	outdated := make([]bool, len(events))
	for i, e := range events {
		if dispensable[e.Key] {
			outdated[i] = true
			continue
		}
		revision, changed := s.newerRows(ctx)[e.Key]
		if changed && (revision == 0 || revision != e.Revision) {
			outdated[i] = true
			s.b.recovery.ahead[e.Key] = 0
		}
	}
	return outdated
}

// newerRows returns s.newer, and asks the bucket for it the first time. It is empty if NATS does not answer.
func (s *followStart) newerRows(ctx context.Context) map[string]uint64 {
	if s.newer != nil {
		return s.newer
	}
	s.newer = map[string]uint64{}
	timer := &s.k.timers.Worker
	timer.Stop() // a slow server is no stuck hook
	defer func() {
		timer.Start(follower.CallHook)
		timer.SetTable(s.t.Name)
	}()
	if !s.b.recovery.enabled || !s.b.reachLog(ctx, badrow.StartLimit) {
		return s.newer
	}
	snap, err := s.b.store.Snapshot()
	if err == nil {
		defer func() { _ = snap.Close() }()
		_, err = s.b.corrections(ctx, s.t, snap, s.newer)
	}
	if err != nil {
		s.askErr = fmt.Errorf("read newer rows from the bucket: %w", err)
	}
	return s.newer
}
