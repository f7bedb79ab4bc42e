package dst

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// tables selects the tables of a story in which the fold must recover by itself.
type tables uint8

const (
	routes   tables = 1 << iota // keeps the rows that age out
	sessions                    // drops them
)

const (
	// expiryLag is how long a mirrored row may outlive its message in a run without faults.
	expiryLag = 10 * time.Second
	// looksToAgree bounds a run of a story with tables.
	looksToAgree = 60
	// rarely is an interval for routine audits at which they hide no mistake of a sweep or of an urgent audit.
	rarely = 100_000 * time.Hour
)

func isSession(key string) bool { return strings.HasPrefix(key, "session.") }

// hooked reports whether a key belongs to a table of the story.
func (s *story) hooked(key string) bool { return s.tables != sessions || isSession(key) }

// ownKey returns a key of one of the story's tables.
func (s *story) ownKey(digit string) string {
	if s.tables == sessions {
		return "s." + digit
	}
	return "n." + digit
}

// mayStop reports whether a schedule may end with a refusal. A mirror and RepairContinue never may: they adopt another log here.
func (w *world) mayStop() bool {
	return w.bent && w.story.tables != sessions && w.story.repair.Mode != runtime.RepairContinue
}

// tornFirstNode reports whether a first node stopped at kept rows without a cursor, which need an artifact.
func (w *world) tornFirstNode(err error) bool {
	refused := errors.Is(err, runtime.ErrRepairRefused) && w.committed.IsNone()
	return refused && w.has(crashTorn) && w.story.emptySource && w.story.tables == routes && w.story.repair.Mode == runtime.RepairAuto
}

// doubts reports whether the story ends without an artifact that has what the fold missed.
func (s *story) doubts() bool { return s.tables != 0 && s.pending&kv.AuditListing != 0 }

// load passes the rows of a table to the domain.
func load[K runtime.Key, V proto.Message](d *domain, rows iter.Seq2[runtime.Row[K, V], error]) error {
	for row, err := range rows {
		if err != nil {
			return err
		}
		d.loaded(runtime.KeyString(row.Key), row.Rev.Seq())
	}
	return nil
}

// lastMessages returns the last message of each key that the log has.
func (w *world) lastMessages() map[string]kv.Update {
	last := map[string]kv.Update{}
	for _, u := range w.log.Retained() {
		last[u.Key] = u
	}
	return last
}

// marksOf returns the keys of a store's unconfirmed rows, in order.
func marksOf(g store.Getter) (keys []string, err error) {
	err = store.Each(context.Background(), g, store.WithPrefix([]byte{byte(store.SpaceUnconfirmed)}), func(it store.Iterator) (bool, error) {
		keys = append(keys, store.NATSKey(it.Key()))
		return true, nil
	})
	return keys, err
}

// contents returns what a store holds.
func contents(s store.Store) (e ending, err error) {
	var errs [3]error
	e.rows, errs[0] = rowsOf(s)
	e.pending, errs[1] = store.PendingAuditOf(s)
	e.marks, errs[2] = marksOf(s)
	e.cursor = s.Cursor()
	return e, errors.Join(errs[:]...)
}

// checkStatus compares the status of a fold with its store, between two commits. The world is locked.
func (w *world) checkStatus() error {
	if w.f == nil {
		return nil
	}
	marks, err := marksOf(w.store)
	switch s := w.f.Status(); {
	case err != nil:
		return err
	case s.Unconfirmed != uint64(len(marks)):
		return fmt.Errorf("the status counts %d unconfirmed rows, the store has the marks %q", s.Unconfirmed, marks)
	case s.Unproven && w.story.tables == sessions:
		return fmt.Errorf("a mirror is unproven: %s", s.Owed)
	}
	return nil
}

// checkResumed checks Status.Resumed of a fold that has started at a cursor. The world is locked.
func (w *world) checkResumed(at kv.Cursor, unsettled bool) error {
	want := !at.IsNone() && at.Revision() >= w.firstLoad
	if want && unsettled { // a load that has skipped revisions ends only when no newer value can be on its way
		return nil
	}
	// A first load that began later than the story may end later too.
	if got := w.f.Status().Resumed; got != want && (got || w.firstLoad == 0 || at.Revision() == w.head()) && w.measured && !w.anyRevision() && !w.bent {
		return fmt.Errorf("Resumed is %v at %v; the first load ends at %d", got, at, w.firstLoad)
	}
	return nil
}

// checkCommit checks a commit of a story with tables, given the rows before it. The world is locked.
func (w *world) checkCommit(s store.Store, before map[string]row) error {
	e, err := contents(s)
	if err != nil {
		return err
	}
	for _, key := range e.marks {
		if _, ok := e.rows[key]; !ok || isSession(key) {
			return fmt.Errorf("at %v: %s is marked, and is no kept row", e.cursor, key)
		}
	}
	if w.anyRevision() {
		return nil
	}
	expected := w.expected()
	for key, r := range before {
		if e.rows[key].rev < r.rev && expected[key] == r && !(w.bent && e.rows[key].value == r.value) {
			return fmt.Errorf("at %v: a commit removes the current value of %s, %v", e.cursor, key, r)
		}
	}
	if w.bent || w.story.tables == sessions {
		return nil
	}
	unmarked, err := store.Meta(s, "unmarked")
	if err != nil {
		return err
	}
	// Without RepairContinue nothing is marked, and the pending audit is all that shows a doubt.
	return w.checkDoubts(e, unmarked != nil || w.story.repair.Mode != runtime.RepairContinue && e.pending.Why&kv.AuditMarkers != 0)
}

// checkDoubts checks that no kept row is silently wrong up to the cursor, unless the log is about to correct it or an
// audit is to mark it.
func (w *world) checkDoubts(e ending, toMark bool) error {
	last, truth, at := w.lastMessages(), w.log.Truth(w.scope, e.cursor.Revision()), e.cursor.Revision()
	known := func(key string) bool { return isSession(key) || last[key].Version.Seq() > at }
	for key, r := range e.rows {
		if !known(key) && r.rev <= at && r.rev != truth[key].Version.Seq() && !toMark && !slices.Contains(e.marks, key) {
			return fmt.Errorf("at %v: %s is wrong and not marked, with pending audit %v", e.cursor, key, e.pending)
		}
	}
	for key := range truth {
		if _, ok := e.rows[key]; !ok && !known(key) && e.pending.Why == 0 && w.expected()[key].rev == truth[key].Version.Seq() {
			return fmt.Errorf("at %v: %s is missing, and no audit is pending", e.cursor, key)
		}
	}
	return nil
}

// agrees reports whether a story with tables is over and the fold has what it should. It plays the story's next step.
func (w *world) agrees() bool {
	if w.steps < len(w.story.then) {
		w.steps++
		w.story.then[w.steps-1](w)
		return false
	}
	w.mu.Lock()
	unknown := w.tally.hits["unknown"] > 0
	w.mu.Unlock()
	if unknown && w.store.Cursor().Revision() < w.head() { // only a later write moves the cursor past an update without a revision
		w.write(w.story.ownKey("7"))
		return false
	}
	for _, u := range w.log.Retained() {
		for _, life := range []time.Duration{u.TTL, w.story.limits.MaxAge} {
			if life > 0 && time.Until(time.Unix(0, u.UnixNano).Add(life)) < time.Minute {
				return false
			}
		}
	}
	e, err := contents(w.store)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.breaks(err)
	w.lacks = w.disagreement(e)
	return w.lacks == "" && !w.store.failing
}

// checkLag fails a run without faults in which a mirrored row outlives its message by expiryLag, unless the story waits for
// a routine audit.
func (w *world) checkLag() {
	rows, err := rowsOf(w.store)
	expected := w.expected()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.breaks(errors.Join(err, w.checkStatus()))
	stale := map[string]time.Time{}
	for key, r := range rows {
		if !isSession(key) || r == expected[key] || !w.plain() || w.story.repair.AuditEvery != 0 {
			continue
		}
		if stale[key] = w.stale[key]; stale[key].IsZero() {
			stale[key] = time.Now()
		} else if time.Since(stale[key]) >= expiryLag {
			w.breaks(fmt.Errorf("%s is still %v, %v after it left the bucket", key, r, expiryLag))
		}
	}
	w.stale = stale
}

// disagreement describes what keeps a story with tables from its end, or returns "". Mirrored rows must equal the bucket
// whatever has happened. So must the kept ones that the bucket has; the others may be in doubt.
func (w *world) disagreement(e ending) string {
	rows, expected, last := maps.Clone(e.rows), w.expected(), w.lastMessages()
	if w.bent {
		unversioned(rows, expected)
	}
	inDoubt := e.pending.Why&kv.AuditListing != 0
	excused := func(key string, _ row) bool {
		_, listed := last[key]
		_, hasRow := e.rows[key]
		return !isSession(key) && (w.bent && e.pending.Why != 0 || w.story.doubts() && inDoubt && !listed && (!hasRow || slices.Contains(e.marks, key)))
	}
	maps.DeleteFunc(rows, excused)
	maps.DeleteFunc(expected, excused)
	switch diff := differ(rows, expected); {
	case diff != "":
		return diff
	case w.bent:
	case !w.story.doubts() && (inDoubt || len(e.marks) > 0), slices.ContainsFunc(e.marks, func(key string) bool { return last[key].Key != "" }):
		return fmt.Sprintf("doubts without a cause: pending audit %v, marks %q", e.pending, e.marks)
	case w.plain() && strings.Join(e.marks, " ") != w.story.marks:
		return fmt.Sprintf("the marks are %q, want %q", e.marks, w.story.marks)
	}
	return ""
}
