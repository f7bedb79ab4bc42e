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
