package week

import (
	"flag"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/node/setup"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

var onlyKinds = flag.String("fold.kinds", "", "play only the kinds of bucket that match this regular expression")

const (
	// absence is how long a node or NATS is away. It exceeds the shortest TTL that NATS allows, which is a second.
	absence = 3 * time.Second
	// maxAge is far above twice an absence, so no restart can miss an eviction.
	maxAge = time.Minute
	// maxBytes is the size limit of the buckets that get full.
	maxBytes = 256 << 10
)

// kind is a bucket, and the way in which it is used.
type kind struct {
	name string
	// settings are the flags of `fold bucket create`.
	settings setup.Settings
	// table defaults to routes.
	table table
	// mirrored puts the nodes on a mirror. scoped makes them follow only some of the rows.
	mirrored, scoped bool
	// usesTTLs adds writes with a TTL.
	usesTTLs bool
	// fills makes the new rows so large that the bucket stays full.
	fills bool
	// onlyHot leaves out all but the hot keys. pinned adds the manual's remedy, one row that nobody overwrites.
	onlyHot, pinned bool
	// doubts is the step from which the node must report that it may have missed writes, if there is one.
	doubts string
}

var (
	ttls       = setup.Settings{"ttls": "true"}
	aged       = setup.Settings{"max-age": maxAge.String()}
	agedTTLs   = setup.Settings{"max-age": maxAge.String(), "ttls": "true"}
	discarding = setup.Settings{"max-bytes": "256KiB", "discard": "old"}
)

// A node that keeps rows has a doubt in three cases, unless a peer has seen what it has not:
//
//   - It has really missed an update that was then evicted.
//   - TTLs are in use, so it can't tell whether it has.
//   - Every key is busy under a size limit, so nothing proves that the bucket has not turned over.
//
// The last two also apply to a whole fleet, if the writer is the first to be back after a restart of NATS. A doubt
// lasts, so the kinds named -outage play that alone, and in the week of their twins the writer waits for the nodes.
var kinds = []kind{
	{name: "default"},
	{name: "ttls-unused", settings: ttls},
	{name: "ttls", settings: ttls, usesTTLs: true},
	{name: "ttls-markers", settings: setup.Settings{"marker-ttl": "1m"}, usesTTLs: true},
	{name: "ttls-history", settings: setup.Settings{"ttls": "true", "history": "5"}, usesTTLs: true},
	{name: "ttls-scoped", settings: ttls, usesTTLs: true, scoped: true},
	{name: "ttls-keep", settings: ttls, usesTTLs: true, table: notes, doubts: loneRestart},
	{name: "ttls-keep-outage", settings: ttls, usesTTLs: true, table: notes, doubts: natsRestart},
	{name: "age", settings: aged, doubts: loneMiss},
	{name: "age-drop", settings: aged, table: sessions},
	{name: "age-ttls-unused", settings: agedTTLs, doubts: loneMiss},
	{name: "age-ttls", settings: agedTTLs, usesTTLs: true, doubts: loneRestart},
	{name: "age-markers", settings: setup.Settings{"max-age": maxAge.String(), "marker-ttl": "1m"}, doubts: loneMiss},
	{name: "size-full", settings: discarding, fills: true, doubts: loneMiss},
	{name: "size-hot", settings: discarding, onlyHot: true, doubts: loneRestart},
	{name: "size-hot-outage", settings: discarding, onlyHot: true, doubts: natsRestart},
	{name: "size-hot-pinned", settings: discarding, onlyHot: true, pinned: true},
	{name: "mirror", mirrored: true},
	{name: "mirror-age", settings: aged, mirrored: true, doubts: loneMiss},
	{name: "mirror-ttls-unused", settings: ttls, mirrored: true},
	{name: "mirror-ttls", settings: ttls, mirrored: true, usesTTLs: true},
}

func (k *kind) hasMaxAge() bool { return k.settings["max-age"] != "" }
func (k *kind) hasLimit() bool  { return k.hasMaxAge() || k.settings["discard"] == "old" }

// keepsRows reports whether the nodes serve rows that the bucket has lost.
func (k *kind) keepsRows() bool { return k.table == notes || (k.hasLimit() && k.table == routes) }

// plays reports whether a step belongs to the kind's week.
func (k *kind) plays(step string) bool {
	switch {
	case k.doubts == natsRestart:
		return step == start || step == natsRestart
	case step == loneMiss:
		return k.doubts == loneMiss
	case step == loneAudit:
		return !k.keepsRows()
	}
	return true
}

// step is one event of the week.
type step struct {
	name string
	play func(*fleet)
}

const (
	start       = "start"
	natsRestart = "nats-restart"
	loneRestart = "lone-restart"
	loneMiss    = "lone-miss"
	loneAudit   = "lone-audit"
)

// Each fleet plays the steps at its own pace, but all wait for the restart of NATS.
var beforeOutage = []step{
	{start, (*fleet).begin},
	{"restart", func(f *fleet) { f.restart(f.nodes[0]) }},
	{"rollout-kept", func(f *fleet) {
		for _, n := range f.nodes {
			f.restart(n)
		}
	}},
	{"rollout-empty", func(f *fleet) {
		for range len(f.nodes) {
			f.add()
			f.remove(f.nodes[0])
			f.work(absence, busy)
		}
	}},
}

var afterOutage = []step{
	{natsRestart, (*fleet).reconnect},
	{loneRestart, func(f *fleet) {
		for len(f.nodes) > 1 {
			f.remove(f.nodes[0])
		}
		f.restart(f.nodes[0])
	}},
	{loneMiss, (*fleet).missEviction},
	{loneAudit, (*fleet).awaitAudit},
}

func TestOrdinaryWeek(t *testing.T) {
	testkit.Long(t)
	selected, err := regexp.Compile(*onlyKinds)
	testkit.Must(t, err)
	played := slices.DeleteFunc(slices.Clone(kinds), func(k kind) bool { return !selected.MatchString(k.name) })
	if len(played) == 0 {
		t.Fatalf("-fold.kinds=%s matches no kind, want at least one", selected)
	}

	var fleets []*fleet
	natstest.Virtual(t, func(t *testing.T) {
		s := newServer(t)
		for _, k := range played {
			fleets = append(fleets, newFleet(t, s, k))
		}
		each(fleets, func(f *fleet) { f.play(beforeOutage) })

		each(fleets, func(f *fleet) { f.enter(natsRestart) })
		s.bounce(t)
		each(fleets, (*fleet).workUnseen)
		s.refusesNodes.Store(false)

		each(fleets, func(f *fleet) {
			f.play(afterOutage)
			for len(f.nodes) > 0 {
				f.remove(f.nodes[0])
			}
			f.judgeLog()
		})
	})

	for _, f := range fleets {
		f.report(t)
	}
}

// each calls do for all fleets at once, except for the broken ones. Each gets a goroutine, which fleet.must may end.
func each(fleets []*fleet, do func(*fleet)) {
	var all sync.WaitGroup
	for _, f := range fleets {
		if !f.isBroken {
			all.Go(func() { do(f) })
		}
	}
	all.Wait()
}

func (f *fleet) play(steps []step) {
	for _, step := range steps {
		if f.plays(step.name) {
			f.enter(step.name)
			step.play(f)
			f.judge()
		}
	}
}

// report has a subtest for each step. It runs after the week, since a bubble can have no subtests.
func (f *fleet) report(t *testing.T) {
	for _, step := range slices.Concat(beforeOutage, afterOutage) {
		if !f.plays(step.name) {
			continue
		}
		t.Run(f.name+"/"+step.name, func(t *testing.T) {
			faults, hasBegun := f.faults[step.name]
			if !hasBegun {
				t.Fatal("the step was not played, since an earlier one has left the fleet unusable")
			}
			for _, fault := range faults {
				t.Error(fault)
			}
		})
	}
	if *onlyKinds != "" {
		f.log.PrintOnFailure(t, "the nodes of "+f.name)
	}
}
