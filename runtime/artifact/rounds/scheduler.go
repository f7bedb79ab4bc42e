package rounds

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

const (
	// defaultMost is the default maximum interval between exports.
	defaultMost = 6 * time.Hour
	// The scheduler polls the pointer and the log eight times per period, within these bounds.
	minPoll, maxPoll = time.Second, 5 * time.Minute
	// firstRetry is the pause after a round that failed; it doubles up to the period.
	firstRetry = 30 * time.Second
)

// SchedulerOptions configure a Scheduler.
type SchedulerOptions struct {
	Round *Round
	// Least and Most bound the interval between the fleet's exports. Least defaults to the round's
	// TTL, Most to the larger of 6 hours and Least. If Least is too long for the log's
	// retention, Events.Risk is called.
	Least, Most time.Duration
	Events      Events
}

// Events are optional callbacks. They run on the scheduler's goroutine and must not block for long.
type Events struct {
	// Looked is called with the Outlook after polling the pointer and the log.
	Looked func(Outlook)
	// RoundDone is called after each round, even if another node held the lease.
	RoundDone func(Result, error)
	// Risk is called on each poll while restoring a node is impossible or will be within two
	// periods.
	Risk func(Outlook)
	// LookFailed is called when the pointer or log cannot be read. The last values stay in use.
	LookFailed func(error)
}

// Outlook is the scheduler's forecast from the newest artifact and the log.
type Outlook struct {
	// Newest is the current artifact. HasNewest is false if it is missing or unreadable.
	Newest    transport.Generation
	HasNewest bool
	// Period is the export interval that the log's retention allows. Next is when this node's next
	// export is due.
	Period time.Duration
	Next   time.Time
	// Ends is true if the log will evict updates after the newest artifact, making it useless for a
	// restore. ImpossibleAt estimates when, from the log's turnover so far. It is now or earlier if
	// that has happened or there is no artifact. Ends is false for a log that keeps its values,
	// which needs no restore.
	Ends         bool
	ImpossibleAt time.Time
}

// Validate returns an error if an option is missing or invalid.
func (o SchedulerOptions) Validate() error {
	if o.Round == nil {
		return errors.New("export scheduler: no Round")
	}
	if err := o.Round.Validate(); err != nil {
		return err
	}
	if o.Least < 0 || o.Most < 0 {
		return fmt.Errorf("export scheduler: least %v and most %v must not be negative", o.Least, o.Most)
	}
	if d := o.withDefaults(); d.Least > d.Most {
		return fmt.Errorf("export scheduler: least %v exceeds most %v", d.Least, d.Most)
	}
	return nil
}

func (o SchedulerOptions) withDefaults() SchedulerOptions {
	if o.Least == 0 {
		o.Least = o.Round.TTL
	}
	if o.Most == 0 {
		o.Most = max(defaultMost, o.Least)
	}
	return o
}

// Scheduler starts a round when the fleet's newest artifact gets too old for the log's retention.
// Every node runs one, and the lease selects the node that exports.
type Scheduler struct {
	o SchedulerOptions

	samples logSamples
	info    kv.LogInfo // as last read
	known   bool       // info was read
	newest  transport.Generation
	has     bool
	quiet   bool      // the last poll found no updates after newest
	since   time.Time // when newest, or its absence, was first seen
	jitter  float64
	// notBefore is the earliest time for the next round.
	notBefore time.Time
	failures  int
	warned    time.Time // of the risk

	mu     sync.Mutex
	status Status // guarded by mu
}

// NewScheduler returns a Scheduler. It does nothing until Run is called.
func NewScheduler(o SchedulerOptions) (*Scheduler, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	return &Scheduler{o: o.withDefaults()}, nil
}

// Run polls and runs rounds until ctx is done, and returns ctx's cause. An interrupted round
// releases its lease. Run must be called only once.
func (s *Scheduler) Run(ctx context.Context) error {
	for {
		now := time.Now()
		seen, err := s.poll(ctx)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil && s.o.Events.LookFailed != nil {
			s.o.Events.LookFailed(err)
		}
		pause := minPoll
		if !seen {
			s.note(func(st *Status) { st.LookErr = err })
		} else {
			out := s.outlook()
			risk := s.atRisk(out)
			s.note(func(st *Status) { st.looked(now, out, risk, err) })
			if !now.Before(out.Next) {
				s.round(ctx, out.Period)
				continue
			}
			s.emit(out, risk)
			pause = min(out.Next.Sub(now), max(minPoll, min(out.Period/8, maxPoll)))
		}
		if backoff.Sleep(ctx, pause) != nil {
			return context.Cause(ctx)
		}
	}
}

// Look reads the pointer and the log, and returns the forecast. It is for a caller that runs the rounds itself, and
// must not be used beside Run.
func (s *Scheduler) Look(ctx context.Context) (Outlook, error) {
	if _, err := s.poll(ctx); err != nil {
		return Outlook{}, err
	}
	return s.outlook(), nil
}

// poll reads the pointer and the log. seen is true once each has been read at least once.
func (s *Scheduler) poll(ctx context.Context) (seen bool, err error) {
	newest, present, pointerErr := s.o.Round.Transport.Pointer(ctx)
	if pointerErr == nil {
		has := present && newest.Err == nil
		if s.since.IsZero() || has != s.has || newest.Name != s.newest.Name {
			s.since, s.jitter = time.Now(), jitter.Fraction()
		}
		s.newest, s.has = newest, has
	}
	info, logErr := s.o.Round.Live(ctx)
	if logErr == nil {
		s.info, s.known = info, true
		s.samples.add(info)
	}
	s.quiet = logErr == nil && s.has && s.newest.Manifest.Rank() == info.Last
	return !s.since.IsZero() && s.known, errors.Join(pointerErr, logErr)
}

// outlook computes the Outlook from the last poll.
func (s *Scheduler) outlook() Outlook {
	out := Outlook{Newest: s.newest, HasNewest: s.has}
	log := protocol.LogBounds{Log: transport.End(s.info).Log, First: s.info.First, Last: s.info.Last}
	t := s.samples.turnover(s.info.Retention)
	t.Room = s.samples.room(s.info)
	out.Period = time.Duration(protocol.ExportPeriod(t, log, s.o.Least.Nanoseconds(), s.o.Most.Nanoseconds()))
	out.Next = s.next(out.Period)
	if evicts(s.info.Retention) {
		s.forecast(&out, log, t)
	}
	return out
}

// next returns when the next round is due: a period after the newest artifact, plus up to 10%
// jitter so that one node goes first, or at once if this log has no artifact. An artifact with no
// later updates counts as new, since more at its cursor would be useless and could not be pruned.
func (s *Scheduler) next(period time.Duration) time.Time {
	spread := time.Duration(s.jitter * float64(period/10))
	due := s.since.Add(min(spread, minPoll))
	if s.has && s.ofThisLog() {
		begin := s.since // never later, whatever the exporter's clock says
		if c := s.newest.Manifest.Created; c.Before(begin) {
			begin = c
		}
		if s.quiet {
			begin = time.Now()
		}
		due = begin.Add(period + spread)
	}
	if due.Before(s.notBefore) {
		due = s.notBefore
	}
	return due
}

// ofThisLog reports whether the newest artifact may come from the current log.
func (s *Scheduler) ofThisLog() bool {
	m := &s.newest.Manifest
	answer := protocol.LogIsSame(protocol.LogSeen{NotedCreated: m.Log.CreatedUnixNano, Created: transport.End(s.info).Log, Cursor: m.Rank(), Last: s.info.Last})
	return answer != protocol.LogReplaced && answer != protocol.LogRewound
}

// forecast sets out.Ends and out.ImpossibleAt.
func (s *Scheduler) forecast(out *Outlook, log protocol.LogBounds, t protocol.Turnover) {
	clock := timeOf(s.info)
	if !s.has {
		out.Ends, out.ImpossibleAt = true, clock
		return
	}
	if until, ok := s.youngUntil(); ok {
		out.Ends, out.ImpossibleAt = true, until
		return
	}
	m := &s.newest.Manifest
	e := protocol.LastExport{At: protocol.Position{Log: m.Log.CreatedUnixNano, Revision: m.Rank()}, Whole: s.samples.completeAt(m)}
	if at, ok := protocol.RestoreImpossibleAt(e, log, t, clock.UnixNano()); ok {
		out.Ends, out.ImpossibleAt = true, time.Unix(0, at)
	}
}

// youngUntil returns when the newest artifact expires, if overwrites have moved the log's first revision past it.
func (s *Scheduler) youngUntil() (until time.Time, ok bool) {
	m := &s.newest.Manifest
	hasGap := s.has && s.ofThisLog() && !protocol.ResumeWindowOK(m.Rank(), s.info.First)
	if !hasGap || !eviction.ArtifactResumes(m.Cursor, m.Log, s.info) {
		return time.Time{}, false
	}
	return eviction.YoungUntil(m.Cursor, m.Log, s.info.Retention)
}

func (s *Scheduler) emit(out Outlook, risk bool) {
	if risk && time.Since(s.warned) >= time.Minute {
		s.warned = time.Now()
		cmp.Or(s.o.Round.Logger, slog.Default()).Warn("fold: export too old", "newest", out.Newest.Name, "hint", s.Status().Hint)
	}
	if f := s.o.Events.Looked; f != nil {
		f(out)
	}
	if f := s.o.Events.Risk; f != nil && risk {
		f(out)
	}
}

// atRisk reports whether restores are at risk. It allows one TTL for the fleet's first export.
func (s *Scheduler) atRisk(out Outlook) bool {
	if !out.HasNewest && s.failures == 0 && time.Since(s.since) < s.o.Round.TTL {
		return false
	}

	margin := 2 * out.Period
	if _, ok := s.youngUntil(); ok { // the artifact lasts only two periods, and is replaced after one
		margin = out.Period / 2
	}
	return out.Ends && out.ImpossibleAt.Sub(timeOf(s.info)) < margin
}

// round runs one round and sets notBefore.
func (s *Scheduler) round(ctx context.Context, period time.Duration) {
	s.note(func(st *Status) { st.Running, st.Began = true, time.Now() })
	res, err := s.o.Round.Run(ctx)
	s.o.Round.warn(ctx, "export round failed", err)
	pause := s.o.Least
	switch {
	case err != nil:
		pause = backoff.Double(firstRetry, min(s.failures, 16), period)
		s.failures++
	case res.Ending == NotHeld:
		pause = max(s.o.Round.TTL/4, minPoll)
	default:
		s.failures = 0
	}
	s.notBefore = time.Now().Add(max(minPoll, pause-time.Duration(jitter.Fraction()*float64(pause/10))))
	s.note(func(st *Status) { st.ended(res, err, s.failures, s.notBefore) })
	if f := s.o.Events.RoundDone; f != nil {
		f(res, err)
	}
}
