package eviction

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/typedfold/fold"
)

const (
	// turnover is about how long a bucket of TestRollouts keeps a message, whichever limit it has.
	turnover = time.Minute
	// longFault is so long that the bucket evicts much of what is written meanwhile.
	longFault = 2*turnover + 10*time.Second
	// turnsFault is long enough for it to evict the first writes.
	turnsFault = turnover + turnover/2

	rolloutBytes = 64 << 10
	rolloutValue = 4 << 10
)

// An area is a prefix of keys that a node follows wholly or not at all.
const leftArea = "left."

var (
	itemAreas = []string{"item.a.", "item.b.", "item.c."}
	allAreas  = append(slices.Clone(itemAreas), leftArea)
)

// The roles of the nodes' users, as fold permissions takes them.
const (
	readerRole   = "reader,node"
	writerRole   = "writer,node"
	ownerRole    = "owner,node"
	exporterRole = "reader,exporter,node"
)

// podKind is how a node is deployed.
type podKind struct {
	// areas are those that it serves. It has a scope if they are only some of the items.
	areas    []string
	role     string
	inMemory bool
	// latency is that of each direction of its wire.
	latency time.Duration
}

func (k podKind) follows(area string) bool { return slices.Contains(k.areas, area) }
func (k podKind) maySupply() bool          { return k.role != readerRole }
func (k podKind) mayWrite() bool           { return k.role == writerRole || k.role == ownerRole }

func (k podKind) isScoped() bool { return !k.follows(leftArea) && !slices.Equal(k.areas, itemAreas) }

// stores is also true of another service's area, since a store has all keys of its scope.
func (k podKind) stores(area string) bool { return k.follows(area) || !k.isScoped() }

func (k podKind) String() string {
	store := "disk"
	if k.inMemory {
		store = "memory"
	}
	return fmt.Sprintf("{%s %s %s %v}", strings.Join(k.areas, "+"), k.role, store, k.latency)
}

// harm is what a fault does to a node.
type harm string

const (
	unharmed harm = ""
	killed   harm = "killed" // it starts again on its directory when the fault ends
	paused   harm = "paused"
	slowed   harm = "slow"
	severed  harm = "cut off"
	// serverDown stops the server too.
	serverDown harm = "without a server"
)

// victims are the nodes that a fault hits.
type victims string

const (
	onePeer  victims = "one node"
	allPeers victims = "all old nodes"
	newPods  victims = "the new nodes"
	// everyPod includes the nodes that start during the fault.
	everyPod victims = "all nodes"
)

type fault struct {
	harm    harm
	victims victims
	// offset is the time from the start of a rollout's first node to the fault. It may be negative.
	offset time.Duration
	lasts  time.Duration
}

func (f fault) String() string {
	if f.harm == unharmed {
		return "no fault"
	}
	return fmt.Sprintf("%s %s at %v for %v", f.victims, f.harm, f.offset, f.lasts)
}

// move is what a step of a plot does.
type move string

const (
	surgeOne  move = "replace each node once its successor is ready"
	surgeAll  move = "start all successors at once"
	stopFirst move = "stop each node before its successor starts"
	scaleUp   move = "add nodes"
	loseAll   move = "lose all nodes and their disks"
	disturb   move = "a fault without a rollout"
	takeTurns move = "the first node is away, and then all others"
	linger    move = "let the bucket turn over"

	addLimit    move = "add a max age"
	raiseLimit  move = "raise the limits"
	removeLimit move = "remove the limits"
)

type plotStep struct {
	move move
	// kinds are those of the new nodes. Each replaces the old node at its position, if there is one.
	kinds []podKind
	fault fault
}

func (s plotStep) String() string {
	if s.kinds == nil && s.fault.harm == unharmed {
		return string(s.move)
	}
	return fmt.Sprintf("%s %v, %v", s.move, s.kinds, s.fault)
}

// plot is all that a seed of TestRollouts decides beforehand.
type plot struct {
	seed   uint64
	limit  string
	config fold.BucketConfig
	// pace is the chance of each kind of write at each tick.
	pace float64
	// smallPayload makes an answer with all rows need several messages.
	smallPayload bool
	// audits makes the nodes audit every minute, so that a plot is long enough for it.
	audits bool
	// artifacts gives the nodes on disk fold.Artifacts, and mirrored makes all follow a mirror of the bucket.
	artifacts, mirrored bool
	steps               []plotStep
}

func (p plot) String() string {
	text := fmt.Sprintf("limit: %s, pace: %v, small payload: %t, frequent audits: %t, artifacts: %t, mirror: %t",
		p.limit, p.pace, p.smallPayload, p.audits, p.artifacts, p.mirrored)
	for i, s := range p.steps {
		text += fmt.Sprintf("\n%d. %v", i+1, s)
	}
	return text
}

// dice draws the parts of a plot.
type dice struct{ *rand.Rand }

func (d dice) oneIn(n int) bool { return d.IntN(n) == 0 }

// oneOf draws a choice. Repeat one to make it likelier.
func oneOf[T any](d dice, choices ...T) T { return choices[d.IntN(len(choices))] }

func drawPlot(seed uint64) plot {
	d := dice{rand.New(rand.NewPCG(seed, 1))}
	p := plot{seed: seed, pace: oneOf(d, 0.05, 0.4, 0.4, 0.8), smallPayload: d.oneIn(3), audits: d.oneIn(2)}
	p.limit, p.config = d.limit()
	// These have no common divisor, so any 30 seeds in a row have all combinations.
	p.artifacts, p.mirrored = seed%2 == 0, seed%3 == 0
	hasTurns := seed%5 == 1
	add := func(m move, kinds []podKind, f fault) { p.steps = append(p.steps, plotStep{m, kinds, f}) }

	if d.oneIn(10) { // no node ever has the first rows
		add(linger, nil, fault{})
	}
	kinds := d.firstKinds()
	if hasTurns {
		kinds = d.suppliers()
	}
	add(scaleUp, kinds, fault{})
	if !d.oneIn(8) {
		add(linger, nil, fault{})
	}
	if p.limit == laterLimit {
		add(addLimit, nil, fault{})
	}

	rollouts := 2
	if hasTurns {
		add(takeTurns, nil, fault{})
		rollouts--
	}
	for range rollouts {
		switch d.IntN(8) {
		case 0, 1, 2:
			add(disturb, nil, d.absence())
		case 3:
			if p.steps[len(p.steps)-1].move == addLimit { // a node may miss a limit that is set only briefly
				add(linger, nil, fault{})
			}
			add(oneOf(d, raiseLimit, removeLimit, removeLimit), nil, fault{})
		}

		if d.oneIn(6) {
			add(scaleUp, []podKind{d.kind(d.areas())}, d.fault())
			continue
		}
		kinds = d.successors(kinds)
		add(oneOf(d, surgeOne, surgeOne, surgeAll, stopFirst), kinds, d.fault())
	}

	if d.oneIn(6) {
		add(loseAll, d.successors(kinds), fault{})
	}
	return p
}

const laterLimit = "none at first"

func (d dice) limit() (string, fold.BucketConfig) {
	bySize := fold.BucketConfig{MaxBytes: rolloutBytes, MaxValueSize: rolloutValue, DiscardOld: true}
	switch d.IntN(12) {
	case 0, 1, 2:
		return "size", bySize
	case 3:
		bySize.MaxAge = turnover
		return "size and max age", bySize
	case 4, 5:
		return "max age, TTLs and markers", fold.BucketConfig{MaxAge: turnover, MarkerTTL: turnover / 2}
	case 6:
		return "only TTLs and markers", fold.BucketConfig{MarkerTTL: turnover / 2}
	case 7:
		return laterLimit, fold.BucketConfig{}
	}
	return "max age", fold.BucketConfig{MaxAge: turnover}
}

func (d dice) areas() []string {
	return oneOf(d, itemAreas, itemAreas, allAreas, itemAreas[:1], itemAreas[1:], itemAreas[:2], []string{leftArea})
}

func (d dice) kind(areas []string) podKind {
	return podKind{
		areas:    areas,
		role:     oneOf(d, writerRole, writerRole, writerRole, ownerRole, exporterRole, readerRole),
		inMemory: d.oneIn(4),
		latency:  oneOf[time.Duration](d, 1, 1, 5, 30) * time.Millisecond,
	}
}

func (d dice) firstKinds() []podKind {
	switch d.IntN(8) {
	case 0: // only together do they have all items
		return []podKind{d.kind(itemAreas[:1]), d.kind(itemAreas[1:])}
	case 1:
		return []podKind{d.kind(itemAreas), d.kind(itemAreas), d.kind(d.areas())}
	case 2, 3:
		return []podKind{d.kind(oneOf(d, itemAreas, allAreas))}
	}
	return []podKind{d.kind(oneOf(d, itemAreas, allAreas)), d.kind(d.areas())}
}

// suppliers draws nodes that can all send each other the rows of some area.
func (d dice) suppliers() (kinds []podKind) {
	for range oneOf(d, 2, 2, 3) {
		k := d.kind(oneOf(d, itemAreas, itemAreas, allAreas, itemAreas[:2]))
		if !k.maySupply() {
			k.role = exporterRole
		}
		kinds = append(kinds, k)
	}
	return kinds
}

func (d dice) successors(old []podKind) (kinds []podKind) {
	for _, k := range old {
		if d.oneIn(4) {
			k.areas = d.areas()
		}
		kinds = append(kinds, d.kind(k.areas))
	}
	return kinds
}

// absence draws a fault in which nodes miss evicted writes.
func (d dice) absence() fault {
	f := fault{
		harm:    oneOf(d, killed, killed, paused, severed, severed, serverDown),
		victims: oneOf(d, onePeer, onePeer, everyPod),
		lasts:   longFault,
	}
	if f.harm == serverDown {
		f.victims = everyPod
	}
	return f
}

// fault draws a fault during a rollout. Half of them begin within the round trips of an Open.
func (d dice) fault() fault {
	if d.oneIn(5) {
		return fault{}
	}

	f := fault{
		harm:    oneOf(d, killed, killed, paused, paused, slowed, severed, serverDown),
		victims: oneOf(d, onePeer, allPeers, allPeers, newPods, everyPod),
		offset:  -oneOf(d, time.Millisecond, 3*time.Second),
		lasts:   oneOf(d, 2*time.Second, 10*time.Second, 40*time.Second, 40*time.Second, longFault),
	}
	if f.harm == serverDown {
		f.victims = everyPod
	}
	if f.victims == newPods || d.oneIn(2) {
		f.offset = time.Duration(d.IntN(oneOf(d, 30, 150, 1500))) * time.Millisecond
	}
	return f
}
