package shares

import (
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// doneBy returns the record after own has written its share.
func doneBy(own Node, others ...Node) Progress {
	d := Divide(surveyOf(append(others, own)...), Progress{})
	p := d.Begin(own, d.Vouched())
	p.Finish(own, d.Log)
	return p
}

func TestTheRecordOutlastsAPermitThatLeavesOutASource(t *testing.T) {
	x, y, wide := waiting("x", "x.", 9, witness), waiting("y", "y.", 9, witness), waiting("wide", "", 7)
	d := Divide(surveyOf(x, y, wide), doneBy(x, y, wide))
	released := d.Released(d.Vouched())
	rest := d.AfterPermit(released, d.Log)
	if len(rest.Sources) != 1 || rest.Sources[0].Node != "wide" {
		t.Fatalf("got the entries %+v, want that of the wide node, which has no witness", rest.Sources)
	}

	for _, c := range []struct {
		late      Node
		wantShare bool
	}{{waiting("older", "", 5), false}, {waiting("further", "", 8), true}} {
		s := surveyOf(c.late)
		s.Permitted = released
		later := Divide(s, rest)
		hasShare, leavesKeys := later.HasShare(c.late), later.LeavesKeysToRecord(c.late)
		if hasShare != c.wantShare || leavesKeys == c.wantShare {
			t.Errorf("%s has a share: %t, and leaves keys: %t; want %t and %t",
				c.late.Name, hasShare, leavesKeys, c.wantShare, !c.wantShare)
		}
	}

	if rest := d.AfterPermit(released.With(wide.Scope), d.Log); len(rest.Sources) > 0 {
		t.Errorf("after a permit for all keys, got the entries %+v, want none", rest.Sources)
	}
}

func TestTheRecordRanksNodesWithTheSameCursor(t *testing.T) {
	wide, tenant, other := waiting("wide", "", 9, mayLack), waiting("tenant", "x.", 9), waiting("other", "y.", 9)

	risks := Divide(surveyOf(other), doneBy(wide, tenant, other)).Risks()
	if !slices.Equal(risks.Stranded, []string{"tenant"}) {
		t.Errorf("got the nodes %q as stranded, want the tenant, to which the wide node has left keys", risks.Stranded)
	}

	if got := Divide(surveyOf(wide), doneBy(tenant, wide)).Others(wide).String(); got != "x." {
		t.Errorf("the wide node leaves %q alone after the tenant is done and gone, want x.", got)
	}

	twin := waiting("twin", "", 9)
	wantNames(t, "owners once a complete twin is done and gone", Divide(surveyOf(wide), doneBy(twin, wide)).Owners())

	d := Divide(surveyOf(twin, tenant), doneBy(wide, tenant))
	if Divide(d.Survey, d.Begin(tenant, Region{})).IsDone(twin) {
		t.Error("a complete node counts as done because an incomplete one is, want not done")
	}
}

func TestANodeThatIsDoneCanTurnOutToBeIncomplete(t *testing.T) {
	dropper, keeper := waiting("dropper", "x.", 9, drops), waiting("keeper", "x.", 7)
	wantNames(t, "incomplete", Divide(surveyOf(dropper, keeper), doneBy(dropper)).Risks().Incomplete, "dropper")
}

func TestTheBucketMayEvictTheShareOfAGoneSource(t *testing.T) {
	gone, older, other := waiting("gone", "x.", 9), waiting("older", "", 5), waiting("other", "y.", 9)
	unconfirmed := waiting("unconfirmed", "x.", 9, mayLack)
	twin, switched := waiting("twin", "x.", 9), waiting("gone", "x.", 50, in(Follows))

	unlimited := surveyOf().Log
	aging, young, discarding := unlimited, unlimited, unlimited
	aging.Retention.MaxAge = time.Hour
	young.Retention.MaxAge = time.Hour
	young.Began = young.Created
	discarding.MaxBytes = 1000

	for name, c := range map[string]struct {
		// log is the bucket when the share was written. The operator has removed its limits since.
		log   kv.LogInfo
		nodes []Node
		age   time.Duration
		first uint64
		want  bool
	}{
		"after the lifetime":          {aging, []Node{older}, 11 * time.Minute, 2, true},
		"within the lifetime":         {aging, []Node{older}, 9 * time.Minute, 2, false},
		"in a new bucket":             {young, []Node{older}, 59 * time.Minute, 2, false},
		"in a new bucket, much later": {young, []Node{older}, 61 * time.Minute, 2, true},
		"with a size limit":           {discarding, []Node{older}, time.Second, 2, true},
		"the oldest message is there": {discarding, []Node{older}, time.Hour, 0, false},
		"without a limit":             {unlimited, []Node{older}, time.Hour, 2, false},
		"nobody would drop it":        {aging, []Node{other}, time.Hour, 2, false},
		"a twin can write it again":   {aging, []Node{older, twin}, time.Hour, 2, false},
		"an incomplete twin can't":    {aging, []Node{unconfirmed}, time.Hour, 2, true},
		"the node has switched":       {aging, []Node{older, switched}, time.Hour, 2, false},
	} {
		progress := doneBy(gone, older, other)
		progress.Finish(gone, c.log)

		s := surveyOf(c.nodes...)
		s.Log.First = c.first
		s.Log.ServerTime = s.Log.ServerTime.Add(c.age)
		if got := Divide(s, progress).Risks().Aged; slices.Contains(got, "gone") != c.want {
			t.Errorf("%s: got the nodes %q, want the gone one among them: %t", name, got, c.want)
		}
	}
}

func TestALimitThatIsAddedLaterMayEvictAShare(t *testing.T) {
	gone, older := waiting("gone", "x.", 9, witness), waiting("older", "x.a.", 5)
	s := surveyOf(older)
	s.Log.First = 2
	s.Log.Retention.MaxAge = time.Minute
	s.Log.ServerTime = s.Log.ServerTime.Add(time.Hour)

	d := Divide(s, doneBy(gone, older))
	if got := d.Risks().Aged; !slices.Equal(got, []string{"gone"}) {
		t.Errorf("got the nodes %q, want gone", got)
	}
	if got := d.Released(d.Vouched()); got.Covers(gone.Scope) {
		t.Errorf("got the scope %q for the permit, want only that of the running node", got.String())
	}
}

func TestWasUndone(t *testing.T) {
	e := Entry{Done: true, BegunAt: 10, DoneAt: 20, DoneTime: 1000}
	for name, c := range map[string]struct {
		revision uint64
		written  int64
		want     bool
	}{
		"a write of the share":            {11, 999, false},
		"a later write at its revision":   {20, 1001, true},
		"all its writes were overwritten": {21, 1001, false},
	} {
		if got := e.WasUndone(c.revision, c.written); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
