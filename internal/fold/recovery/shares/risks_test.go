package shares

import (
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

func TestRisks(t *testing.T) {
	own := waiting("own", "", 9)
	hasNewLog := func(n *Node) { n.Log = newLog }
	hasOtherLog := func(n *Node) { n.Log = 7 }
	wrote := func(revision uint64, at int64) func(*Node) {
		return func(n *Node) {
			n.LastRevision = revision
			n.LastWritten = at
		}
	}
	missing := func(r Risks) []Node { return r.Missing }
	undecided := func(r Risks) []Node { return r.Undecided }
	unwritable := func(r Risks) []Node { return r.Unwritable }
	incomplete := func(r Risks) []Node { return r.Incomplete }
	incomparable := func(r Risks) []Node { return r.Incomparable }

	for name, c := range map[string]struct {
		other Node
		risk  func(Risks) []Node
		want  []string
	}{
		"missing":                {waiting("n", "", 0, in(Missing)), missing, []string{"n"}},
		"missing in memory":      {waiting("n", "", 0, in(Missing), inMemory), missing, nil},
		"missing and new":        {waiting("n", "", 0, in(Missing), hasNewLog), missing, nil},
		"yet to notice":          {waiting("n", "", 20, in(Undecided)), undecided, []string{"n"}},
		"halted":                 {waiting("n", "", 20, in(Stopped)), undecided, []string{"n"}},
		"new and loading":        {waiting("n", "", 20, in(Undecided), hasNewLog), undecided, nil},
		"further in memory":      {waiting("n", "x.", 10, inMemory), unwritable, []string{"n"}},
		"as far in memory":       {waiting("n", "x.", 9, inMemory), unwritable, nil},
		"further and loading":    {waiting("n", "", 10, loading), unwritable, []string{"n"}},
		"further with a gap":     {waiting("n", "", 10, mayLack), incomplete, []string{"n"}},
		"as far with a gap":      {waiting("n", "", 9, mayLack), incomplete, nil},
		"further and dropping":   {waiting("n", "", 10, drops), incomplete, []string{"n"}},
		"of another bucket":      {waiting("n", "x.", 3, hasOtherLog), incomparable, []string{"own", "n"}},
		"from before a rewind":   {waiting("n", "x.", 20, wrote(15, 2)), incomparable, []string{"n", "own"}},
		"the same, and wide":     {waiting("n", "", 20, wrote(2, 2)), incomparable, []string{"n", "own"}},
		"further but long quiet": {waiting("n", "x.", 20, wrote(2, 2)), incomparable, nil},
	} {
		wantNames(t, name, c.risk(Divide(surveyOf(own, c.other), Progress{}).Risks()), c.want...)
	}
}

func TestOnARestoredLogANodeOfTheSameLogMayBeFurther(t *testing.T) {
	s := surveyOf(waiting("own", "", 9), waiting("n", "", 0, in(Missing)))
	s.Log.Created = time.Unix(0, lostLog)
	wantNames(t, "missing", Divide(s, Progress{}).Risks().Missing, "n")
}

func TestASourceOfAnEarlierRunCountsAlthoughItIsGone(t *testing.T) {
	narrow, wide := waiting("narrow", "x.", 9, witness), waiting("wide", "", 5)
	first := Divide(surveyOf(narrow, wide), Progress{})
	progress := first.Begin(narrow, first.Vouched())

	if got := Divide(surveyOf(wide), progress).Risks().Gone; !slices.Equal(got, []string{"narrow"}) {
		t.Errorf("after a run that was killed, got the nodes %q as gone, want narrow", got)
	}

	progress.Finish(narrow, logAt(50))
	second := Divide(surveyOf(wide), progress)
	if gone, others := second.Risks().Gone, second.Others(wide).String(); len(gone) > 0 || others != "x." {
		t.Errorf("after a whole run, got %q as gone and %q as the keys of others, want none and x.", gone, others)
	}
	if got := second.Vouched().String(); got != "x." {
		t.Errorf("got the vouched keys %q, want x.", got)
	}

	progress.Finish(narrow, logAt(51))
	if got := Divide(surveyOf(wide), progress).Risks().Gone; len(got) != 1 {
		t.Errorf("after the bucket has lost that run's writes, got the nodes %q as gone, want narrow", got)
	}
}

func TestTheKeysOfAGoneSourcePassOnlyToANodeThatWouldWriteThem(t *testing.T) {
	narrow, wide, older := waiting("narrow", "x.", 9), waiting("wide", "", 5), waiting("older", "", 3)
	progress := Divide(surveyOf(narrow, wide), Progress{}).Begin(wide, Region{})
	progress.Finish(wide, logAt(0))

	if got := Divide(surveyOf(older), progress).Risks().Stranded; !slices.Equal(got, []string{"narrow"}) {
		t.Errorf("without the wide node, got the nodes %q as stranded, want narrow", got)
	}

	d := Divide(surveyOf(wide, older), progress)
	if got := d.Risks().Stranded; len(got) > 0 {
		t.Errorf("with the wide node, got the nodes %q as stranded, want none", got)
	}
	if Divide(d.Survey, d.Begin(wide, Region{})).IsDone(wide) {
		t.Error("the wide node counts as done although its share has grown, want not done")
	}
}

func TestANodeThatStartsAfterAnOlderOneHasWrittenIsLate(t *testing.T) {
	stale := waiting("stale", "x.", 5)
	progress := Divide(surveyOf(stale), Progress{}).Begin(stale, Region{})

	s := surveyOf(stale, waiting("fresh", "x.a.", 9), waiting("twin", "x.", 5), waiting("other", "y.", 9))
	wantNames(t, "late", Divide(s, progress).Risks().Late, "fresh")
}

func TestProgressIsAboutOneLoss(t *testing.T) {
	own := waiting("own", "", 9)
	s := surveyOf(own)
	p := Divide(s, Progress{}).Begin(own, Region{})

	for name, c := range map[string]struct {
		from, written int64
		log           kv.LogInfo
		want          bool
	}{
		"the same":                        {lostLog, 9, s.Log, true},
		"a store that has switched since": {lostLog, 1001, s.Log, false},
		"a store of another log":          {7, 9, s.Log, false},
		"a third bucket":                  {lostLog, 9, kv.LogInfo{Created: time.Unix(0, 300)}, false},
	} {
		if got := p.IsAbout(c.from, c.written, c.log); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

func TestIsRestored(t *testing.T) {
	for name, c := range map[string]struct {
		created, oldest int64
		first, last     uint64
		want            bool
	}{
		"re-created and empty":            {newLog, 0, 0, 0, false},
		"re-created with busy writers":    {newLog, 300, 7, 9, false},
		"restored with a new time":        {newLog, 3, 1, 5, true},
		"restored":                        {lostLog, 3, 1, 5, true},
		"restored and all written again":  {lostLog, 300, 6, 9, true},
		"a stream that lost its files":    {lostLog, 300, 1, 2, false},
		"the same, before the next write": {lostLog, 0, 0, 0, false},
	} {
		s := surveyOf(waiting("own", "x.", 2), waiting("other", "", 9))
		s.Log = kv.LogInfo{Created: time.Unix(0, c.created), First: c.first, Last: c.last}
		var oldest time.Time
		if c.oldest != 0 {
			oldest = time.Unix(0, c.oldest)
		}

		if got := s.IsRestored(oldest, 2); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

func TestRoom(t *testing.T) {
	for name, c := range map[string]struct {
		log  kv.LogInfo
		want bool
	}{
		"no limit":          {kv.LogInfo{Bytes: 1 << 40}, true},
		"enough":            {kv.LogInfo{Bytes: 1000, MaxBytes: 5000}, true},
		"none for a writer": {kv.LogInfo{Bytes: 2000, MaxBytes: 4700}, false},
		"too many messages": {kv.LogInfo{Messages: 95, MaxMessages: 100}, false},
	} {
		if need, got := Room(c.log, 10, 1000); got != c.want {
			t.Errorf("%s: got %t with a need of %d bytes, want %t", name, got, need, c.want)
		}
	}
}
