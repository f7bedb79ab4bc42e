package kept

import (
	"errors"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

var allKeys = []string{""}

func missing(ranges ...Range) Missed {
	return Missed{Revisions: ranges, AsOf: Revisions(ranges).Last()}
}

func checkEqual[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %+v, want %+v", what, got, want)
	}
}

// metaOp returns the op that stores a meta record.
func metaOp(name, value string) store.Op {
	return store.Op{Key: store.MetaKey(name), Value: []byte(value)}
}

// apply commits a batch to the store of a supplier from supplierOf, and returns that store.
func apply(t *testing.T, from Supplier, batch store.Batch) store.Store {
	t.Helper()
	s := from.Rows.(store.Store)
	testkit.Must(t, s.Apply(t.Context(), &batch, s.Cursor()))
	return s
}

func TestRevisionsMergeRangesThatTouch(t *testing.T) {
	s := Revisions{{2, 4}, {8, 10}}
	for name, c := range map[string]struct {
		add  Range
		want Revisions
	}{
		"before":    {Range{0, 1}, Revisions{{0, 1}, {2, 4}, {8, 10}}},
		"between":   {Range{5, 7}, Revisions{{2, 4}, {5, 7}, {8, 10}}},
		"touching":  {Range{4, 8}, Revisions{{2, 10}}},
		"inside":    {Range{2, 3}, s},
		"around":    {Range{1, 11}, Revisions{{1, 11}}},
		"empty":     {Range{6, 6}, s},
		"backwards": {Range{7, 5}, s},
	} {
		checkEqual(t, name, s.With(c.add), c.want)
	}
	checkEqual(t, "the receiver", s, Revisions{{2, 4}, {8, 10}})
}

func TestRevisionsGrowInsteadOfExceedingTheirRanges(t *testing.T) {
	var s Revisions
	for i := range uint64(10) {
		s = s.With(Range{10 * i, 10*i + 1})
	}
	want := Revisions{{0, 1}, {10, 11}, {20, 21}, {30, 31}, {40, 41}, {50, 51}, {60, 61}, {70, 91}}
	checkEqual(t, "ten losses", s, want)
}

func TestImportedRowCountsAsTheOldest(t *testing.T) {
	checkEqual(t, "1 to 3 has 0", Revisions{{0, 3}}.Has(0), true)
	checkEqual(t, "2 to 3 has 0", Revisions{{1, 3}}.Has(0), false)
}

func TestStoreMissesOnlyWhatItsPeerMissesToo(t *testing.T) {
	first := AtFirstLoad(10)
	second := AtFirstLoad(40).Filled(allKeys, allKeys, first, 40)
	checkEqual(t, "after a pass", second, Missed{Gaps: Gaps{10, Revisions{{0, 10}}}, AsOf: 40})

	second = second.Lose(50, 70)
	checkEqual(t, "after a loss", second, Missed{Gaps: Gaps{10, Revisions{{0, 10}, {50, 70}}}, AsOf: 70})
	checkEqual(t, "a pass that began before", second.Filled(allKeys, allKeys, first, 40), second)
	checkEqual(t, "another pass", second.Filled(allKeys, allKeys, first, 70), Missed{Gaps: first.Gaps, AsOf: 70})
	interrupted := AtFirstLoad(40).Lose(50, 70).AfterPass(allKeys, allKeys, Missed{}, 40)
	checkEqual(t, "a loss during a pass", interrupted, Missed{}.Lose(0, 40).Lose(50, 70))
	checkEqual(t, "a complete peer", second.Filled(allKeys, allKeys, Missed{}, 70), Missed{AsOf: 70})
}

func TestScopedPeersFillTheirOwnPrefixes(t *testing.T) {
	scope := []string{"a.", "b."}
	m := AtFirstLoad(9).Filled(scope, scope[:1], Missed{}, 9)
	checkEqual(t, "under a.", m.UpTo([]string{"a.1"}), 0)
	checkEqual(t, "under both", m.UpTo(scope), 9)
	checkEqual(t, "equal to the store before the pass", m.Equal(AtFirstLoad(9)), false)
	checkEqual(t, "equal after the same pass", m.Equal(m.Filled(scope, scope[:1], Missed{}, 9)), true)
	checkEqual(t, "after a second peer", m.Filled(scope, scope[1:], Missed{}, 9).UpTo(scope), 0)
	checkEqual(t, "parts after a peer with all keys", m.Filled(scope, scope, Missed{}, 9).Parts, nil)
}

const naiveLast = 14 // too few revisions for more than maxRanges

var (
	naivePrefixes = []string{"", "a.", "a.x.", "a.y.", "b."}
	naiveKeys     = [...]string{"a.1", "a.x.1", "a.y.1", "b.1", "c.1"}
)

// naiveStore keeps a Missed, and beside it the same facts for each key and revision.
type naiveStore struct {
	Missed
	scope  []string
	misses [len(naiveKeys)][naiveLast + 1]bool
	before [len(naiveKeys)]uint64
}

func drawPrefixes(r *rand.Rand) []string {
	some := []string{naivePrefixes[r.IntN(len(naivePrefixes))], naivePrefixes[r.IntN(len(naivePrefixes))]}
	return Overlap(some, some)
}

func newNaiveStore(r *rand.Rand) *naiveStore {
	last := r.Uint64N(naiveLast)
	s := &naiveStore{Missed: AtFirstLoad(last), scope: drawPrefixes(r)}
	for k := range naiveKeys {
		s.before[k] = last
	}
	s.set(allKeys, func(_ int, revision uint64, _ bool) bool { return revision <= last })
	return s
}

func (s *naiveStore) set(prefixes []string, misses func(key int, revision uint64, did bool) bool) {
	for k, key := range naiveKeys {
		for revision := uint64(1); revision <= naiveLast && covers(prefixes, key); revision++ {
			s.misses[k][revision] = misses(k, revision, s.misses[k][revision])
		}
	}
}

// change makes one random change, and returns its name.
func (s *naiveStore) change(r *rand.Rand, peer naiveStore) string {
	at := r.Uint64N(naiveLast + 1)
	switch r.IntN(6) {
	case 0, 1:
		upTo := min(at+r.Uint64N(4), naiveLast)
		s.Missed = s.Lose(at, upTo)
		s.set(allKeys, func(_ int, revision uint64, did bool) bool {
			return did || (at < revision && revision <= upTo)
		})
		return "Lose"
	case 2:
		s.Missed = s.EvictedUpTo(at)
		s.set(allKeys, func(_ int, revision uint64, did bool) bool { return did && revision <= at })
		for k := range naiveKeys {
			s.before[k] = min(s.before[k], at)
		}
		return "EvictedUpTo"
	}

	prefixes := Overlap(s.scope, peer.scope)
	s.Missed = s.Filled(s.scope, prefixes, peer.Missed, at)
	s.set(prefixes, func(k int, revision uint64, did bool) bool {
		return did && (peer.misses[k][revision] || revision > at)
	})
	for k, key := range naiveKeys {
		if covers(prefixes, key) {
			s.before[k] = min(s.before[k], peer.before[k], at)
		}
	}
	return "Filled"
}

// Claiming too little loses rows, and claiming too much keeps a new store waiting.
func TestMissedAgreesWithPlainSets(t *testing.T) {
	for seed := range testkit.Seeds(t, 5000) {
		r := rand.New(rand.NewPCG(seed, 0))
		stores := []*naiveStore{newNaiveStore(r), newNaiveStore(r), newNaiveStore(r), newNaiveStore(r)}
		for step := range 20 {
			s, peer := stores[r.IntN(len(stores))], *stores[r.IntN(len(stores))]
			old, oldPeer := Record{Missed: s.Missed}, Record{Missed: peer.Missed}
			texts := string(old.Bytes()) + string(oldPeer.Bytes())
			did := s.change(r, peer)
			if got := string(old.Bytes()) + string(oldPeer.Bytes()); got != texts {
				t.Fatalf("step %d: %s has changed its arguments to %s, want %s", step, did, got, texts)
			}

			for k, key := range naiveKeys {
				var want Revisions
				for revision, isMissed := range s.misses[k] {
					if isMissed {
						want = want.With(Range{uint64(revision - 1), uint64(revision)})
					}
				}
				got := s.Over(key)
				if covers(s.scope, key) && (got.Before != s.before[k] || !slices.Equal(got.Revisions, want)) {
					t.Fatalf("step %d: after %s, %s misses %+v, want %+v", step, did, key, got, Gaps{s.before[k], want})
				}
			}
		}
	}
}

func TestOverlap(t *testing.T) {
	list := func(s string) []string { return strings.Fields(s) }
	for _, c := range []struct{ a, b, want []string }{
		{allKeys, allKeys, allKeys},
		{allKeys, list("b. a."), list("a. b.")},
		{allKeys, nil, nil},
		{list("a."), list("b. ab."), nil},
		{list("a. b.x."), list("a.x. b. c."), list("a.x. b.x.")},
		{list("a. a.x."), list("a.x.y. a."), list("a.")},
		{list("host.a"), list("host.ab host.b"), list("host.ab")},
	} {
		for _, got := range [][]string{Overlap(c.a, c.b), Overlap(c.b, c.a)} {
			if !slices.Equal(got, c.want) {
				t.Errorf("%q and %q overlap in %q, want %q", c.a, c.b, got, c.want)
			}
		}
	}
}

func TestReadRecord(t *testing.T) {
	const log = 7
	stored := func(r Record) []store.Op { return []store.Op{metaOp(layout.MetaMissed, string(r.Bytes()))} }
	own := stored(Record{Log: log, Missed: missing(Range{3, 5}), Shown: true})
	foreign := stored(Record{Log: log + 1, Missed: missing(Range{8, 9}), Shown: true})
	completeTo4 := []store.Op{metaOp("complete", "4")}
	lostTo := func(at uint64) kv.PendingAudit { return kv.PendingAudit{Why: kv.AuditListing, At: at} }

	for name, c := range map[string]struct {
		ops   []store.Op
		facts layout.Facts
		want  Missed
		shown bool
	}{
		"no doubt":            {ops: own},
		"an ordinary gap":     {ops: own, facts: layout.Facts{Audit: kv.PendingAudit{Why: kv.AuditMarkers, At: 9}}},
		"a current record":    {own, layout.Facts{Audit: lostTo(5)}, missing(Range{3, 5}), true},
		"an unrecorded loss":  {own, layout.Facts{Audit: lostTo(9)}, missing(Range{3, 9}), true},
		"a waiting new store": {own, layout.Facts{Loading: true}, missing(Range{3, 5}), true},
		"another log":         {foreign, layout.Facts{Audit: lostTo(9)}, missing(Range{0, 9}), false},
		"once complete":       {completeTo4, layout.Facts{Audit: lostTo(9), LoadDoubt: 2}, missing(Range{4, 9}), false},
		"loading":             {facts: layout.Facts{Audit: lostTo(9), Loading: true}, want: AtFirstLoad(9)},
		"began late":          {facts: layout.Facts{Audit: lostTo(9), LoadDoubt: 6}, want: AtFirstLoad(6).Lose(6, 9)},
	} {
		c.facts.Log.CreatedUnixNano = log
		got, err := ReadRecord(apply(t, supplierOf(t, 1, "k"), store.Batch{Ops: c.ops}), c.facts)
		testkit.Must(t, err)
		checkEqual(t, name, got, Record{Log: log, Missed: c.want, Shown: c.shown})
	}

	s := apply(t, supplierOf(t, 1, "k"), store.Batch{Ops: []store.Op{metaOp(layout.MetaMissed, "{")}})
	if _, err := ReadRecord(s, layout.Facts{Audit: lostTo(9)}); !errors.Is(err, store.ErrCorrupt) {
		t.Errorf("a damaged record returns %v, want %v", err, store.ErrCorrupt)
	}
}
