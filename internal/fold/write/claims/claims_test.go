package claims

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func skipNone(string) bool { return false }

// wantRivals makes a write of the value v to the key "new" that then fails, and compares its rivals.
func wantRivals(t *testing.T, s *Set, settled uint64, want string) {
	t.Helper()
	c := Claim{"v", "new"}
	w := s.Begin([]Claim{c}, Position{Revision: settled})
	defer w.Failed()
	if keys, err := w.Rivals(t.Context(), c, skipNone); strings.Join(keys, " ") != want || err != nil {
		t.Errorf("got the rivals %q and %v, want %q", keys, err, want)
	}
}

func TestAWriteIsRememberedUntilTheNodeCanSeeIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Set
		s.Begin([]Claim{{"v", "stored"}, {"other", "x"}}, Position{}).Stored(Position{Revision: 7})
		s.Begin([]Claim{{"v", "unknown"}}, Position{}).Unknown()
		s.Begin([]Claim{{"v", "failed"}}, Position{}).Failed()
		s.Begin([]Claim{{"v", "new"}}, Position{}).Stored(Position{Revision: 8})

		wantRivals(t, &s, 6, "stored unknown")
		wantRivals(t, &s, 8, "unknown")
		time.Sleep(unknownFor + time.Second)
		wantRivals(t, &s, 8, "")
		if len(s.writes) != 0 || s.remembered != 0 {
			t.Errorf("the set has %d values and counts %d claims, want none", len(s.writes), s.remembered)
		}
	})
}

func TestAWriteToANewLogIsRememberedUntilTheNodeHasThatLog(t *testing.T) {
	for name, stored := range map[string]Position{"noticed": {Log: 1, Revision: 3}, "unnoticed": {Revision: 3}} {
		t.Run(name, func(t *testing.T) {
			var s Set
			s.Begin([]Claim{{"v", "stored"}}, Position{Revision: 50}).Stored(stored)
			wantRivals(t, &s, 50, "stored")

			s.Begin(nil, Position{Log: 1, Revision: 3}).Failed()
			wantRivals(t, &s, 50, "")
		})
	}
}

func TestAWriteWaitsOnlyForEarlierOnesOfOtherRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Set
		a, b := Claim{"v", "a"}, Claim{"v", "b"}
		begin := func(c Claim) *Write { return s.Begin([]Claim{c}, Position{}) }
		first, again, second := begin(a), begin(a), begin(b)
		for _, w := range []*Write{first, again} {
			if keys, err := w.Rivals(t.Context(), a, skipNone); len(keys) > 0 || err != nil {
				t.Errorf("an earlier write has the rivals %q and %v, want none", keys, err)
			}
		}

		// The later write of the row a fails at once, while the first is still on its way.
		again.Failed()
		soon, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := second.Rivals(soon, b, skipNone); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v while a rival is in flight, want a timeout", err)
		}
		if keys, err := second.Rivals(soon, b, func(string) bool { return true }); len(keys) > 0 || err != nil {
			t.Errorf("got %q and %v for a row that the batch rewrites, want no rival", keys, err)
		}

		first.Stored(Position{Revision: 1})
		if keys, err := second.Rivals(t.Context(), b, skipNone); len(keys) != 1 || err != nil {
			t.Errorf("got %q and %v, want the rival a", keys, err)
		}
	})
}

func TestMemoryIsBoundedOnANodeThatAppliesNothing(t *testing.T) {
	var s Set
	for i := range maxRemembered + 1000 {
		s.Begin([]Claim{{fmt.Sprint(i), "key"}}, Position{}).Stored(Position{Revision: uint64(i + 1)})
	}
	if len(s.writes) > maxRemembered+1 {
		t.Errorf("the set has %d values, want at most %d", len(s.writes), maxRemembered+1)
	}
}
