package models

import (
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// In the first-fence model a writer without a token races with the first fences of a bucket. Time passes in seconds. An
// unchecked write arrives within the time that the documentation states, and a checked one at any time. The caller of a fence
// may give up while it waits, and another fence may replace its record.

const (
	ffHolds   = "no write without the token is stored after a fence has returned"
	ffWaited  = "a write is stored while a fence waits"
	ffReturns = "a later fence returns without a wait"
	ffOldest  = uint8(bucket.FenceSettles/time.Second) + 1 // ages stop here
)

type ffState struct {
	// The writer has found no record readAge seconds ago, and has a write that was sent flightAge seconds ago.
	knows, inFlight    bool
	readAge, flightAge uint8

	records   uint8 // how many were installed
	recordAge uint8
	settled   bool

	returned, atOnce  bool
	stored, storedToo bool // under a record; after a fence has returned
}

type ffWorld struct {
	name string
	// checked is a writer on a slow link.
	checked bool
	// The mutations.
	forgeRecord   func(*bucket.FenceRecord)
	forgeAge      func(*time.Duration)
	alwaysSettled bool
	checkIgnored  bool
}

func ffSeconds(n uint8) time.Duration { return time.Duration(n) * time.Second }

func (w ffWorld) maySend(s ffState) bool {
	age := ffSeconds(s.readAge)
	if w.forgeAge != nil {
		w.forgeAge(&age)
	}
	return w.checked || bucket.MaySend(age)
}

// mustArrive reports whether the write in flight arrives before the next second.
func (w ffWorld) mustArrive(s ffState) bool {
	const limit = 4 * time.Second
	return s.inFlight && !w.checked && ffSeconds(s.flightAge) >= limit
}

func (w ffWorld) waitIsOver(s ffState) bool {
	record := bucket.FenceRecord{Age: ffSeconds(s.recordAge), Settled: s.settled}
	if w.forgeRecord != nil {
		w.forgeRecord(&record)
	}
	return s.records > 0 && bucket.FenceRemaining(record) == 0
}

func (w ffWorld) next(was ffState, act string) (ffState, bool) {
	s := was
	switch {
	case act == "tick" && !w.mustArrive(s):
		s.readAge, s.flightAge, s.recordAge = min(s.readAge+1, ffOldest), min(s.flightAge+1, ffOldest), min(s.recordAge+1, ffOldest)
	case act == "read":
		s.knows, s.readAge = s.records == 0, 0
	case act == "send" && s.knows && !s.inFlight && w.maySend(s):
		s.inFlight, s.flightAge = true, 0
	case act == "arrive" && s.inFlight:
		s.inFlight = false
		if s.records > 0 && (!w.checked || w.checkIgnored) {
			s.stored, s.storedToo = true, s.returned
		}
	case act == "install" && s.records < 3:
		s.settled = w.waitIsOver(s) || w.alwaysSettled && s.records > 0
		s.records, s.recordAge = s.records+1, 0
	case act == "return" && w.waitIsOver(s):
		s.returned, s.atOnce = true, s.recordAge == 0
	}
	return s, s != was
}

func (w ffWorld) model() modelcheck.Model[ffState, string] {
	properties := []modelcheck.Property[ffState]{
		modelcheck.Always(ffHolds, func(s ffState) bool { return !s.storedToo }),
		modelcheck.Sometimes(ffReturns, func(s ffState) bool { return s.atOnce }),
	}
	if !w.checked {
		properties = append(properties, modelcheck.Sometimes(ffWaited, func(s ffState) bool { return s.stored }))
	}
	return modelcheck.Model[ffState, string]{
		Name: "first-fence/" + w.name, Init: []ffState{{}}, Next: w.next, Properties: properties,
		Actions: func(_ ffState, out []string) []string {
			return append(out, "tick", "read", "send", "arrive", "install", "return")
		},
		Encode: func(s ffState, out []byte) []byte {
			return append(out, s.readAge, s.flightAge, s.records, s.recordAge,
				flags(s.knows, s.inFlight, s.settled), flags(s.returned, s.atOnce, s.stored, s.storedToo))
		},
	}
}

func firstFenceModels() (all []modelcheck.Case) {
	for _, w := range []ffWorld{{name: "quick link"}, {name: "slow link", checked: true}} {
		all = append(all, modelcheck.CaseOf(w.model(), modelcheck.Options{}))
	}
	return all
}

func firstFenceMutations() (all []modelcheck.Mutation) {
	for _, w := range []ffWorld{
		{name: "a fence does not wait", forgeRecord: func(r *bucket.FenceRecord) { r.Settled = true }},
		{name: "a fence waits a second less", forgeRecord: func(r *bucket.FenceRecord) { r.Age += time.Second }},
		{name: "a second record does not wait for the first", alwaysSettled: true},
		{name: "a writer relies on its read for a second longer", forgeAge: func(age *time.Duration) { *age -= time.Second }},
		{name: "a write on a slow link is not checked", checked: true, checkIgnored: true},
	} {
		all = append(all, modelcheck.MutationOf("first-fence/"+w.name, w.model(), modelcheck.Options{}, ffHolds, 14))
	}
	return all
}
