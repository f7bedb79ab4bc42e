package follower

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// notRunning returns a follower that the test steps by hand.
func notRunning(resume kv.Cursor) *Follower {
	log := slog.New(slog.DiscardHandler)
	f := New(Config{Resume: resume, Handler: nopHandler{}, Logger: log, Watchdog: NewWatchdog(time.Hour, log)})
	f.m, _ = machine.New(machine.Config{HasStore: true, CanRepair: true, MaxUpdates: 1, MaxBytes: 1}, resume, kv.PendingAudit{})
	return f
}

// nopHandler parses nothing.
type nopHandler struct{ Handler }

func (nopHandler) Parse(*Batch, int) {}

// scriptedWatch returns its deliveries, and then kv.ErrWatchLost.
type scriptedWatch struct {
	info       kv.LogInfo
	deliveries []kv.Delivery
}

func (w *scriptedWatch) Info() kv.LogInfo { return w.info }

func (w *scriptedWatch) Next(_ context.Context, into kv.Delivery, _, _ int) (kv.Delivery, error) {
	if len(w.deliveries) == 0 {
		return into, kv.ErrWatchLost
	}
	d := w.deliveries[0]
	w.deliveries = w.deliveries[1:]
	d.Updates = append(into.Updates, d.Updates...)
	return d, nil
}

func (w *scriptedWatch) Close(context.Context) error { return nil }

// The changes of a canceled audit are refused; those of the repair after it are not.
func TestCanceledAuditChangesNothing(t *testing.T) {
	f := notRunning(kv.CursorAt(5))
	_, f.audits.stop = context.WithCancel(t.Context())
	f.audits.id = 1
	if err := f.superseded(injector{audit: 1}); err != nil {
		t.Errorf("an audit that is under way: %v", err)
	}
	f.endAudit()
	if err := f.superseded(injector{audit: 1}); !errors.Is(err, errAuditCanceled) {
		t.Errorf("an audit that is over: %v", err)
	}
	if err := f.superseded(injector{audit: 0}); err != nil {
		t.Errorf("a repair: %v", err)
	}
	if f.audits.stop != nil {
		t.Error("it can be ended twice")
	}
}

// An audit that started before an eviction was seen fails; one that started after it does not.
func TestEvictionFailsRunningAudit(t *testing.T) {
	f := notRunning(kv.Cursor{Version: kv.Revision(5), SeenEvicting: true})
	f.repairs.startedAt = kv.CursorAt(5)
	ended := auditEnded{in: machine.Audited{Before: 5}}
	if in, ok := f.audited(ended).(machine.Audited); !ok || !errors.Is(in.Err, errEvictedSince) {
		t.Errorf("unaware: %+v", in)
	}
	f.repairs.startedAt.SeenEvicting = true
	if in, ok := f.audited(ended).(machine.Audited); !ok || in.Err != nil {
		t.Errorf("aware: %+v", in)
	}
}

// The last watch's position does not apply to the cursor that a repair moves to.
func TestRepairDropsWatermark(t *testing.T) {
	f := notRunning(kv.CursorAt(5))
	lost, watermark := time.Unix(7, 0), kv.Watermark{Revision: 5, UnixNano: 8}
	f.lostAt, f.watermark = lost, watermark
	f.adoptIdentity()
	if f.lostAt != lost || f.watermark != watermark {
		t.Error("forgotten, and no repair is taken over")
	}
	f.repairs.identity = &kv.LogIdentity{CreatedUnixNano: 9}
	f.adoptIdentity()
	if !f.lostAt.IsZero() || f.watermark != (kv.Watermark{}) || f.log.getIdentity().CreatedUnixNano != 9 || f.repairs.identity != nil {
		t.Errorf("lost %v, watermark %+v, log %+v", f.lostAt, f.watermark, f.log.getIdentity())
	}
}

// A re-list may be of another log with a lower head; a resume is of the same log.
func TestOnlyRelistLowersHead(t *testing.T) {
	f := notRunning(kv.CursorAt(5))
	open := func(after kv.Cursor, head uint64) {
		watchOpened{in: machine.Opened{Head: head}, watch: &openWatch{reading: &reading{info: kv.LogInfo{Last: head}}, after: after}}.handle(f)
	}
	open(kv.Cursor{}, 9)
	open(kv.CursorAt(5), 7) // an answer of a replica that is behind
	if f.draft.Head != 9 {
		t.Errorf("head %d, want 9", f.draft.Head)
	}
	open(kv.Cursor{}, 3)
	if f.draft.Head != 3 {
		t.Errorf("head %d, want the new log's 3", f.draft.Head)
	}
}

// A frontier advances the cursor and may call for an audit, even if the watch is lost right after it.
func TestFrontierBeforeErrorCounts(t *testing.T) {
	f := notRunning(kv.CursorAt(5))
	w := &scriptedWatch{info: kv.LogInfo{Last: 9}, deliveries: []kv.Delivery{{Frontier: 9, Pending: 1}}}
	unsealed := func() protocol.MarkerRules { return protocol.MarkerRules{Purge: true} }
	ow := &openWatch{w: w, reading: &reading{info: w.info}, reported: 5, gaps: newGapDetector(kv.OpenRequest{After: kv.CursorAt(5)}, w.info, unsealed)}
	ask := machine.Receive{Max: 100, MaxBytes: 1 << 20, Gather: true}
	got, ok := f.next(t.Context(), ow, ask).(batchReceived)
	if !ok || got.in.Batch.Frontier != 9 || got.in.Batch.AuditReasons != kv.AuditMarkers {
		t.Errorf("received: %t, %+v", ok, got.in.Batch)
	}
	if end, ok := f.next(t.Context(), ow, ask).(watchEnded); !ok || !errors.Is(end.in.Err, kv.ErrWatchLost) {
		t.Errorf("ended: %t, %v", ok, end.in.Err)
	}
}

func TestLateUpdateNeedsAudit(t *testing.T) {
	for rev, want := range map[uint64]kv.AuditReason{4: 0, 5: 0, 6: 0, 7: kv.AuditIdentity, 8: 0} {
		var logged strings.Builder
		f := notRunning(kv.CursorAt(5))
		f.cfg.Logger = slog.New(slog.NewTextHandler(&logged, nil))
		at := time.Unix(9, 0)
		w := &scriptedWatch{deliveries: []kv.Delivery{{Updates: append(changed(6, at), changed(8, at)...)}, {Updates: changed(rev, at)}}}
		ow := &openWatch{w: w, reading: &reading{info: w.info}, order: orderFilter{after: 5}, gaps: newGapDetector(kv.OpenRequest{After: kv.CursorAt(5)}, w.info, f.log.markerRules)}
		ask := machine.Receive{Max: 100, MaxBytes: 1 << 20}
		f.next(t.Context(), ow, ask)
		got, _ := f.next(t.Context(), ow, ask).(batchReceived)
		if got.in.Batch.Updates != 0 || got.in.Batch.AuditReasons != want || strings.Contains(logged.String(), "out of order") != (want != 0) {
			t.Errorf("revision %d after 6 and 8: %+v, logged %q", rev, got.in.Batch, &logged)
		}
	}
}

// fixedInfo is a watcher that only answers Info.
type fixedInfo struct {
	kv.Watcher
	info kv.LogInfo
}

func (w fixedInfo) Info(context.Context) (kv.LogInfo, error) { return w.info, nil }

// A row written two hours ago has left a log whose age limit is a day. That is a purge unless the limit used to be lower.
func TestRaisedAgeLimitIsNoPurge(t *testing.T) {
	s, err := logstore.Open(filepath.Join(t.TempDir(), "fold.log"), logstore.Options{Durability: logstore.None})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Close() }()
	at := time.Unix(9, 0)
	if err := s.Apply(t.Context(), &store.Batch{Updates: changed(1, at)}, kv.CursorAt(2)); err != nil {
		t.Fatal(err)
	}
	for earlier, audits := range map[time.Duration]int{time.Hour: 0, 24 * time.Hour: 1, 0: 1} {
		info := kv.LogInfo{
			Created: at, ServerTime: at.Add(2 * time.Hour), First: 2, Last: 2, Markers: protocol.MarkerRules{Purge: true},
			Retention: kv.Retention{EvictsCurrentValues: true, AgeLimit: 24 * time.Hour},
		}
		d := purgeDetector{f: New(Config{Store: s, Watcher: fixedInfo{info: info}})}
		info.Retention.AgeLimit = earlier
		d.f.log.opened(&reading{info: info})
		if err := d.check(); err != nil || len(d.f.inbox) != audits {
			t.Errorf("earlier limit %v: %d audits requested, want %d (%v)", earlier, len(d.f.inbox), audits, err)
		}
	}
}

func TestPublishingDoesNotAllocate(t *testing.T) {
	f := notRunning(kv.CursorAt(5))
	f.draft.Hydrated = true
	if n := testing.AllocsPerRun(10, f.updateStatus); n != 0 {
		t.Errorf("%v allocations per step", n)
	}
}

// The log gets ten revisions a second, and the follower applies each after a fixed delay.
func TestLagFollowsTheDelay(t *testing.T) {
	const step = 100 * time.Millisecond
	for _, delay := range []time.Duration{step, 5 * time.Second, 90 * time.Second, time.Hour} {
		var l lag
		now, behind := time.Unix(1, 0), uint64(delay/step)
		for head := uint64(1); head < 100_000; head++ {
			now = now.Add(step)
			got := now.Sub(l.since(head-min(head, behind), head, func() time.Time { return now }))
			if head > behind && (got-delay).Abs() > max(lagResolution, delay/10) || len(l.marks) > 200 {
				t.Fatalf("delay %v at revision %d: lag %v with %d marks", delay, head, got, len(l.marks))
			}
		}
		if got := l.since(5, 5, nil); !got.IsZero() || len(l.marks) > 0 {
			t.Errorf("caught up with a shorter log, but behind since %v", got)
		}
	}
}

func TestWhatEndsARoutineAudit(t *testing.T) {
	for name, change := range map[string]func(*Follower){
		"evicted values": func(f *Follower) { f.draft.PendingAudit.Why |= kv.AuditListing },
		"unproven":       func(f *Follower) { f.draft.Unproven = true },
		"audits are off": func(f *Follower) { f.cfg.Repair.AuditEvery = -1 },
		"a purge":        func(f *Follower) { f.log.purgeSeen.raise(5) },
		"audits fail":    func(f *Follower) { f.audits.failures = 2 },
		"overdue":        func(f *Follower) { f.draft.pendingSince = time.Now().Add(-2 * auditOverdue) },
	} {
		f := notRunning(kv.CursorAt(5))
		f.draft.PendingAudit.Why = kv.AuditIdentity | kv.AuditMarkers
		before := f.routineUntil(&f.draft).After(time.Now())
		change(f)
		if after := f.routineUntil(&f.draft).After(time.Now()); !before || after {
			t.Errorf("%s: routine is %v before and %v after", name, before, after)
		}
	}
}
