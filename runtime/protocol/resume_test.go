package protocol

import (
	"math"
	"math/big"
	"testing"
	"time"
)

const top = math.MaxUint64

var edges = []uint64{0, 1, 2, 3, 4, 5, 6, top / 2, top - 3, top - 2, top - 1, top}

// A resume is sound if no revision after the cursor is below the first one. This uses big integers, which don't wrap.
func TestResumeWindowOK(t *testing.T) {
	for _, cursor := range edges {
		for _, first := range edges {
			lost := new(big.Int).Sub(whole(first), whole(cursor))
			lost.Sub(lost, big.NewInt(1)) // how many revisions between the two are gone
			if got, want := ResumeWindowOK(cursor, first), lost.Sign() <= 0; got != want {
				t.Errorf("cursor %d, first %d: got %v, want %v", cursor, first, got, want)
			}
		}
	}
}

// The same by counting, on every small log: each revision after the cursor and below the end is retained.
func TestResumeWindowOKByCounting(t *testing.T) {
	for cursor := range uint64(7) {
		for first := uint64(1); first <= 6; first++ {
			missing := 0
			for rev := uint64(1); rev < first; rev++ {
				if rev > cursor {
					missing++
				}
			}
			if got := ResumeWindowOK(cursor, first); got != (missing == 0) {
				t.Errorf("cursor %d, first %d: got %v with %d revisions missing", cursor, first, got, missing)
			}
		}
		if !ResumeWindowOK(cursor, 0) {
			t.Errorf("cursor %d: a log that never held a message lost none", cursor)
		}
	}
}

// Every small log whose head moved while a watch was at base: it is an expiry exactly if retention can remove current values and
// a revision after base is below the head.
func TestLiveGapIsExpiry(t *testing.T) {
	for _, evicts := range []bool{false, true} {
		for base := range uint64(7) {
			for first := range uint64(7) {
				want := false
				for rev := base + 1; rev < first; rev++ {
					want = evicts
				}
				if got := LiveGapIsExpiry(evicts, base, first); got != want {
					t.Errorf("evicts %v, base %d, first %d: got %v, want %v", evicts, base, first, got, want)
				}
			}
		}
	}
}

func TestReopenIsWhole(t *testing.T) {
	for _, evicts := range []bool{false, true} {
		for _, lost := range []int64{-1, 0, 1, ReopenGrace, ReopenGrace + 1} {
			for cursor := range uint64(5) {
				for first := range uint64(7) {
					hole := first > 0 && first-1 > cursor
					continues := !evicts && (lost == 1 || lost == ReopenGrace)
					got := ReopenIsWhole(Reopen{Cursor: cursor, First: first, Evicts: evicts, Lost: lost})
					if got != (!hole || continues) {
						t.Errorf("evicts %v, lost %d, cursor %d, first %d: got %v", evicts, lost, cursor, first, got)
					}
				}
			}
		}
	}
}

func whole(n uint64) *big.Int { return new(big.Int).SetUint64(n) }

func TestResumeStart(t *testing.T) {
	for _, cursor := range edges {
		start, ok := ResumeStart(cursor)
		want := new(big.Int).Add(whole(cursor), big.NewInt(1))
		if ok != want.IsUint64() {
			t.Errorf("after %d: ok %v", cursor, ok)
		}
		if ok && (start != want.Uint64() || start == 0) || !ok && start != 0 {
			t.Errorf("after %d: start %d", cursor, start)
		}
	}
}

func TestConsumerStartsAt(t *testing.T) {
	for _, cursor := range edges {
		for _, delivered := range edges {
			clamped, early := delivered > cursor, delivered < cursor
			if got := ConsumerStartsAt(cursor, delivered); got == (clamped || early) {
				t.Errorf("cursor %d, delivered %d: %v", cursor, delivered, got)
			}
		}
	}
}

// TestReopenGrace: NATS leaves delete markers alone for half an hour by default; a watch that was away for half of that
// has them all.
func TestReopenGrace(t *testing.T) {
	if 2*time.Duration(ReopenGrace) != 30*time.Minute {
		t.Errorf("the grace is %v", time.Duration(ReopenGrace))
	}
}
