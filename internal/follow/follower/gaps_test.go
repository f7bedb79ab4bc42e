package follower

import (
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

func changed(rev uint64, at time.Time) []kv.Update {
	return []kv.Update{{Key: "route.t.a", Op: kv.OpPut, Version: kv.Revision(rev), UnixNano: at.UnixNano()}}
}

// TestGapsOfAScope: in a scoped watch every other key is a gap, so only a lag counts: behind the head at a resume, after a cut,
// or with messages pending.
func TestGapsOfAScope(t *testing.T) {
	scope, err := kv.Prefixes("route.")
	if err != nil {
		t.Fatal(err)
	}
	unsealed := func() protocol.MarkerRules { return protocol.MarkerRules{Purge: true} }
	for name, c := range map[string]struct {
		last uint64 // of the log, when a watch after 5 begins
		d    kv.Delivery
		want kv.AuditReason
	}{
		"at the head":  {5, kv.Delivery{Frontier: 9}, 0},
		"resumed late": {6, kv.Delivery{Frontier: 9}, kv.AuditMarkers},
		"cut":          {5, kv.Delivery{Frontier: 9, Behind: true}, kv.AuditMarkers},
		"more to come": {5, kv.Delivery{Frontier: 9, Pending: 1}, kv.AuditMarkers},
	} {
		g := newGapDetector(kv.OpenRequest{Scope: scope, After: kv.CursorAt(5)}, kv.LogInfo{Last: c.last}, unsealed)
		if got := g.observe(changed(9, time.Now()), &c.d); got != c.want {
			t.Errorf("%s: audit reasons %v, want %v", name, got, c.want)
		}
		if got := g.observe(changed(12, time.Now()), &kv.Delivery{Frontier: 12}); got != 0 {
			t.Errorf("%s, and then at the head: audit reasons %v", name, got)
		}
	}
}

// TestGapsAreAsOldAsWhatCameBefore: a marker that is kept for an hour survives a gap of a minute, and may be gone after one of
// two hours, however new the next message is.
func TestGapsAreAsOldAsWhatCameBefore(t *testing.T) {
	now := time.Now()
	stay := func() protocol.MarkerRules {
		return protocol.MarkerRules{MessageTTL: true, MarkerTTL: int64(time.Hour)}
	}
	for away, want := range map[time.Duration]kv.AuditReason{time.Minute: 0, 2 * time.Hour: kv.AuditMarkers} {
		known := kv.LogIdentity{Samples: []kv.Sample{{Revision: 5, UnixNano: now.Add(-away).UnixNano()}, {Revision: 6, UnixNano: now.UnixNano()}}}
		g := newGapDetector(kv.OpenRequest{After: kv.CursorAt(5), Known: known}, kv.LogInfo{Last: 9}, stay)
		if got := g.observe(changed(9, now), &kv.Delivery{Frontier: 9}); got != want {
			t.Errorf("away for %v: audit reasons %v, want %v", away, got, want)
		}
	}
}

func TestAGapNeedsAnAuditUnlessTheWatchKeptUp(t *testing.T) {
	purgeable := func() protocol.MarkerRules { return protocol.MarkerRules{Purge: true} }
	for keptUp, want := range map[bool]kv.AuditReason{false: kv.AuditMarkers, true: 0} {
		g := newGapDetector(kv.OpenRequest{Scope: kv.AllKeys(), After: kv.CursorAt(2)}, kv.LogInfo{Last: 2}, purgeable)
		updates := []kv.Update{{Key: "a", Op: kv.OpPut, Version: kv.Revision(4)}}
		if got := g.observe(updates, &kv.Delivery{Frontier: 4, KeptUp: keptUp}); got != want {
			t.Errorf("kept up %t: reasons %v, want %v", keptUp, got, want)
		}
	}
}
