package eviction

import (
	"flag"
	"fmt"
	"hash/fnv"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

var (
	firstSeed = flag.Uint64("fold.seed", 0, "the first seed of TestDoubtsMatchLosses")
	seedCount = flag.Uint64("fold.seeds", 1, "how many seeds TestDoubtsMatchLosses plays in the second tier")
	episodes  = flag.Int("fold.episodes", 3, "how many episodes the second tier adds to each of those histories")
)

const (
	ageLimit   = 2 * time.Minute
	sizeLimit  = 96 << 10
	valueLimit = 2 << 10
	// shortAbsence is far from half of ageLimit, after which a node can't rule out an eviction. That leaves time for
	// a mirror to notice a cut and to retry.
	shortAbsence = 4 * time.Second
	// shortWithMarkers replaces it if writes may have TTLs, where the guarantees cover only a restart of half a second.
	shortWithMarkers = 200 * time.Millisecond

	tableRows = 8
)

// These are what the histories count, so that a run shows what it has tried.
const (
	metKeptWrite    = "stored writes of kept rows"
	metRefusedWrite = "refused writes of kept rows"
	metExcusedWrite = "writes that took a lost row for absent"
	metReportedLoss = "reported losses"
	metHealing      = "nodes that got well beside a peer"
)

// scenario decides the steps of a history.
type scenario struct {
	name     string
	config   fold.BucketConfig
	mirrored bool
	// filter is the subject that the mirror copies, or empty for all.
	filter string
	// sawTTL is true if the nodes take it that some client writes with TTLs.
	sawTTL bool
	// noArtifacts leaves out fold.Artifacts.
	noArtifacts bool
	// operated adds an operator, and gives node c a low payload limit.
	operated bool
	// rough allows long absences. Without them, no write is ever lost.
	rough bool
	seed  uint64
	met   map[string]int
}

// mayHaveTTLs reports whether a node must allow for a write whose own TTL has ended.
func (s scenario) mayHaveTTLs() bool { return s.config.MarkerTTL > 0 && s.sawTTL }

func (s scenario) String() string {
	if s.rough {
		return s.name + "/rough"
	}
	return s.name + "/calm"
}

// stream gives each scenario its own steps for a seed.
func (s scenario) stream() uint64 {
	h := fnv.New64()
	h.Write([]byte(s.String()))
	return h.Sum64()
}

func (s scenario) replay() string {
	command := fmt.Sprintf("go test ./internal/proof/eviction -run TestDoubtsMatchLosses/%v -fold.seed=%d", s, s.seed)
	if testkit.IsLong() {
		return fmt.Sprintf("FOLD_TEST_LONG=1 %s -fold.seeds=1 -fold.episodes=%d", command, *episodes)
	}
	return command
}

func TestDoubtsMatchLosses(t *testing.T) {
	bySize := fold.BucketConfig{MaxBytes: sizeLimit, MaxValueSize: valueLimit, DiscardOld: true}
	byBoth := bySize
	byBoth.MaxAge = ageLimit

	seeds := uint64(1)
	if testkit.IsLong() {
		seeds = *seedCount
	}

	scenarios := []scenario{
		{name: "age", config: fold.BucketConfig{MaxAge: ageLimit}},
		{name: "markers", config: withMarkers(), sawTTL: true},
		{name: "size", config: bySize},
		{name: "both", config: byBoth},
		{name: "mirror", config: fold.BucketConfig{MaxAge: ageLimit}, mirrored: true},
		{name: "operator", config: bySize, operated: true},
	}
	if testkit.IsLong() {
		scenarios = append(scenarios,
			scenario{name: "no-ttls", config: withMarkers()},
			scenario{name: "size-mirror", config: bySize, mirrored: true},
			scenario{name: "operator-both", config: byBoth, operated: true},
			scenario{name: "operator-any-size", config: withAnyValueSize(), operated: true},
		)
	}

	met := map[string]int{}
	for _, s := range scenarios {
		s.met = met
		for _, s.rough = range []bool{false, true} {
			for i := range seeds {
				s.seed = *firstSeed + i
				t.Run(fmt.Sprintf("%v/%d", s, s.seed), func(t *testing.T) {
					testkit.Sample(t, 3)
					cryptotest.SetGlobalRandom(t, s.seed) // for the jitter of the nodes
					natstest.Virtual(t, func(t *testing.T) { newFleet(t, s).play() })
				})
			}
		}
	}
	t.Logf("the histories had: %v", met)
}

func (f *fleet) play() {
	f.begin()

	first := f.shortTrip
	choices := []func(){f.quietSpell, f.hotKeys, f.conditionalWrites, f.shortTrip, f.shortTrip, f.newNode}
	if f.rough {
		first = f.longTrip
		choices = append(choices, f.longTrip, f.longTrip, f.longTrip, f.longTrip)
	}

	if f.operated {
		choices = append(choices, f.maintenance, f.maintenance)
	}
	if f.operated && f.rough {
		first = f.anyIncident
		choices = append(choices, f.anyIncident, f.anyIncident, f.anyIncident, f.compaction)
	}

	f.opening = true
	first()
	f.opening = false

	if testkit.IsLong() {
		for range *episodes {
			pick(f.rand, choices)()
			f.judgeSteady()
		}
	}

	f.allComeBack()
	f.judge()
	for _, m := range f.members {
		f.writeThrough(m, f.anyKey())
		f.judgeSteady()
	}
	f.judgeAudits()
}

// begin starts the nodes, and leaves them with rows that the bucket has evicted.
func (f *fleet) begin() {
	f.add("a", originBucket)
	lateSite := f.mirrored && f.rough && f.seed%4 == 1
	switch {
	case !f.mirrored:
		f.add("b", originBucket)
		f.add("c", originBucket)
	case !lateSite:
		f.addSite()
	}
	for _, m := range f.members {
		m.steady = true
	}

	for i := range tableRows - 2 { // the others are created on the way
		f.put(tableKey(i))
	}
	f.judgeSteady()
	f.evictAll()

	if lateSite {
		f.put(f.anyKey())
		f.addSite()
	}
	f.judge()
}

func tableKey(i int) routeKey { return routeKey{Tenant: "t", Domain: fmt.Sprint("k", i)} }

func (f *fleet) anyKey() routeKey { return tableKey(f.rand.IntN(tableRows)) }

// absentKey returns a key that has no row, unless all have one.
func (f *fleet) absentKey() routeKey {
	for _, i := range f.rand.Perm(tableRows) {
		if !f.latest(tableKey(i)).exists() {
			return tableKey(i)
		}
	}
	return f.anyKey()
}

// evictAll makes the bucket evict all that it has now, by one of its limits. Its age-out markers may expire too.
func (f *fleet) evictAll() {
	bySize := f.config.DiscardOld && (f.config.MaxAge == 0 || f.oneIn(3))
	switch {
	case bySize && f.operated:
		f.floodWithJunk()
		f.sleep(noticedPause)
		if f.oneIn(2) {
			f.purgeJunk()
		}
		return
	case bySize:
		f.flood(fillerKeys)
		return
	}

	pause := f.config.MaxAge + f.between(time.Second, 10*time.Second)
	if f.config.MarkerTTL > 0 && !f.oneIn(3) {
		pause += f.config.MarkerTTL
	}
	f.pause(pause)
}

func (f *fleet) pause(d time.Duration) {
	f.note("nothing is written for %v", d)
	f.sleep(d)
}

// quietSpell leaves the table's rows alone, mostly until the bucket has evicted them.
func (f *fleet) quietSpell() {
	if f.oneIn(3) {
		f.pause(f.between(time.Second, ageLimit))
		return
	}
	f.evictAll()
}

func (f *fleet) hotKeys() {
	for range 1 + f.rand.IntN(3) {
		f.burst(f.anyKey())
	}
}

func (f *fleet) conditionalWrites() {
	running := f.where(func(m *member) bool { return m.away == present })
	if len(running) == 0 {
		return
	}

	for range 4 {
		f.writeThrough(pick(f.rand, running), f.anyKey())
		f.judgeSteady()
	}
}

// someLeave takes one node away, or several, or all. It may cut the site off too, or instead.
func (f *fleet) someLeave() (left []*member, site bool) {
	site = f.mirrored && !f.siteCut && !f.spares(2)
	if site {
		f.cutSite()
	}

	running := f.where(func(m *member) bool { return m.away == present })
	f.rand.Shuffle(len(running), func(i, j int) { running[i], running[j] = running[j], running[i] })
	count := pick(f.rand, []int{1, 1, 2, 3})
	if site {
		count--
	}

	left = running[:min(count, len(running))]
	ways := []absence{stopped, stopped, cutOff, cutOff, stalled}
	if f.mayHaveTTLs() && !f.rough {
		ways = []absence{stopped}
	}
	for _, m := range left {
		f.leave(m, pick(f.rand, ways))
	}
	return left, site
}

// shortTrip has nodes miss some writes and overwrites, of which the bucket evicts none.
func (f *fleet) shortTrip() {
	if !f.opening && f.oneIn(2) { // at first, the bucket has just evicted
		f.evictAll() // so that no older message proves the gap harmless
		f.judgeSteady()
	}

	left, site := f.someLeave()
	for _, m := range left {
		m.steady = m.steady && (m.away == stopped || !f.mayHaveTTLs())
	}
	f.hotKeys()
	f.change(f.anyKey())
	if f.operated {
		f.operate()
	}
	if f.mayHaveTTLs() {
		f.sleep(f.between(time.Millisecond, shortWithMarkers))
	} else {
		f.sleep(f.between(time.Millisecond, shortAbsence))
	}

	if site {
		f.restoreSite()
	}
	for _, m := range left {
		f.comeBack(m)
	}
	f.awaitMirror()
	f.judgeSteady()
	f.conditionalWrites()
	if f.operated {
		f.sleep(settingsPoll)
	}
}

// longTrip has nodes stay away while the bucket evicts, mostly writes that they have missed. Some stay away after it.
func (f *fleet) longTrip() {
	f.someLeave()
	for _, m := range f.members {
		m.steady = m.steady && f.reachable(m)
	}

	missed := []routeKey{f.absentKey(), f.anyKey(), f.anyKey()}
	for _, k := range missed {
		if !f.spares(2) {
			f.change(k)
		}
	}
	f.judgeSteady()

	if f.spares(6) {
		f.pause(f.between(shortAbsence, ageLimit))
	} else {
		f.evictAll()
	}
	if f.oneIn(4) {
		f.hotKeys()
	}
	f.judgeSteady()

	if f.siteCut && !f.spares(5) {
		f.restartAtSite()
		f.restoreSite()
		if !f.spares(2) {
			f.put(missed[2]) // the mirror then gets a young message right after the gap
		}
	}
	for _, m := range f.where(func(m *member) bool { return m.away != present }) {
		if !f.spares(5) {
			f.comeBackAndWrite(m, missed[f.rand.IntN(2)])
		}
	}

	f.judge()
	for _, m := range f.where(f.reachable) {
		f.writeThrough(m, pick(f.rand, missed))
		f.judgeSteady()
	}
}

// restartAtSite sometimes restarts a node that can't know yet what its mirror has missed.
func (f *fleet) restartAtSite() {
	for _, m := range f.members {
		if m.bucket == mirrorBucket && m.away == present && f.oneIn(3) {
			f.leave(m, stopped)
			f.comeBack(m)
		}
	}
}

// comeBackAndWrite ends an absence. The node may write at once, or have a write waiting for its link.
func (f *fleet) comeBackAndWrite(m *member, k routeKey) {
	switch {
	case f.spares(3):
		f.comeBack(m)
	case m.away == cutOff && !f.spares(3):
		f.note("%s gets its link back in a second", m.name)
		restore := time.AfterFunc(time.Second, m.link.restore)
		f.writeThrough(m, k)
		restore.Stop()
		f.comeBack(m)
	default:
		f.comeBack(m)
		f.writeThrough(m, k)
	}
}

// newNode replaces a node's store. In a calm history, a peer has the evicted rows.
func (f *fleet) newNode() {
	m := pick(f.rand, f.where(func(m *member) bool { return f.rough || len(f.peers(m)) > 0 }))
	if f.oneIn(2) {
		f.hotKeys() // so that the newest artifact is followed by a gap
		f.judgeSteady()
	}

	f.replace(m)
	f.writeThrough(m, f.anyKey())
	f.judge()
}

func (f *fleet) allComeBack() {
	if f.siteCut {
		f.restoreSite()
	}
	for _, m := range f.where(func(m *member) bool { return m.away != present }) {
		f.comeBack(m)
	}
}
