package badrow

import (
	"errors"
	"fmt"
	"slices"
	"testing"
)

func TestReplaced(t *testing.T) {
	put := func(revision uint64, at int64) Message { return Message{Revision: revision, UnixNano: at, Put: true} }
	for name, c := range map[string]struct {
		Seen
		want bool
	}{
		"still current":               {Seen{Last: put(5, 50), Absences: 2, AbsenceRemoves: true}, false},
		"overwritten":                 {Seen{Last: put(9, 90)}, true},
		"the flush will take that in": {Seen{Last: put(9, 90), Cursor: 8, Growing: true}, false},
		"overwritten after a rewind":  {Seen{Last: put(2, 90)}, true},
		"aged out, and kept":          {Seen{Last: Message{Revision: 9}}, false},
		"evicted, and kept":           {Seen{Absences: 2}, false},
		"absent in one answer":        {Seen{Absences: 1, AbsenceRemoves: true}, false},
		"absent in two":               {Seen{Absences: 2, AbsenceRemoves: true}, true},
		"back at an older value":      {Seen{Last: put(2, 20), Absences: 2, AbsenceRemoves: true}, true},
	} {
		if got := Replaced(Event{Revision: 5, UnixNano: 50, Put: true}, c.Seen); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
		if Replaced(Event{Revision: 5, UnixNano: 50, Removes: true}, c.Seen) {
			t.Errorf("%s: a delete counts as replaced", name)
		}
	}
}

var errHook = errors.New("hook failed")

// busyAttempt returns an attempt with 10,000 puts of 1,000 keys.
func busyAttempt(failures int, call func(lo, hi int, omit []bool) error) Attempt {
	a := Attempt{Failures: failures, Call: call, Final: func(error) bool { return false }, AskLog: func([]Event) []bool { return nil }}
	for i := range 10_000 {
		a.Events = append(a.Events, Event{Key: fmt.Sprint(i % 1000), Revision: uint64(i + 1), Put: true})
	}
	return a
}

func TestAHookThatIsDownGetsFewCalls(t *testing.T) {
	var s Search
	for attempt, most := range []int{1, 1, 80, 2, 2} {
		calls := 0
		result := s.Run(busyAttempt(attempt, func(int, int, []bool) error { calls++; return errHook }))
		if result.Err == nil || calls > most {
			t.Errorf("attempt %d makes %d calls, and returns %v", attempt, calls, result.Err)
		}
	}
}

func TestAHookThatFailsOnLargeCallsGetsEveryEvent(t *testing.T) {
	next := 0
	result := new(Search).Run(busyAttempt(SearchAfter, func(lo, hi int, _ []bool) error {
		if hi-lo > 100 || lo != next {
			return errHook
		}
		next = hi
		return nil
	}))
	if result.Err != nil || next != 10_000 || slices.Contains(result.Omitted, true) {
		t.Errorf("the hook got %d events in order, and the error is %v", next, result.Err)
	}
}
