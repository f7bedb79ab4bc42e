package runtime

import (
	"context"
	"errors"
	"fmt"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/follow/badrow"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/row/migrate"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/runtime/kv"
)

// This file finds the stored rows that the functions of Follow can go without, because the bucket has changed them.
// A start needs that if a function fails on a stored row, or if earlier starts have died.

// errOutdated is the reason of the rejection of a stored row that the start has gone on without. Stores hold its
// text, and later starts compare it, so it must not change.
var errOutdated = errors.New("a start has failed on the stored rows, so this one waits for its newer value")

// isOutdated implements migrate.Judge.Outdated.
func isOutdated(stored []byte) bool {
	rej, err := parseRejection(stored)
	return err == nil && rej.Err != nil && rej.Err.Error() == errOutdated.Error()
}

// maxWindowBytes is the size of a badrow.Window on a node without a budget.
const maxWindowBytes = 64 << 20

// outdated reports for each event whether the start may go on without its row, because a newer value has replaced it.
// If that value is in the bucket, the start waits for it. failed is true once a function has failed on the rows.
func (s *followStart) outdated(ctx context.Context, rows []migrate.Offered, events []badrow.Event, failed bool) []bool {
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
		if err := s.askBucket(ctx, rows, false); err != nil || s.window == nil {
			continue
		}
		changed, refused := s.window.Outdated(e)
		outdated[i] = changed && (failed || !refused)
		if outdated[i] && len(s.b.recovery.ahead) == 0 { // one key is enough to make the start wait
			s.b.recovery.ahead[e.Key] = 0
		}
	}
	return outdated
}

// triesNewer reports whether a start after several deaths passes the newer values to the functions first. A row whose
// newer value they reject is not left out, since it is the last good one.
func (s *followStart) triesNewer() bool {
	return s.t.Schema.OnReject != foldv1.OnReject_ON_REJECT_DROP_ROW && !s.b.recovery.plan.HideLastGood
}

// askBucket moves s.window to the rows, unless it has them. It returns an error only if a function has failed to undo
// a newer value that it was tried with.
func (s *followStart) askBucket(ctx context.Context, rows []migrate.Offered, tries bool) error {
	if s.unanswered || len(rows) == 0 || s.window != nil && s.window.Reaches(rows[len(rows)-1].Key) {
		return nil
	}
	s.k.timers.Worker.Stop() // a slow server is no stuck hook
	defer s.startTimer()
	s.window, s.unanswered = nil, true
	if !s.b.recovery.enabled || !s.b.reachLog(ctx) {
		return nil
	}
	newer := newerValues{s: s, tries: tries}
	if err := newer.compare(ctx, rows[0].Key); err != nil {
		s.askErr = fmt.Errorf("read newer rows from the bucket: %w", err)
		return newer.err
	}
	s.window, s.unanswered = newer.window, false
	s.b.recovery.plan.Audit = s.b.recovery.plan.Audit || s.window.Unwatched
	return newer.err
}

func (s *followStart) startTimer() {
	s.k.timers.Worker.Start(follower.CallHook)
	s.k.timers.Worker.SetTable(s.t.Name)
}

// newerValues judges the bucket's newer values for one window.
type newerValues struct {
	s      *followStart
	window *badrow.Window

	tries   bool // the functions get the values
	waiting []migrate.Offered
	size    int // of the waiting values
	err     error
}

// compare sets the window that begins at a key.
func (n *newerValues) compare(ctx context.Context, from string) error {
	b := n.s.b
	snap, err := b.store.Snapshot()
	if err != nil {
		return err
	}
	defer func() { _ = snap.Close() }()
	table, err := b.describeTable(n.s.t, snap)
	if err != nil {
		return err
	}
	// The filter of a first load is not in use during a start, so the window takes its share.
	limit := max(capability.Of(b.store).Budget.KeyFilter(maxWindowBytes)/badrow.WindowRowBytes, b.refoldRows)
	if n.window, err = badrow.ReadWindow(ctx, snap, table, from, limit); err != nil {
		return err
	}
	err = n.window.Compare(ctx, b.bucket, table, func(u *kv.Update) badrow.Fate { return n.judge(ctx, *u) })
	if err == nil {
		n.try(ctx)
	}
	return err
}

// judge returns the fate of a row by the table's checks and derived values.
func (n *newerValues) judge(ctx context.Context, u kv.Update) badrow.Fate {
	t, key := n.s.t, n.s.t.newKey()
	m, rej := t.parse(&u, key)
	if rej == nil {
		rej = t.derive(u.Key, u.Version.Seq(), m).failure
	}
	switch {
	case rej != nil && t.Schema.OnReject == foldv1.OnReject_ON_REJECT_DROP_ROW:
		return badrow.Removes
	case rej != nil:
		return badrow.Keeps
	case n.tries:
		n.size += len(u.Value)
		u.Value = nil // it may share the memory of a whole delivery
		n.waiting = append(n.waiting, migrate.Offered{Update: &u, Parsed: key, Row: m})
		if len(n.waiting) == n.s.b.refoldRows || n.size >= migrate.ChunkBytes {
			n.try(ctx)
		}
	}
	return badrow.Replaces
}

// try passes the waiting values to the functions, and notes which of them they reject. The table does not have those
// values, so it then passes a delete for each.
func (n *newerValues) try(ctx context.Context) {
	rows := n.waiting
	n.waiting, n.size = nil, 0
	if n.err != nil || len(rows) == 0 {
		return
	}
	n.s.startTimer()
	defer n.s.k.timers.Worker.Stop()
	r := n.s.newDelivery(rows)
	_ = r.deliver(ctx, 0, len(rows)) // the catch-up meets a failure again, and handles it
	r.omit = make([]bool, len(rows))
	for i, row := range rows {
		r.omit[i] = true
		if r.rejected[i] != nil {
			n.window.Refuse(row.Key)
		}
	}
	n.err = r.deliver(ctx, 0, len(rows))
}
