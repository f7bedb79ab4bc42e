package ahead

import (
	"testing"

	"github.com/typedfold/fold/internal/store/layout"
)

func TestJudge(t *testing.T) {
	// Both nodes have read on to revision 200. The staler one had stopped at 100, and the further one at 130.
	staler := &layout.Received{Settled: 200, CompleteTo: 100, MissedTo: 150}
	further := &layout.Received{Settled: 200, CompleteTo: 130, MissedTo: 150}
	behind := &layout.Received{Settled: 90}
	gapped := &layout.Received{Settled: 140, CompleteTo: 130, MissedTo: 150}
	vague := &layout.Received{Settled: 200, MissedTo: 150}

	for name, c := range map[string]struct {
		own, peer    *layout.Received
		ours, theirs uint64
		want         Verdict
	}{
		"the same row":                          {staler, further, 50, 50, NotLater},
		"the peer has a later value":            {staler, further, 50, 110, Later},
		"the store has a later value":           {further, staler, 110, 50, NotLater},
		"the peer has a new row":                {staler, further, 0, 110, Later},
		"the store has a new row":               {further, staler, 110, 0, NotLater},
		"the peer has deleted the row":          {staler, further, 50, 0, Later},
		"the store has deleted the row":         {further, staler, 0, 50, NotLater},
		"the peer has a row at the cursor":      {staler, further, 50, 200, Later},
		"the peer has read past the store":      {staler, further, 50, 201, NotLater},
		"the peer has not come to the row":      {staler, behind, 120, 0, NotLater},
		"the peer has just settled the row":     {staler, gapped, 140, 0, Unsure},
		"both may have missed the row":          {staler, further, 140, 0, Unsure},
		"a store without a record lacks a row":  {vague, further, 0, 50, Later},
		"a peer without a record lacks the row": {further, vague, 50, 0, NotLater},
	} {
		k := Key{Ours: c.ours, Theirs: c.theirs, Cursor: 200, Own: *c.own, Peer: *c.peer}
		if got := Judge(k); got != c.want {
			t.Errorf("%s: got the verdict %d, want %d", name, got, c.want)
		}
	}
}

func TestJudgeABusyStore(t *testing.T) {
	// The store had stopped at 130, when it was settled only up to 20. The peer had stopped at 100.
	busy := Key{
		Cursor: 200,
		Own:    layout.Received{Settled: 200, CompleteTo: 20, MissedTo: 150},
		Passed: layout.Received{Settled: 200, CompleteTo: 130, MissedTo: 150},
		Peer:   layout.Received{Settled: 200, CompleteTo: 100, MissedTo: 150},
	}

	for name, c := range map[string]struct {
		ours, theirs uint64
		want         Verdict
	}{
		"the store has a new row":       {110, 0, NotLater},
		"the store has deleted the row": {0, 50, Unsure},
		"the store has missed the row":  {0, 140, Later},
	} {
		k := busy
		k.Ours = c.ours
		k.Theirs = c.theirs
		if got := Judge(k); got != c.want {
			t.Errorf("%s: got the verdict %d, want %d", name, got, c.want)
		}
	}
}
