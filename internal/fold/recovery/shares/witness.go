package shares

import (
	"math"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/kv/settle"
)

// A node that was shut down has left the roster, so nobody can ask how far it was. But it can't be much further than a
// witness: a node that was following the bucket when it was lost.

const (
	// noticeTime is the longest time from the end of a watch to the sign of the loss, if nothing else went wrong.
	noticeTime = 30 * time.Second
	// silenceTime is how long a watch can outlast its connection.
	silenceTime = 15 * time.Second
	// lagTime is how far a witness may be behind its watch.
	lagTime = 10 * time.Second
)

// Contact says when a node lost contact with the bucket.
type Contact struct {
	// Ago is the time since then.
	Ago time.Duration `json:"ago"`
	// Interrupted is true if the node was out of touch with NATS before it learned of the loss. Either NATS was down,
	// or the node was cut off while the others went on.
	Interrupted bool `json:"interrupted,omitempty"`
}

// Timeline has the times of a node's last watch, by its own clock. Those of events that have not happened are zero.
type Timeline struct {
	// Heard is when the watch opened or last gave an update, and Ended is when it ended after having caught up.
	Heard, Ended time.Time
	// BehindSince is when the oldest update became known that was not yet applied at that end.
	BehindSince time.Time
	// Noticed is when the node learned that the bucket was gone, re-created or restored.
	Noticed time.Time
	// Cut and Back are when the connection was last lost and regained before that.
	Cut, Back time.Time
}

// Contact returns Account.Contact.
func (t Timeline) Contact(now time.Time) *Contact {
	wasBehind := !t.BehindSince.IsZero() && t.Ended.Sub(t.BehindSince) > lagTime
	if t.Ended.IsZero() || t.Noticed.IsZero() || wasBehind {
		return nil
	}

	// A watch can survive a reconnect, which then says nothing about its end.
	hasReconnected := t.Back.After(t.Heard) && t.Ended.Sub(t.Back) < silenceTime
	if hasReconnected && t.Cut.Before(t.Ended) {
		return &Contact{Ago: now.Sub(t.Cut), Interrupted: true}
	}
	return &Contact{Ago: now.Sub(t.Ended), Interrupted: hasReconnected || t.Noticed.Sub(t.Ended) > noticeTime}
}

// Witnesses returns the nodes that were following the bucket when it was lost.
func (s Survey) Witnesses() []Node {
	latest := time.Duration(math.MaxInt64)
	for _, n := range s.Nodes {
		if n.Contact != nil {
			latest = min(latest, n.Contact.Ago)
		}
	}

	return s.Where(func(n Node) bool {
		switch {
		case n.State != Waits, n.Loading:
			return false
		case n.Contact == nil:
			return s.wasKilledAtLoss(n)
		}

		// If NATS has lost the roster too, its own failure explains the interruption.
		wasCutOff := n.Contact.Interrupted && s.RosterAge > n.Contact.Ago
		othersWentOn := n.Contact.Ago-latest > noticeTime
		return !wasCutOff && !othersWentOn
	})
}

// wasKilledAtLoss reports whether a node was killed, has applied the last write that any node knows of, and did so just
// before the bucket was re-created. That is not enough for a node that was shut down, since a rollout stops the next
// one within seconds.
func (s Survey) wasKilledAtLoss(n Node) bool {
	before := s.Log.Created.Sub(time.Unix(0, n.LastWritten))
	isFurther := func(other Node) bool { return other.State == Waits && other.Applied > n.Applied }
	return n.WasKilled && before > 0 && before <= silenceTime && !slices.ContainsFunc(s.Nodes, isFurther)
}

// KeptRoster reports whether the roster is known to be older than the loss, so that it has all running nodes.
func (s Survey) KeptRoster() bool {
	return slices.ContainsFunc(s.Nodes, func(n Node) bool { return n.Contact != nil && s.RosterAge > n.Contact.Ago })
}

// Vouched returns the keys for which no node that is down can be much further than the sources.
func (d Division) Vouched() Region {
	vouched := d.Permitted.Union(d.Progress.Vouched.Region)
	for _, n := range d.Witnesses() {
		vouched = vouched.With(n.Scope)
	}
	return vouched
}

// A source may have keys that no witness follows. It has still missed none of their changes if the witnesses of the
// other keys have received every later revision.

// Gap is the revisions that a source lacks, and the witnesses that may have received them.
type Gap struct {
	// The revisions are those after After, up to UpTo.
	After, UpTo uint64
	Witnesses   []Node
}

// GapOf returns the revisions that the witnesses have passed since n's cursor. It returns false if there is no witness,
// or if there are more revisions than a node remembers.
func (s Survey) GapOf(n Node) (Gap, bool) {
	witnesses := s.Witnesses()
	g := Gap{After: n.Applied, UpTo: n.Applied}
	for _, w := range witnesses {
		if w.Applied > n.Applied {
			g.UpTo = max(g.UpTo, w.Applied)
			g.Witnesses = append(g.Witnesses, w)
		}
	}
	return g, len(witnesses) > 0 && g.UpTo-g.After < settle.Pages*settle.PageRevisions
}

// Pages returns the numbers of the pages of receipts that cover the gap.
func (g Gap) Pages() (numbers []uint64) {
	if g.UpTo == g.After {
		return nil
	}
	for number := (g.After + 1) / settle.PageRevisions; number <= g.UpTo/settle.PageRevisions; number++ {
		numbers = append(numbers, number)
	}
	return numbers
}

// Received reports whether each of the gap's revisions on a page was received by a witness. pages has theirs.
func (g Gap) Received(number uint64, pages []settle.Page) bool {
	first := max(g.After+1, number*settle.PageRevisions)
	last := min(g.UpTo, (number+1)*settle.PageRevisions-1)
	for revision := first; revision <= last; revision++ {
		if !slices.ContainsFunc(pages, func(p settle.Page) bool { return p.At(revision) != settle.NotReceived }) {
			return false
		}
	}
	return true
}
