package badrow

import "slices"

const (
	// SearchAfter is how many times a flush fails unchanged before a search begins.
	SearchAfter = 2
	// searchEvery is the number of attempts after which a search is repeated, since the hook may fail elsewhere by then.
	searchEvery = 10
	// oneByOne is how many bad rows are omitted singly. After that, all replaced events are omitted at once. That bounds the calls
	// when there are many bad rows, or when the hook fails on everything.
	oneByOne = 4
)

// Attempt is one attempt to pass the events of a flush to a hook.
type Attempt struct {
	// Events begin with those of the attempt before.
	Events []Event
	// Failures counts the attempts before this one.
	Failures int
	// OmitFirst omits all replaced events before the first call. It is for a hook that may end the process.
	OmitFirst bool
	// Call calls the hook with the events from lo up to hi, except those whose omit is true.
	Call func(lo, hi int, omit []bool) error
	// Final reports whether an error of Call ends the attempt at once.
	Final func(error) bool
	// AskLog returns the result of Replaced for each event. It returns false where the log has not answered.
	AskLog func([]Event) []bool
}

// Result is the outcome of an attempt.
type Result struct {
	// Err is the hook's last error, or nil if it has accepted every event that is not omitted.
	Err error
	// Omitted has an element for each event.
	Omitted []bool
	// Failing are the positions of the events on which the hook fails, if they are known: one event, or one atomic batch.
	Failing []int
}

// Search is the state that the attempts at one flush share. The zero value is ready for the first.
type Search struct {
	omit   []bool
	lo, hi int // the events that fail, if hi > 0
	found  int // how often failing events were omitted
}

// run is one attempt of a search.
type run struct {
	*Search
	Attempt
	next []int // see successors; nil while the hook gets every event
}

// Run makes an attempt. It begins with a call that has every event, so a hook that has recovered by itself misses nothing.
func (s *Search) Run(a Attempt) Result {
	n := len(a.Events)
	s.omit = append(s.omit, make([]bool, n-len(s.omit))...)
	r := run{Search: s, Attempt: a}
	omit := make([]bool, n)
	if a.OmitFirst {
		r.next = successors(a.Events)
		r.omitSucceeded(0, n)
		r.omitReplaced(0, n)
		omit = s.omit
	}
	err := a.Call(0, n, omit)
	if err == nil || a.Final(err) || a.Failures < SearchAfter {
		return Result{Err: err, Omitted: omit}
	}
	r.next = successors(a.Events)
	err = r.retry(err)
	result := Result{Err: err, Omitted: s.omit}
	if err != nil && !a.Final(err) {
		result.Failing = r.kept(s.lo, s.hi)
	}
	return result
}

// retry goes on after the call with all events has failed with err.
func (r run) retry(err error) error {
	n := len(r.Events)
	known := r.hi > 0 && !r.omitFailing() && r.Failures%searchEvery != 0
	if slices.Contains(r.omit, true) {
		err = r.Call(0, n, r.omit)
	}
	if err == nil || known {
		return err
	}
	for from := 0; err != nil; {
		err = r.halve(from, n, cuts(r.Events, 0, r.next, r.omit), err)
		if err == nil || r.Final(err) || !r.omitFailing() {
			return err
		}
		from = r.lo
		err = r.Call(from, n, r.omit)
	}
	return nil
}

// halve delivers the events from lo up to hi in two parts, after one call with all of them has failed with err. It stops at the
// first part that fails and can't be divided, and records that.
func (r run) halve(lo, hi int, cuts []int, err error) error {
	first, _ := slices.BinarySearch(cuts, lo+1)
	end, _ := slices.BinarySearch(cuts, hi)
	if first == end || r.Final(err) {
		r.lo, r.hi = lo, hi
		return err
	}
	mid := cuts[(first+end)/2]
	for _, part := range [...][2]int{{lo, mid}, {mid, hi}} {
		err := r.Call(part[0], part[1], r.omit)
		if err != nil {
			err = r.halve(part[0], part[1], cuts, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// omitFailing omits those of the failing events that have been replaced, and reports whether there were any.
func (r run) omitFailing() bool {
	for _, omit := range [...]func(lo, hi int) bool{r.omitSucceeded, r.omitReplaced} {
		if !omit(r.lo, r.hi) {
			continue
		}
		r.found++
		if r.found >= oneByOne {
			omit(r.hi, len(r.Events))
		}
		return true
	}
	return false
}

// omitSucceeded omits the events from lo up to hi that have a successor in the flush, and reports whether there were any.
func (r run) omitSucceeded(lo, hi int) (found bool) {
	for _, i := range r.kept(lo, hi) {
		if r.next[i] != 0 {
			r.omit[i], found = true, true
		}
	}
	return found
}

// omitReplaced is omitSucceeded for the events that the log has replaced.
func (r run) omitReplaced(lo, hi int) (found bool) {
	positions := r.kept(lo, hi)
	events := make([]Event, len(positions))
	for j, i := range positions {
		events[j] = r.Events[i]
	}
	for j, replaced := range r.AskLog(events) {
		if replaced {
			r.omit[positions[j]], found = true, true
		}
	}
	return found
}

// kept returns the positions from lo up to hi that are not omitted.
func (r run) kept(lo, hi int) (positions []int) {
	for i := lo; i < hi; i++ {
		if !r.omit[i] {
			positions = append(positions, i)
		}
	}
	return positions
}
