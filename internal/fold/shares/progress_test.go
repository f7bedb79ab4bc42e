package shares

import (
	"slices"
	"testing"
	"time"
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
	d := Divide(surveyOf(twin, tenant), doneBy(wide, tenant))
	if Divide(d.Survey, d.Begin(tenant, Region{})).IsDone(twin) {
		t.Error("a complete node counts as done because an incomplete one is, want not done")
	}
}

func TestTheShareOfAGoneSourceMayAgeOut(t *testing.T) {
	gone, older, other := waiting("gone", "x.", 9), waiting("older", "", 5), waiting("other", "y.", 9)
	progress := doneBy(gone, older, other)

	for name, c := range map[string]struct {
		nodes       []Node
		age, maxAge time.Duration
		want        []string
	}{
		"after the lifetime":        {[]Node{older}, 11 * time.Minute, time.Hour, []string{"gone"}},
		"within the lifetime":       {[]Node{older}, 9 * time.Minute, time.Hour, nil},
		"without a max age":         {[]Node{older}, time.Hour, 0, nil},
		"nobody would drop it":      {[]Node{other}, time.Hour, time.Hour, nil},
		"a twin can write it again": {[]Node{older, waiting("twin", "x.", 9)}, time.Hour, time.Hour, nil},
		"the node has switched":     {[]Node{older, waiting("gone", "x.", 50, in(Follows))}, time.Hour, time.Hour, nil},
	} {
		s := surveyOf(c.nodes...)
		s.Log.First = 2
		s.Log.Retention.MaxAge = c.maxAge
		s.Log.Created = s.Log.Created.Add(-24 * time.Hour)
		s.Log.ServerTime = s.Log.ServerTime.Add(c.age)
		if got := Divide(s, progress).Risks().Aged; !slices.Equal(got, c.want) {
			t.Errorf("%s: got the nodes %q, want %q", name, got, c.want)
		}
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
