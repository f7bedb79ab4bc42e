package protocol

import (
	"math"
	"math/big"
	"testing"
)

func TestRestoreImpossibleAt(t *testing.T) {
	seen := map[bool]int{}
	for _, in := range ageDomain() {
		want, wantOK := walk(in)
		if cannotHave(in.LiveLog, in.Last, in.Log, in.Rev) || in.First > in.Rev+1 {
			want, wantOK = in.Now, true
		}
		got, ok := in.impossible()
		if got != want || ok != wantOK {
			t.Fatalf("%+v: got %d %v, want %d %v", in, got, ok, want, wantOK)
		}
		seen[ok]++
	}
	if len(seen) != 2 {
		t.Fatal(seen)
	}
	end := LastExport{At: Position{Revision: math.MaxUint64}}
	if at, ok := RestoreImpossibleAt(end, LogBounds{First: 1, Last: math.MaxUint64}, Turnover{Revisions: 1, Over: 1}, 5); ok {
		t.Errorf("so many revisions are never lost; got %d", at)
	}
}

func TestExportPeriod(t *testing.T) {
	for _, c := range []struct {
		name        string
		turnover    Turnover
		first, last uint64
		least, most int64
		want        int64
	}{
		{"nothing is lost", Turnover{}, 1, 100, 10, 1000, 1000},
		{"by age", Turnover{MaxAge: 400}, 1, 100, 10, 1000, 100},
		{"by turnover", Turnover{Revisions: 10, Over: 20}, 1, 100, 10, 1000, 50},
		{"with room", Turnover{Revisions: 10, Over: 20, Room: 100}, 1, 100, 10, 1000, 100},
		{"with room for all there can be", Turnover{Revisions: 1, Over: 1, Room: math.MaxUint64}, 1, 100, 10, math.MaxInt64, math.MaxInt64 / 4},
		{"the shorter one is age", Turnover{MaxAge: 100, Revisions: 10, Over: 20}, 1, 100, 10, 1000, 25},
		{"the shorter one is turnover", Turnover{MaxAge: 1000, Revisions: 10, Over: 20}, 1, 100, 10, 1000, 50},
		{"not too often", Turnover{MaxAge: 8}, 1, 100, 10, 1000, 10},
		{"often enough", Turnover{MaxAge: 1 << 60}, 1, 100, 10, 1000, 1000},
		{"least wins", Turnover{MaxAge: 8}, 1, 100, 10, 5, 10},
		{"an empty log says nothing", Turnover{Revisions: 10, Over: 20}, 101, 100, 10, 1000, 1000},
		{"nor does a log that never held a message", Turnover{Revisions: 10, Over: 20}, 0, 0, 10, 1000, 1000},
		{"one message", Turnover{Revisions: 1, Over: 400}, 7, 7, 10, 1000, 100},
		{"as long as can be", Turnover{Revisions: 1, Over: math.MaxInt64}, 1, math.MaxUint64, 10, math.MaxInt64, math.MaxInt64 / 4},
	} {
		if got := ExportPeriod(c.turnover, LogBounds{First: c.first, Last: c.last}, c.least, c.most); got != c.want {
			t.Errorf("%s: got %d, want %d", c.name, got, c.want)
		}
	}
}

// An export that was at the log's end can be restored for at least four of the periods that follow from the same numbers.
func TestPeriodLeavesRoom(t *testing.T) {
	limited := 0
	for _, in := range ageDomain() {
		if cannotHave(in.LiveLog, in.Last, in.Log, in.Last) {
			continue
		}
		in.Rev, in.Whole = in.Last, in.Now
		at, ok := in.impossible()
		if period := ExportPeriod(in.turnover(), in.log(), 0, math.MaxInt64); ok && at-in.Now < 4*period {
			t.Fatalf("%+v: a period of %d, and lost in %d", in, period, at-in.Now)
		} else if ok {
			limited++
		}
	}
	if limited == 0 {
		t.Fatal("no log ever lost anything")
	}
}

func TestScale(t *testing.T) {
	values := []uint64{0, 1, 2, 3, 7, 1 << 31, 1 << 32, 1<<63 - 1, 1 << 63, math.MaxUint64 - 1, math.MaxUint64}
	for _, a := range values {
		for _, b := range values {
			for _, c := range values[1:] {
				exact := new(big.Int).Mul(new(big.Int).SetUint64(a), new(big.Int).SetUint64(b))
				exact.Div(exact, new(big.Int).SetUint64(c))
				want := int64(math.MaxInt64)
				if exact.IsInt64() {
					want = exact.Int64()
				}
				if got := scale(a, b, c); got != want {
					t.Errorf("%d*%d/%d: got %d, want %d", a, b, c, got, want)
				}
			}
		}
	}
}

func TestNextLeaseStep(t *testing.T) {
	var domain []LeaseSeen
	times := []uint64{0, 1, 2, 3, 5, math.MaxUint64}
	for _, present := range []bool{false, true} {
		for _, readable := range []bool{false, true} {
			for _, acquired := range times {
				for _, expires := range times {
					for _, stored := range times {
						for _, now := range times {
							domain = append(domain, LeaseSeen{present, readable, acquired, expires, stored, now})
						}
					}
				}
			}
		}
	}
	for _, s := range domain {
		want := map[[2]bool]LeaseStep{{true, true}: LeaseSteal, {true, false}: LeaseSteal}[[2]bool{s.Present, s.Readable}]
		// It is over at its expiry, and once a time of its own length has gone by since it was stored.
		exact := func(u uint64) *big.Int { return new(big.Int).SetUint64(u) }
		lain := new(big.Int).Sub(exact(s.Now), exact(s.Stored))
		taken := new(big.Int).Sub(exact(s.Expires), exact(s.Acquired))
		over := s.Expires <= s.Now || s.Stored != 0 && lain.Cmp(taken) >= 0 && lain.Sign() >= 0
		if !s.Present {
			want = LeaseCreate
		} else if s.Readable && !over {
			want = LeaseLost
		}
		if got := NextLeaseStep(s); got != want {
			t.Errorf("%+v: got %v, want %v", s, got, want)
		}
	}
	wantNoDeadInput(t, "NextLeaseStep", domain, NextLeaseStep)
	if got := LeaseLost.String() + " " + LeaseCreate.String() + " " + LeaseSteal.String(); got != "lost create steal" {
		t.Error(got)
	}
}
