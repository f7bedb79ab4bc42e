package shares

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/runtime/kv"
)

func TestContact(t *testing.T) {
	now := time.Unix(10_000, 0)
	ago := func(seconds int) time.Time { return now.Add(-time.Duration(seconds) * time.Second) }
	deleted := Timeline{Heard: ago(900), Ended: ago(100), Noticed: ago(99)}
	with := func(edit func(*Timeline)) Timeline {
		line := deleted
		edit(&line)
		return line
	}
	behind := func(since int) Timeline { return with(func(t *Timeline) { t.BehindSince = ago(since) }) }
	cut := func(from, to int) Timeline {
		return with(func(t *Timeline) {
			t.Cut = ago(from)
			t.Back = ago(to)
		})
	}

	for name, c := range map[string]struct {
		timeline Timeline
		want     *Contact
	}{
		"deleted under the watch": {deleted, &Contact{Ago: 100 * time.Second}},
		"started after the loss":  {Timeline{Noticed: ago(99)}, nil},
		"a little behind":         {behind(101), &Contact{Ago: 100 * time.Second}},
		"far behind":              {behind(200), nil},
		"an earlier reconnect":    {cut(500, 499), &Contact{Ago: 100 * time.Second}},
		"a reconnect at the end":  {cut(103, 101), &Contact{103 * time.Second, true}},
		"a cut after the end":     {cut(100, 99), &Contact{100 * time.Second, true}},
		"a long silence":          {with(func(t *Timeline) { t.Noticed = ago(10) }), &Contact{100 * time.Second, true}},
		"an update after a reconnect": {
			Timeline{Heard: ago(101), Ended: ago(100), Noticed: ago(99), Cut: ago(104), Back: ago(102)},
			&Contact{Ago: 100 * time.Second},
		},
	} {
		if got := c.timeline.Contact(now); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestWitnesses(t *testing.T) {
	lost := func(ago time.Duration, interrupted bool) func(*Node) {
		return func(n *Node) { n.Contact = &Contact{ago, interrupted} }
	}
	s := surveyOf(
		waiting("connected", "", 9, lost(time.Minute, false)),
		waiting("interrupted", "", 9, lost(time.Minute, true)),
		waiting("cut off earlier", "", 5, lost(time.Hour, true)),
		waiting("restarted", "", 9),
	)

	s.RosterAge = 24 * time.Hour
	wantNames(t, "with the old roster", s.Witnesses(), "connected")
	s.RosterAge = 10 * time.Second
	wantNames(t, "with a new roster", s.Witnesses(), "connected", "interrupted")
}

func TestANodeThatWasKilledAtTheLossIsAWitness(t *testing.T) {
	created := time.Unix(1000, 0)
	wrote := func(before time.Duration, wasKilled bool) func(*Node) {
		return func(n *Node) {
			n.LastWritten = created.Add(-before).UnixNano()
			n.WasKilled = wasKilled
		}
	}
	s := surveyOf(
		waiting("at the loss", "", 9, wrote(3*time.Second, true)),
		waiting("earlier", "", 9, wrote(time.Minute, true)),
		waiting("overtaken", "", 8, wrote(4*time.Second, true)),
		waiting("shut down", "", 9, wrote(3*time.Second, false)),
		waiting("of a restored bucket", "", 9, wrote(-time.Hour, true)),
	)

	s.Log.Created = created
	wantNames(t, "witnesses", s.Witnesses(), "at the loss")
}

func TestAGapNeedsAReceiptForEachRevision(t *testing.T) {
	const after = settle.PageRevisions - 2
	own := waiting("own", "", after)
	s := surveyOf(own, waiting("x", "x.", after+4, witness), waiting("y", "y.", after+3, witness))
	gap, ok := s.GapOf(own)
	if pages := gap.Pages(); !ok || !slices.Equal(pages, []uint64{0, 1}) {
		t.Fatalf("got the pages %v and %t, want [0 1] and true", pages, ok)
	}

	received := func(byNode ...[]uint64) bool {
		for _, number := range gap.Pages() {
			var pages []settle.Page
			for _, revisions := range byNode {
				var r settle.Receipts
				for _, revision := range revisions {
					r.Add([]kv.Update{{Key: "k", Version: kv.Revision(after + revision)}})
				}
				pages = append(pages, r.Page(number))
			}
			if !gap.Received(number, pages) {
				return false
			}
		}
		return true
	}

	if !received([]uint64{1, 4}, []uint64{2, 3}) {
		t.Error("the witnesses have received all four revisions, but the gap stays")
	}
	for lacking := range 4 {
		if received(slices.Delete([]uint64{1, 2, 3, 4}, lacking, lacking+1)) {
			t.Errorf("no witness has received revision %d of the gap, but it counts as received", lacking+1)
		}
	}
	if _, ok := surveyOf(own).GapOf(own); ok {
		t.Error("got a gap without a witness, want none")
	}
}
