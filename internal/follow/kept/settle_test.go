package kept

import (
	"slices"
	"testing"

	"github.com/typedfold/fold/runtime/protocol"
)

// Each case holds for both values of the inputs that it leaves open, so together they cover all inputs.
func TestSettle(t *testing.T) {
	var none protocol.KeyState
	at := func(revision uint64) protocol.KeyState { return protocol.KeyState{Present: true, Revision: revision} }
	names := [...]string{Leave: "Leave", Confirm: "Confirm", Take: "Take", Remove: "Remove"}

	for name, c := range map[string]struct {
		own, peer protocol.KeyState
		// flags has y, n or ? for PeerUnconfirmed, MissedPeers, PeerMissedOwn, ListsAll and PassedPeers.
		flags string
		want  Verdict
	}{
		"neither has a row":                   {none, none, "?????", Leave},
		"the store has missed the put":        {none, at(5), "?y??n", Take},
		"a passed put, which the peer trusts": {none, at(5), "ny??y", Take},
		"a passed put, which the peer doubts": {none, at(5), "yy??y", Leave},
		"the store has missed an import":      {none, at(0), "?y??n", Take},
		"the store has applied a delete":      {none, at(5), "?n???", Leave},
		"the peer has applied a delete":       {at(5), none, "??ny?", Remove},
		"the peer has missed the put":         {at(5), none, "??y??", Leave},
		"the page has only some rows":         {at(5), none, "???n?", Leave},
		"the peer's row is newer":             {at(5), at(6), "?????", Take},
		"the same row":                        {at(5), at(5), "n????", Confirm},
		"the same row, which the peer doubts": {at(5), at(5), "y????", Leave},
		"an older row":                        {at(5), at(4), "n?n??", Confirm},
		"an older row, which the peer doubts": {at(5), at(4), "y????", Leave},
		"an older row after a missed put":     {at(5), at(4), "??y??", Leave},
	} {
		for bits := range 1 << len(c.flags) {
			flag := func(i int) bool { return c.flags[i] == 'y' || (c.flags[i] == '?' && bits&(1<<i) != 0) }
			seen := Seen{
				Own: c.own, Peer: c.peer,
				PeerUnconfirmed: flag(0), MissedPeers: flag(1), PeerMissedOwn: flag(2), ListsAll: flag(3),
				PassedPeers: flag(4),
			}
			if got := Settle(seen); got != c.want {
				t.Errorf("%s: got %s for %+v, want %s", name, names[got], seen, names[c.want])
				break
			}
		}
	}
}

func TestADeclinedRowStaysMissed(t *testing.T) {
	const asOf = 100
	all, declined := []string{""}, Revisions{{After: 29, UpTo: 30}}
	own := Missed{}.Lose(10, asOf)

	for name, c := range map[string]struct {
		theirs Missed
		want   Revisions
	}{
		"the peer has missed later writes":   {Missed{}.Lose(50, asOf), Revisions{{29, 30}, {50, asOf}}},
		"the peer has missed earlier writes": {Missed{}.Lose(15, 20), Revisions{{15, 20}}},
		"the peer has missed nothing":        {Missed{}, nil},
	} {
		got := own.Filled(all, all, c.theirs.Declined(declined, all, asOf), asOf).Revisions
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestMayTake(t *testing.T) {
	const revision, asOf = 5, 10
	for name, c := range map[string]struct {
		deletesSince, deletedAt uint64
		may, askAgain           bool
	}{
		"no delete":                         {0, 0, true, false},
		"a delete before the put":           {0, 4, true, false},
		"a delete that the peer has missed": {0, 6, false, false},
		"a delete after the page":           {0, 11, false, false},
		"forgotten up to the page":          {10, 0, true, false},
		"forgotten beyond the page":         {11, 0, false, true},
	} {
		may, askAgain := MayTake(revision, asOf, c.deletesSince, c.deletedAt)
		if may != c.may || askAgain != c.askAgain {
			t.Errorf("%s: got may %t and askAgain %t, want %t and %t", name, may, askAgain, c.may, c.askAgain)
		}
	}
}

func TestSettleWithDeletes(t *testing.T) {
	var none protocol.KeyState
	at := func(revision uint64) protocol.KeyState { return protocol.KeyState{Present: true, Revision: revision} }

	for name, c := range map[string]struct {
		own, peer   protocol.KeyState
		deletedAt   uint64
		isAccounted bool
		want        Verdict
	}{
		"the peer has a deleted row":                  {none, at(5), 6, false, Leave},
		"the peer's row is later":                     {none, at(7), 6, false, Take},
		"the peer's row has a TTL":                    {none, at(6), 6, false, Take},
		"the store has a deleted row":                 {at(5), none, 6, false, Remove},
		"both have deleted rows":                      {at(4), at(5), 6, true, Remove},
		"the row was deleted and written again":       {at(5), at(7), 6, false, Take},
		"only the store has the later row":            {at(7), at(5), 6, false, Leave},
		"the peer has missed the put, and no more":    {at(5), none, 0, true, Confirm},
		"each has received what the other has missed": {at(5), at(5), 0, true, Confirm},
	} {
		seen := Seen{
			Own: c.own, Peer: c.peer, DeletedAt: c.deletedAt, OwnAccounted: c.isAccounted,
			PeerUnconfirmed: true, MissedPeers: true, PeerMissedOwn: true, ListsAll: true,
		}
		if got := Settle(seen); got != c.want {
			t.Errorf("%s: got the verdict %d, want %d", name, got, c.want)
		}
	}
}

func TestAccounted(t *testing.T) {
	gaps := func(before uint64, ranges ...Range) Gaps { return Gaps{Before: before, Revisions: ranges} }
	for name, c := range map[string]struct {
		own, theirs        Gaps
		revision, accepted uint64
		want               bool
	}{
		"away in turn":                    {gaps(0, Range{10, 20}), gaps(0, Range{20, 30}), 5, 0, true},
		"away together":                   {gaps(0, Range{10, 20}), gaps(0, Range{15, 30}), 5, 0, false},
		"away together, before the row":   {gaps(0, Range{10, 20}), gaps(0, Range{15, 30}), 20, 0, true},
		"away together, and accepted":     {gaps(0, Range{10, 20}), gaps(0, Range{15, 30}), 5, 20, true},
		"only the first load is left":     {gaps(8, Range{0, 8}, Range{10, 20}), gaps(9, Range{0, 9}), 5, 0, true},
		"the peer began within the gap":   {gaps(8, Range{0, 8}, Range{10, 20}), gaps(12, Range{0, 12}), 5, 0, false},
		"no gap explains the row's doubt": {gaps(0, Range{10, 20}), gaps(0, Range{20, 30}), 31, 0, false},
	} {
		if got := Accounted(c.revision, c.own, c.theirs, c.own.within(c.theirs), c.accepted); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
