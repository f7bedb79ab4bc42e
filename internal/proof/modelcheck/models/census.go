package models

import (
	"context"
	"iter"
	"strconv"

	"github.com/typedfold/fold/internal/follow/census"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/kv"
)

// The census model covers the check that spares an audit its listing. The snapshot, the first listing, the count and
// the second listing are one step each, with writes and purges between them. The last step passes what they saw to
// census.Check. No watch notices a rewind. A check that fails is followed by a full listing, which is one step.
//
// A purge may follow a rewind, but no rewind undoes a purge. The comment of package census says what that can hide.

const (
	censusSound     = "after a check that passes, the watch brings the fold to the log's values"
	censusRecreated = "a check passes although a deleted key was written again"
	censusBusy      = "a check passes although a key is created during it"

	censusKeys    = 4
	censusForeign = censusKeys - 1 // is outside the scope, if there is one
	censusWrites  = 3
	censusRevs    = 3 + censusWrites
	censusAudits  = 2
)

// censusStamp identifies a message. The era stands for its time.
type censusStamp struct{ rev, era uint8 }

func (s censusStamp) unixNano() int64 { return int64(s.era) + 1 }

type censusFold struct {
	rows            [censusKeys]censusStamp
	markers         [censusKeys]censusStamp // applied since the baseline
	cursor, settled uint8
}

type censusBaseline struct {
	markers                      [censusKeys]censusStamp
	at, forgotten, forgottenUpTo uint8
}

// censusAudit holds what the steps of the running audit have seen.
type censusAudit struct {
	step       uint8
	snapshot   censusFold
	listed     revs
	keys, last uint8
	raced      bool // with a purge, which the next audit must find
}

type censusState struct {
	log                    simLog
	fold                   censusFold
	base                   censusBaseline
	audit                  censusAudit
	writes, purges, audits uint8
	wrong, recreated, busy bool
}

type censusWorld struct {
	name                    string
	purges, history         uint8
	rewinds, scoped, forget bool
	// concurrent allows writes and purges during an audit. Such a world has only one, and the others have two.
	concurrent bool

	// Mutations.
	baseline                              func(b *census.Baseline, cursor uint64)
	count                                 func(*bulk.KeyCount)
	ignoresTimes, oneList, ignoresSettled bool
	ignoresApplied                        bool
}

func (w censusWorld) inScope(key uint8) bool { return !w.scoped || key != censusForeign }

// lastOf returns the revision of the last message that the log has of a key.
func lastOf(l *simLog, key uint8) uint8 { return messagesOf(l, key).highest() }

func messagesOf(l *simLog, key uint8) (of revs) {
	for rev := l.after(0); rev != 0; rev = l.after(rev) {
		if l.written[rev].key() == key {
			of |= 1 << rev
		}
	}
	return of
}

func (w censusWorld) write(l *simLog, m message) {
	l.last++
	l.written[l.last] = m | message(l.era)<<5
	w.retain(l, l.last)
}

func (w censusWorld) retain(l *simLog, rev uint8) {
	l.retained |= 1 << rev
	if of := messagesOf(l, l.written[rev].key()); of.count() > max(w.history, 1) {
		l.remove(of.lowest())
	}
}

func (w censusWorld) rewind(l *simLog, to uint8) {
	clear(l.written[to+1:])
	l.last, l.retained, l.era = to, 0, l.era+1
	for rev := range to {
		w.retain(l, rev+1)
	}
}

func (w censusWorld) deliver(f *censusFold, l *simLog) {
	rev := l.after(f.cursor)
	if l.after(rev) == 0 || rev == 0 {
		f.settled = max(rev, f.settled)
	}
	if rev == 0 {
		f.cursor, f.settled = l.last, l.last
		return
	}
	f.cursor = rev
	switch m := l.written[rev]; {
	case !w.inScope(m.key()):
	case m.deletes():
		f.rows[m.key()], f.markers[m.key()] = censusStamp{}, censusStamp{rev, m.era()}
	default:
		f.rows[m.key()] = censusStamp{rev, m.era()}
	}
}

// load returns the results of a first load, and so those of a full listing and the repair that it may cause.
func (w censusWorld) load(l *simLog) (f censusFold, b censusBaseline) {
	f.cursor, f.settled, b.at = l.last, l.last, l.last
	for key := range uint8(censusKeys) {
		switch rev := lastOf(l, key); {
		case rev == 0 || !w.inScope(key):
		case l.written[rev].deletes():
			w.remember(&b, key, censusStamp{rev, l.written[rev].era()})
		default:
			f.rows[key] = censusStamp{rev, l.written[rev].era()}
		}
	}
	return f, b
}

func (w censusWorld) remember(b *censusBaseline, key uint8, marker censusStamp) {
	if w.forget {
		b.forgotten, b.forgottenUpTo = b.forgotten+1, max(b.forgottenUpTo, marker.rev)
	} else {
		b.markers[key] = marker
	}
}

func (w censusWorld) actions(s censusState, out []removalAct) []removalAct {
	if s.audits == censusAudits || (w.concurrent && s.audits == 1) {
		return out
	}
	out = append(out, removalAct{Do: "audit"})
	if s.audit.step == 0 {
		out = append(out, removalAct{Do: "deliver"})
	}
	for key := range uint8(censusKeys) {
		if s.writes < censusWrites {
			out = append(out, removalAct{"put", key}, removalAct{"delete", key})
		}
		if s.purges < w.purges {
			out = append(out, removalAct{"purge", key})
		}
	}
	mayRewind := w.rewinds && s.log.era == 0 && s.audit.step == 0 && s.purges == 0
	for to := uint8(1); mayRewind && to < s.log.last; to++ {
		out = append(out, removalAct{"rewind", to})
	}
	return out
}

func (w censusWorld) next(was censusState, a removalAct) (censusState, bool) {
	s := was
	s.wrong, s.recreated, s.busy = false, false, false
	switch l := &s.log; {
	case a.Do == "put" || a.Do == "delete":
		w.write(l, putOrDelete(a.N, a.Do == "delete"))
		s.writes++
	case a.Do == "purge" && lastOf(l, a.N) != 0:
		l.retained &^= messagesOf(l, a.N)
		s.purges, s.audit.raced = s.purges+1, s.audit.step != 0
	case a.Do == "rewind":
		w.rewind(l, a.N)
	case a.Do == "deliver" && s.fold.cursor < l.last:
		w.deliver(&s.fold, l)
	case a.Do == "audit" && s.fold.cursor <= l.last: // a shorter log is noticed without a check
		w.stepAudit(&s)
		for !w.concurrent && s.audit.step != 0 {
			w.stepAudit(&s)
		}
	default:
		return was, false
	}
	return s, true
}

func (w censusWorld) stepAudit(s *censusState) {
	a, l := &s.audit, &s.log
	switch a.step++; a.step {
	case 1:
		a.snapshot = s.fold
	case 2:
		a.listed, a.last = l.retained, l.last
	case 3:
		for key := range uint8(censusKeys) {
			if w.inScope(key) && lastOf(l, key) != 0 {
				a.keys++
			}
		}
		if !w.scoped { // the keys of a scope are counted after the last revision was read
			a.last = l.last
		}
	default:
		w.check(s)
		s.audit, s.audits = censusAudit{}, s.audits+1
	}
}

func censusKey(key uint8) string { return strconv.Itoa(int(key)) }

func (w censusWorld) check(s *censusState) {
	view := &censusView{w: w, s: s}
	limits := census.Limits{AnchorRows: 1, AnchorMarkers: 2, Counts: 1}
	result, err := census.Check(context.Background(), view.baseline(), view, view, limits)
	loaded, listed := w.load(&s.log)
	if err != nil {
		s.fold, s.base = loaded, listed
		return
	}

	caughtUp := s.fold
	for caughtUp.cursor < s.log.last {
		w.deliver(&caughtUp, &s.log)
	}
	s.wrong = caughtUp.rows != loaded.rows && !s.audit.raced

	next := s.base
	next.at, next.markers = uint8(result.Next.At), [censusKeys]censusStamp{}
	for key := range uint8(censusKeys) {
		isRecreated := s.base.markers[key].rev != 0 && s.fold.rows[key].rev != 0
		isCreatedLate := key == censusForeign && messagesOf(&s.log, key).lowest() > s.audit.last
		s.recreated, s.busy = s.recreated || isRecreated, s.busy || isCreatedLate
		if s.fold.markers[key].rev <= next.at {
			s.fold.markers[key] = censusStamp{}
		}
		for _, m := range result.Next.Markers {
			if m.Key == census.Hash(censusKey(key)) {
				w.remember(&next, key, censusStamp{uint8(m.Revision), uint8(m.UnixNano - 1)})
			}
		}
	}
	s.base = next
}

// censusView gives census.Check what the steps of an audit have seen.
type censusView struct {
	w       censusWorld
	s       *censusState
	counted bool
}

func (v *censusView) time(s censusStamp) int64 {
	if v.w.ignoresTimes {
		return 1
	}
	return s.unixNano()
}

func (v *censusView) inOrder(byKey [censusKeys]censusStamp) (markers []census.Marker) {
	for rev := uint8(1); rev <= censusRevs; rev++ {
		for key, m := range byKey {
			if m.rev == rev {
				hash := census.Hash(censusKey(uint8(key)))
				markers = append(markers, census.Marker{Key: hash, Revision: uint64(rev), UnixNano: v.time(m)})
			}
		}
	}
	return markers
}

func (v *censusView) baseline() census.Baseline {
	base := &v.s.base
	b := census.Baseline{
		At: uint64(base.at), Forgotten: uint64(base.forgotten), ForgottenUpTo: uint64(base.forgottenUpTo),
		Markers: v.inOrder(base.markers),
	}
	if v.w.baseline != nil {
		v.w.baseline(&b, v.Cursor())
	}
	return b
}

func (v *censusView) Cursor() uint64 { return uint64(v.s.audit.snapshot.cursor) }

func (v *censusView) Settled() uint64 {
	if v.w.ignoresSettled {
		return v.Cursor()
	}
	return uint64(v.s.audit.snapshot.settled)
}

func (v *censusView) EachRevision(_ context.Context, visit func(uint64)) error {
	for _, row := range v.s.audit.snapshot.rows {
		if row.rev != 0 {
			visit(uint64(row.rev))
		}
	}
	return nil
}

func (v *censusView) AppliedMarkers(context.Context) ([]census.Marker, error) {
	if v.w.ignoresApplied {
		return nil, nil
	}
	return v.inOrder(v.s.audit.snapshot.markers), nil
}

func (v *censusView) Row(key string) (revision uint64, unixNano int64, err error) {
	if row := v.s.audit.snapshot.rows[key[0]-'0']; row.rev != 0 {
		return uint64(row.rev), v.time(row), nil
	}
	return 0, 0, nil
}

func (v *censusView) VersionsAfter(_ context.Context, revision uint64) iter.Seq2[kv.KeyVersion, error] {
	listed := v.s.audit.listed
	if v.counted && !v.w.oneList {
		listed = v.s.log.retained
	}
	return func(yield func(kv.KeyVersion, error) bool) {
		for rev := uint8(revision) + 1; rev <= censusRevs; rev++ {
			m := v.s.log.written[rev]
			k := kv.KeyVersion{Key: censusKey(m.key()), Version: kv.Revision(uint64(rev)), Op: kv.OpPut}
			k.UnixNano = v.time(censusStamp{rev, m.era()})
			if m.deletes() {
				k.Op = kv.OpDelete
			}
			if listed.has(rev) && v.w.inScope(m.key()) && !yield(k, nil) {
				return
			}
		}
	}
}

func (v *censusView) CountKeys(context.Context) (bulk.KeyCount, error) {
	v.counted = true
	n := bulk.KeyCount{Keys: uint64(v.s.audit.keys), Last: uint64(v.s.audit.last), IsAtLast: !v.w.scoped}
	if v.w.count != nil {
		v.w.count(&n)
	}
	return n, nil
}

func (w censusWorld) model() modelcheck.Model[censusState, removalAct] {
	type state = censusState
	put0, put1, delete2 := putOrDelete(0, false), putOrDelete(1, false), putOrDelete(2, true)
	var starts []state
	for _, messages := range [][]message{{put0, put1, delete2}, {delete2, put0, put1}, {put0, put1}} {
		var s state
		for _, m := range messages {
			w.write(&s.log, m)
		}
		s.fold, s.base = w.load(&s.log)
		starts = append(starts, s)
	}

	// Concurrent worlds have the most states, so each gets one start. A scope needs the one that leaves it a new key.
	if w.scoped {
		starts = starts[2:]
	} else if w.concurrent {
		starts = starts[:1]
	}

	properties := []modelcheck.Property[state]{modelcheck.Always(censusSound, func(s state) bool { return !s.wrong })}
	if !w.forget && !w.scoped {
		properties = append(properties, modelcheck.Sometimes(censusRecreated, func(s state) bool { return s.recreated }))
	}
	if w.concurrent && !w.scoped {
		properties = append(properties, modelcheck.Sometimes(censusBusy, func(s state) bool { return s.busy }))
	}
	return modelcheck.Model[state, removalAct]{
		Name: w.name, Init: starts, Actions: w.actions, Next: w.next, Properties: properties, Encode: encodeByHash[state],
	}
}

func censusModels() (all []modelcheck.Case) {
	for _, w := range []censusWorld{
		{name: "census-purged", purges: 1},
		{name: "census-busy", purges: 1, concurrent: true},
		{name: "census-rewound", purges: 1, rewinds: true},
		{name: "census-history", rewinds: true, history: 2},
		{name: "census-forgotten", rewinds: true, forget: true},
		{name: "census-scoped", purges: 1, concurrent: true, scoped: true},
	} {
		all = append(all, modelcheck.CaseOf(w.model(), modelcheck.Options{}))
	}
	both := censusWorld{name: "census-both", purges: 1, rewinds: true, history: 2}
	return append(all, modelcheck.DeepCaseOf(both.model(), modelcheck.Options{}))
}

func censusMutations() (all []modelcheck.Mutation) {
	add := func(name string, w censusWorld) {
		w.name = "census"
		all = append(all, modelcheck.MutationOf("census/"+name, w.model(), modelcheck.Options{}, censusSound, 20))
	}
	add("markers are not counted",
		censusWorld{purges: 1, baseline: func(b *census.Baseline, _ uint64) { b.Markers = nil }})
	add("forgotten markers are not counted",
		censusWorld{purges: 1, forget: true, baseline: func(b *census.Baseline, _ uint64) { b.Forgotten = 0 }})
	add("a reserved key is counted", censusWorld{purges: 1, count: func(n *bulk.KeyCount) { n.Keys++ }})
	add("nothing is listed after the count", censusWorld{purges: 1, concurrent: true, oneList: true})
	add("a scope is counted at the last revision",
		censusWorld{purges: 1, concurrent: true, scoped: true, count: func(n *bulk.KeyCount) { n.IsAtLast = true }})
	add("the baseline passes the settled revision", censusWorld{rewinds: true, ignoresSettled: true})
	add("applied markers need not be listed", censusWorld{purges: 1, rewinds: true, ignoresApplied: true})
	add("a forgotten marker hides an undone delete", censusWorld{rewinds: true, forget: true, ignoresApplied: true})
	add("a revision identifies a message", censusWorld{rewinds: true, ignoresTimes: true})
	add("any message of the fold is an anchor",
		censusWorld{rewinds: true, baseline: func(b *census.Baseline, cursor uint64) { b.At = cursor }})
	add("an anchor may be older than a forgotten marker",
		censusWorld{rewinds: true, forget: true, baseline: func(b *census.Baseline, _ uint64) { b.ForgottenUpTo = 0 }})
	return all
}
