package follower

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/follow/badrow"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
)

// The correction of a bad row usually reaches a failing flush as a newer update. It does not if it is too far behind, if the row
// comes from a repair, or if the row has left the log without a marker. So the worker also asks the log about the row.

const (
	// maxReads is the most keys that are read one by one. More need a listing.
	maxReads = 16
	// readShare is the time that a read takes from each node's budget, so a fleet makes 100 a second. readBurst may be spent at once.
	readShare = 10 * time.Millisecond
	readBurst = 2 * time.Second
	// readTimeout bounds one read.
	readTimeout = 5 * time.Second
	// longestListingPause bounds the pause that a slow listing causes.
	longestListingPause = 5 * time.Minute
)

// Retrier is a Handler that can go on without an update that has been replaced. Its failing flushes take in newer batches.
type Retrier interface {
	// BeginAttempt is called on the worker before each RunHooks. failures counts the earlier attempts at the flush. log may be
	// used until RunHooks returns.
	BeginAttempt(failures int, log Asker)
}

// retrierOf returns the handler as a Retrier, or nil. No record of a stream replaces another.
func retrierOf(cfg *Config) Retrier {
	if r, ok := cfg.Handler.(Retrier); ok && cfg.Deriver == nil {
		return r
	}
	return nil
}

// Asker asks the log about the events of the flush in progress.
type Asker struct{ f *Follower }

// HasHistory reports whether the log delivers values that it has replaced. It is false for the zero Asker.
func (a Asker) HasHistory() bool {
	return a.f != nil && a.f.cfg.Reader != nil && a.f.Retention().History
}

// attempt is what the loop knows about an attempt at a flush's hooks.
type attempt struct {
	failures            int
	cursor              kv.Cursor
	growing, logChanged bool
}

// absence counts the attempts at which the log lacked a revision. last is attempt.failures of the latest.
type absence struct{ count, last int }

// askPace holds the times from which the log may be read and listed again. It belongs to the worker.
type askPace struct{ read, list time.Time }

func (f *Follower) attemptAt(flush machine.Flush) attempt {
	return attempt{failures: f.m.Failures(), cursor: flush.Cursor, growing: f.m.Growing(), logChanged: f.draft.logChanged}
}

// Replaced implements badrow.Attempt.AskLog. A log that does not answer is asked again at a later attempt.
func (a Asker) Replaced(events []badrow.Event) []bool {
	replaced, _ := a.Ask(events)
	return replaced
}

// Ask is like Replaced, and also reports for each event whether that answer is final.
func (a Asker) Ask(events []badrow.Event) (replaced, known []bool) {
	f := a.f
	replaced = make([]bool, len(events))
	known = make([]bool, len(events))
	if len(events) == 0 || time.Until(f.askPace.read) > readBurst {
		return replaced, known
	}
	ctx, cancel := f.beginRead()
	info, err := f.cfg.Reader.Info(ctx)
	cancel()
	if err != nil {
		return replaced, known
	}
	at, injected := f.flush.attempt, slices.ContainsFunc(f.flush.batches, (*Batch).Injected)
	// The rows of a repair may be those of the new log already.
	logChanged := !injected && (at.logChanged || info.Created.UnixNano() != f.log.getIdentity().CreatedUnixNano)
	adopts := logChanged && (f.cfg.Repair.AdoptNewLog || f.permit() != repair.Permit{} || f.allTransient())
	complete := !injected && eviction.HasAllRows(info.Retention, at.cursor, f.expiredAt(info) == layout.ExpiredGone)
	answers := f.lastMessages(events)
	for i, e := range events {
		last, answered := answers[e.Key]
		drops := f.cfg.Tables.KindOf(e.Key) == protocol.RowMirrored
		isBuried := bucket.IsPermanentBurial(last.Op, last.TTL) && !f.outlivesTTL(e.Key)
		seen := badrow.Seen{AbsenceRemoves: drops || complete, Adopts: adopts, Cursor: at.cursor.Revision(), Growing: at.growing}
		seen.Last = badrow.Message{
			Revision: last.Version.Seq(), UnixNano: last.UnixNano,
			Put: last.Op == kv.OpPut, Removes: last.Op.Removes() || isBuried || (last.Op == kv.OpAgedOut && drops),
		}
		switch {
		case !seen.Last.Precedes(e):
			delete(f.flush.absences, e.Revision)
		case answered && !logChanged && info.Last >= e.Revision:
			seen.Absences = f.noteAbsence(e.Revision)
		}
		awaitsCorrection := seen.Growing && seen.Last.Revision > seen.Cursor
		awaitsSecondAbsence := seen.AbsenceRemoves && seen.Absences == 1
		known[i] = answered && !awaitsCorrection && !awaitsSecondAbsence
		replaced[i] = badrow.Replaced(e, seen)
		if replaced[i] && !logChanged {
			f.flush.replacedAt = max(f.flush.replacedAt, seen.Last.Revision)
		}
	}
	return replaced, known
}

// noteAbsence records that the log lacks a revision, and returns at how many attempts that was so.
func (f *Follower) noteAbsence(revision uint64) int {
	if f.flush.absences == nil {
		f.flush.absences = map[uint64]absence{}
	}
	a, now := f.flush.absences[revision], f.flush.attempt.failures
	if a.count == 0 || a.last != now {
		a = absence{a.count + 1, now}
		f.flush.absences[revision] = a
	}
	return a.count
}

// beginRead takes one read from the budget, and returns its context.
func (f *Follower) beginRead() (context.Context, context.CancelFunc) {
	p, nodes := &f.askPace, f.log.latest.Load().info.Consumers
	p.read = time.Now().Add(max(time.Until(p.read), 0) + pace.Interval(readShare, readShare, nodes))
	return context.WithTimeout(f.ctx, readTimeout)
}

// lastMessages returns the last message of the events' keys, as far as the log has answered. It is zero for a key that has none.
func (f *Follower) lastMessages(events []badrow.Event) map[string]kv.KeyVersion {
	if len(events) > maxReads {
		return f.listLastMessages(events)
	}
	answers := map[string]kv.KeyVersion{}
	for _, e := range events {
		ctx, cancel := f.beginRead()
		last, err := f.cfg.Reader.Entry(ctx, e.Key)
		cancel()
		if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
			break
		}
		answers[e.Key] = kv.KeyVersion{Key: last.Key, Version: last.Version, Op: last.Op, UnixNano: last.UnixNano}
	}
	return answers
}

// listLastMessages is lastMessages by a listing. It returns nil if none is due. A bad row stops all nodes at once, so their listings
// are spread and paced like routine audits.
func (f *Follower) listLastMessages(events []badrow.Event) map[string]kv.KeyVersion {
	p := &f.askPace
	if time.Since(p.list) > time.Minute {
		p.list = time.Now().Add(jitter.Below(f.fleetListings() + 1))
	}
	if wait := time.Until(p.list); wait > readBurst || backoff.Sleep(f.ctx, wait) != nil {
		return nil
	}
	began := time.Now()
	defer func() { p.list = time.Now().Add(f.listingPause(time.Since(began))) }()
	answers := make(map[string]kv.KeyVersion, len(events))
	for _, e := range events {
		answers[e.Key] = kv.KeyVersion{}
	}
	for last, err := range f.cfg.Reader.LastVersions(f.ctx, f.cfg.Scope) {
		if err != nil {
			return nil
		}
		if _, wanted := answers[last.Key]; wanted {
			answers[last.Key] = last
		}
	}
	return answers
}

// listingPause returns the least time between a listing by listLastMessages and the next.
func (f *Follower) listingPause(took time.Duration) time.Duration {
	return max(routineShare*f.fleetListings(), backoff.Rest(took, routineShare, longestListingPause))
}
