package layout_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// removalList is the list of a table in a store, with a clock.
type removalList struct {
	layout.Removals
	t     *testing.T
	store store.Store
	now   time.Time
}

func newRemovalList(t *testing.T, meta map[string]string) *removalList {
	l := &removalList{t: t, store: storeWith(t, kv.CursorAt(1), meta), now: time.Unix(0x60000000, 0)}
	l.restart()
	return l
}

func (l *removalList) restart() { l.Removals = layout.Removals{Message: "t.Row"} }

func (l *removalList) commit(keys ...string) []store.Op { return l.commitLate(0, keys...) }

func (l *removalList) commitLate(by time.Duration, keys ...string) []store.Op {
	ops := testkit.Value(l.AppendOps(nil, l.store, keys, l.now.Add(-by), l.now))
	testkit.Must(l.t, l.store.Apply(l.t.Context(), &store.Batch{Ops: ops}, l.store.Cursor()))
	l.Applied()
	return ops
}

func (l *removalList) keys() (keys []string) {
	testkit.Must(l.t, l.Each(l.t.Context(), l.store, l.now, func(key string) error {
		keys = append(keys, key)
		return nil
	}))
	return keys
}

func (l *removalList) want(keys string, records int) {
	l.t.Helper()
	if got := strings.Join(l.keys(), " "); got != keys || l.records() != records {
		l.t.Errorf("got the keys %q in %d records, want %q in %d", got, l.records(), keys, records)
	}
}

func (l *removalList) records() (n int) {
	count := func(_, _ []byte) error { n++; return nil }
	testkit.Must(l.t, store.EachValue(l.t.Context(), l.store, store.MetaKey("removed.t.Row "), count))
	return n
}

func TestFormatOfRemovals(t *testing.T) {
	l := newRemovalList(t, map[string]string{
		"removed.t.Row 000000000000000f 0000000060000000":  "a.1 a.2",
		"removed.t.Rows 0000000000000020 0000000060000000": "b.1",
	})
	op := l.commit("a.3", "a.4")[0]
	testkit.Released(t, "the key of removals", op.Key, "M.removed.t.Row 0000000000000011 0000000060000000")
	testkit.Released(t, "removals", op.Value, "a.3 a.4")
	l.want("a.4 a.3 a.2 a.1", 2)
}

func TestFormatOfLateRemovals(t *testing.T) {
	l := newRemovalList(t, nil)
	op := l.commitLate(72*time.Hour, "a.1", "a.2")[0]
	testkit.Released(t, "late removals", op.Value, "@1610353536 a.1 a.2")
	l.want("a.2 a.1", 1)
}

func TestSincePrecedesEveryListedDelete(t *testing.T) {
	l := newRemovalList(t, nil)
	wantAge := func(want time.Duration) {
		t.Helper()
		if got := l.now.Sub(testkit.Value(l.Since(t.Context(), l.store, l.now))); got != want {
			t.Errorf("got a time %v ago, want %v ago", got, want)
		}
	}

	l.commitLate(72*time.Hour, "a")
	l.now = l.now.Add(2 * time.Hour)
	l.commitLate(time.Hour, "b")
	wantAge(74 * time.Hour)
	l.now = l.now.Add(24 * time.Hour)
	wantAge(25 * time.Hour)
}

func TestRemovalsLastForADay(t *testing.T) {
	l := newRemovalList(t, nil)
	l.commit("a")
	l.now = l.now.Add(12 * time.Hour)
	testkit.Value(l.AppendOps(nil, l.store, []string{"of a failed commit"}, l.now, l.now))
	l.commit("b")
	l.restart()
	l.commit("c")
	l.want("c b a", 3)

	l.now = l.now.Add(12*time.Hour + time.Second)
	l.want("c b", 3)
	l.now = l.now.Add(time.Hour)
	l.commit()
	l.want("c b", 2)
	l.now = l.now.Add(12 * time.Hour)
	l.commit()
	l.want("", 0)
	l.commit("d")
	l.want("d", 1)
}

func TestRemovalsAreBounded(t *testing.T) {
	l := newRemovalList(t, nil)
	many := slices.Repeat([]string{"k"}, 5000)
	for range 60 {
		l.commit(many...)
		if got := l.records(); got > 22 {
			t.Fatalf("the list has %d records of 5,000 keys, want at most 22", got)
		}
	}
	if got := len(l.keys()); got != 100_000 {
		t.Errorf("got %d keys, want 100,000", got)
	}
}
