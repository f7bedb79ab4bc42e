package models

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/fold/reconcile"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// The reconcile model has a table, a user who changes it, and queues whose function copies each row's spec to the outside. The
// function may fail, and may write a new timestamp into its row with Mutate. A cleanup removes orphans meanwhile.
//
// There are two times: everything happens at 0, except that a job may also be taken when all pauses are over.

const (
	reconcileAlone   = "no key is worked on twice at once"
	reconcileNotLost = "when no work is left, the outside equals the table"
	reconcileEnds    = "once changes and failures stop, the work ends"
)

type reconcileWorld struct {
	name            string
	keys, queues    int
	faults          int // changes and failures
	stamps, cleanup bool
	bug             reconcileBug
}

type reconcileBug string

const (
	reconcileNoBusy    reconcileBug = "another queue's job is ignored"
	reconcileNoRelease reconcileBug = "a key is not released"
	reconcileNoDirty   reconcileBug = "a change during a call is dropped"
	reconcileNoRetry   reconcileBug = "a failure counts as a success"
	reconcileNoBase    reconcileBug = "a merged change counts as the function's own"
	reconcileNoOwn     reconcileBug = "the function's write counts as a change"
	reconcileNoCleanup reconcileBug = "the cleanup is not recorded"
	reconcileNoRemoval reconcileBug = "a removal counts as a put"
)

// reconcileRow is gone if its spec is 0.
type reconcileRow struct{ spec, stamp int }

func (r reconcileRow) digest() reconcile.Digest {
	return reconcile.Gone + reconcile.Digest(2*r.spec+r.stamp)
}

type reconcileJob struct {
	next    string // the step, or "" without a job
	job     reconcile.Job
	spec    int
	outcome reconcile.Outcome
}

type reconcileState struct {
	rows        [2]reconcileRow
	outside     [2]int
	unpublished [2]reconcile.Change
	jobs        [2][2]reconcileJob // by queue and key
	faults      int
	cleanupStep int
	orphan      bool // the cleanup has found no row of key 0
	twice       bool
	queues      []*reconcile.Queue
}

func (s reconcileState) String() string {
	return fmt.Sprint(s.rows, s.outside, s.unpublished, s.jobs, s.faults, s.cleanupStep, s.orphan, s.twice, s.queues)
}

func (s reconcileState) busy(key int) bool {
	return s.jobs[0][key].next != "" || s.jobs[1][key].next != ""
}

func (s reconcileState) idle() bool {
	for _, q := range s.queues {
		if q.Next() != reconcile.Never || q.Untried() > 0 {
			return false
		}
	}
	return !s.busy(0) && !s.busy(1) && s.unpublished == [2]reconcile.Change{} && s.cleanupStep%4 == 0
}

type reconcileAction struct {
	do               string
	queue, key, spec int
}

func reconcileKey(i int) string { return string(rune('a' + i)) }

func (w reconcileWorld) actions(s reconcileState, out []reconcileAction) []reconcileAction {
	add := func(enabled bool, a reconcileAction) {
		if enabled {
			out = append(out, a)
		}
	}
	for key := range w.keys {
		for spec := range 3 {
			add(s.faults > 0, reconcileAction{do: "write", key: key, spec: spec})
		}
		add(s.unpublished[key] != 0, reconcileAction{do: "publish", key: key})
		for queue := range w.queues {
			next := s.jobs[queue][key].next
			add(next != "", reconcileAction{do: next, queue: queue, key: key})
			add(next == "act" && s.faults > 0, reconcileAction{do: "fail", queue: queue, key: key})
		}
	}
	for queue, q := range s.queues {
		add(q.Next() <= 0, reconcileAction{do: "take", queue: queue})
		add(q.Next() > 0 && q.Next() != reconcile.Never, reconcileAction{do: "take later", queue: queue})
	}
	add(w.cleanup && s.cleanupStep < 4 && s.queues[0].Untried() == 0, reconcileAction{do: "clean"})
	return out
}

func (w reconcileWorld) next(before reconcileState, a reconcileAction) (reconcileState, bool) {
	s := before
	s.queues = nil
	for _, q := range before.queues {
		s.queues = append(s.queues, q.Clone())
	}
	switch a.do {
	case "write":
		s.faults--
		s.rows[a.key] = reconcileRow{spec: a.spec}
		if a.spec == 0 && w.bug != reconcileNoRemoval {
			s.unpublished[a.key] |= reconcile.Removed
		} else {
			s.unpublished[a.key] |= reconcile.Put
		}
	case "publish":
		for _, q := range s.queues {
			if w.bug != reconcileNoDirty || !s.busy(a.key) {
				q.Changed(reconcileKey(a.key), s.unpublished[a.key], 0)
			}
		}
		s.unpublished[a.key] = 0
	case "take":
		w.take(&s, a.queue, 0)
	case "take later":
		w.take(&s, a.queue, time.Hour)
	case "clean":
		w.clean(&s)
	default:
		w.work(&s, a)
	}
	return s, true
}

func (w reconcileWorld) take(s *reconcileState, queue int, now time.Duration) {
	otherHas := func(key string) bool { return s.jobs[1-queue][key[0]-'a'].next != "" && w.bug != reconcileNoBusy }
	if job, ok := s.queues[queue].Take(now, otherHas); ok {
		key := int(job.Key[0] - 'a')
		s.twice = s.twice || s.busy(key)
		s.jobs[queue][key] = reconcileJob{next: "read", job: job}
	}
}

func (w reconcileWorld) work(s *reconcileState, a reconcileAction) {
	j, row := &s.jobs[a.queue][a.key], &s.rows[a.key]
	switch a.do {
	case "read":
		j.next, j.spec, j.outcome.Seen = "skip", row.spec, row.digest()
		if j.job.Needs(row.digest()) {
			j.next = "act"
		}
	case "act", "fail":
		if a.do == "act" {
			s.outside[a.key] = j.spec
		} else {
			s.faults--
			s.outside[a.key], j.outcome.Failed = -1, w.bug != reconcileNoRetry
		}
		j.next = "finish"
		if w.stamps {
			j.next = "stamp"
		}
	case "stamp":
		j.next = "finish"
		if row.spec != 0 {
			w.stamp(row, &j.outcome)
			s.unpublished[a.key] |= reconcile.Put
		}
	case "skip", "finish":
		if a.do == "skip" {
			s.queues[a.queue].Skip(j.job, 0)
		} else {
			s.queues[a.queue].Finish(j.job, j.outcome, 0)
		}
		if w.queues == 2 && w.bug != reconcileNoRelease {
			s.queues[1-a.queue].Release(j.job.Key, 0)
		}
		*j = reconcileJob{}
	}
}

func (w reconcileWorld) stamp(row *reconcileRow, o *reconcile.Outcome) {
	base := row.digest()
	switch w.bug {
	case reconcileNoBase:
		base = o.Seen
	case reconcileNoOwn:
		base = reconcile.Unknown
	}
	row.stamp = 1 - row.stamp
	o.Seen = reconcile.AfterWrite(o.Seen, base, row.digest())
}

// clean takes the next of the cleanup's four steps.
func (w reconcileWorld) clean(s *reconcileState) {
	s.cleanupStep++
	switch {
	case s.cleanupStep == 1 && w.bug != reconcileNoCleanup:
		s.queues[0].BeginCleanup()
	case s.cleanupStep == 2:
		s.orphan = s.rows[0].spec == 0
	case s.cleanupStep == 3 && s.orphan:
		s.outside[0] = 0
	case s.cleanupStep == 4:
		s.queues[0].EndCleanup(0)
	}
}

func (w reconcileWorld) model() modelcheck.Model[reconcileState, reconcileAction] {
	start := reconcileState{rows: [2]reconcileRow{{spec: 1}}, faults: w.faults}
	for range w.queues {
		q := reconcile.NewQueue(reconcile.Limits{Workers: 2, FirstBackoff: 1, LongestBackoff: 1})
		q.List(reconcileKey(0), false)
		start.queues = append(start.queues, q)
	}
	return modelcheck.Model[reconcileState, reconcileAction]{
		Name: w.name, Init: []reconcileState{start}, Actions: w.actions, Next: w.next,
		Encode: func(s reconcileState, out []byte) []byte { return append(out, s.String()...) },
		Fair:   func(a reconcileAction) bool { return a.do != "write" && a.do != "fail" },
		Properties: []modelcheck.Property[reconcileState]{
			modelcheck.Always(reconcileAlone, func(s reconcileState) bool { return !s.twice }),
			modelcheck.Always(reconcileNotLost, func(s reconcileState) bool {
				return !s.idle() || s.outside == [2]int{s.rows[0].spec, s.rows[1].spec}
			}),
			modelcheck.FairEventually(reconcileEnds, reconcileState.idle),
		},
	}
}

var (
	reconcileKeys    = reconcileWorld{name: "reconcile", keys: 2, queues: 1, faults: 3}
	reconcileStatus  = reconcileWorld{name: "reconcile-status", keys: 1, queues: 1, faults: 3, stamps: true}
	reconcileShared  = reconcileWorld{name: "reconcile-shared", keys: 1, queues: 2, faults: 2}
	reconcileOrphans = reconcileWorld{name: "reconcile-orphans", keys: 1, queues: 1, faults: 3, cleanup: true}
)

func reconcileModels() (all []modelcheck.Case) {
	for _, w := range []reconcileWorld{reconcileKeys, reconcileStatus, reconcileShared, reconcileOrphans} {
		all = append(all, modelcheck.CaseOf(w.model(), modelcheck.Options{}))
	}
	return all
}

func reconcileMutations() (all []modelcheck.Mutation) {
	add := func(w reconcileWorld, bug reconcileBug, faults int, property string) {
		w.bug, w.faults = bug, faults
		all = append(all, modelcheck.MutationOf("reconcile/"+string(bug), w.model(), modelcheck.Options{}, property, 40))
	}
	add(reconcileShared, reconcileNoBusy, 0, reconcileAlone)
	add(reconcileShared, reconcileNoRelease, 0, reconcileEnds)
	add(reconcileKeys, reconcileNoDirty, 1, reconcileNotLost)
	add(reconcileKeys, reconcileNoRetry, 1, reconcileNotLost)
	add(reconcileStatus, reconcileNoBase, 1, reconcileNotLost)
	add(reconcileStatus, reconcileNoOwn, 0, reconcileEnds)
	add(reconcileOrphans, reconcileNoCleanup, 2, reconcileNotLost)
	add(reconcileOrphans, reconcileNoRemoval, 2, reconcileNotLost)
	return all
}
