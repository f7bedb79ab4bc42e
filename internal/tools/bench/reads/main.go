//go:build ignore

// Command reads measures the reads that a router or a gateway makes for each request, beside the same work written by
// hand on LMDB, bbolt and cilium/statedb. Each side has its own process, with its files in the page cache, and the
// sides take turns. Every answer is checked, and all sides must return the same rows.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/internal/tools/bench/synthetic"
)

var (
	sizes  = flag.String("rows", "100000,1000000", "numbers of routes, and of rules; each a multiple of 40")
	rounds = rig.Count("rounds", 9, "passes for each figure")
	length = flag.Duration("pass", 100*time.Millisecond, "CPU time of a pass")
	disk   = flag.Bool("disk", false, "measure only the sides on disk")
	role   = flag.String("role", "", "run as a child process: fill, or the name of a side")

	ctx  = context.Background()
	rows synthetic.Set // the size that is being measured
)

// goroutines is the number of readers in a concurrent pass.
const goroutines = 32

// The sides.
const (
	onFold, onLMDB, onBolt = "fold", "LMDB", "bbolt"
	resident, onStateDB    = "`Resident`", "StateDB"
)

// kind is a kind of read, with its lines in the tables. A list has ten rows on average.
type kind struct{ name, onDisk, inMemory string }

var lists = []kind{
	{"list", "`List` of ten rows", "`PeekAll` of ten rows"},
	{"listby", "`ListByNode` of ten rows", "`PeekAllByNode` of ten rows"},
}

var kinds = append([]kind{
	{"get", "`Get`", "`Peek`"},
	{"get-absent", "`Get`, absent", "`Peek`, absent"},
	{"cert", "`GetByCert`", "`PeekByCert`"},
	{"cert-absent", "`GetByCert`, absent", "`PeekByCert`, absent"},
	{"host", "`MatchByHost`", "`PeekByHost`"},
	{"url", "`MatchByURL`", "`PeekByURL`"},
}, lists...)

func main() {
	rig.Main(func() {
		sets := synthetic.Sets(*sizes)
		if *role != "" {
			rows = sets[0]
			runChild(flag.Arg(0), flag.Arg(1))
			return
		}
		rig.PrintConditions(*rounds)
		for _, rows = range sets {
			measureSize()
		}
	})
}

func measureSize() {
	dir := rig.TempDir()
	defer os.RemoveAll(dir)
	server := rig.StartNATS(dir)
	defer server.Kill()
	c := comparison{url: server.URL, dir: dir, digests: map[string]string{}}

	rig.Logf("%v: filling the stores", rows)
	fill := c.child("fill")
	fillBuckets(c.url)
	load := c.child(onFold)
	load.Line()
	fill.Stop()
	load.AwaitQuiet()
	load.Stop()
	syscall.Sync()

	c.run(onFold, onLMDB, onBolt)
	if !*disk {
		c.run(resident, onStateDB)
	}
}

// comparison measures sides on the same rows.
type comparison struct {
	url, dir string
	digests  map[string]string // of the first side's answers, by kind

	sides    []string // ours comes first
	children map[string]*rig.Process
}

func (c *comparison) child(role string) *rig.Process {
	args := slices.Concat(os.Args[1:], []string{"-rows", fmt.Sprint(int(rows)), "-role", role, c.url, c.dir})
	return rig.Start(rig.Self(), args...)
}

func (c *comparison) inMemory() bool { return c.sides[0] == resident }

func (c *comparison) line(k kind) string {
	if c.inMemory() {
		return k.inMemory
	}
	return k.onDisk
}

func (c *comparison) table(title string) *rig.Table {
	return &rig.Table{Title: fmt.Sprintf("%v: %s", rows, title), Ours: c.sides[:1], Peers: c.sides[1:]}
}

func (c *comparison) run(sides ...string) {
	rig.Logf("%v: opening %v", rows, sides)
	c.sides, c.children = sides, map[string]*rig.Process{}
	for _, side := range sides {
		c.children[side] = c.child(side)
		defer c.children[side].Stop()
	}
	for _, child := range c.children {
		child.Line()
	}
	c.children[sides[0]].AwaitQuiet()
	costs := c.table("other costs")
	for _, side := range sides {
		c.prepare(side, costs)
	}

	rig.Logf("%v: reading", rows)
	alone, busy := c.table("CPU of a read, µs"), c.table("CPU beside updates, µs")
	concurrent := c.table(fmt.Sprintf("CPU of a read from %d goroutines, µs", goroutines))
	for range *rounds {
		for _, k := range kinds {
			for _, side := range sides {
				var cpuAlone, cpuConcurrent, cpuBusy, rate float64
				answer := c.children[side].Ask("measure", k.name)
				rig.Must(fmt.Sscan(answer, &cpuAlone, &cpuConcurrent, &cpuBusy, &rate))
				alone.Add(c.line(k), side, cpuAlone)
				concurrent.Add(c.line(k), side, cpuConcurrent)
				busy.Add("Updates a second, of 1,000 tried", side, rate)
				busy.Add(c.line(k), side, cpuBusy)
			}
		}
	}
	for _, table := range []*rig.Table{alone, busy, concurrent, costs} {
		fmt.Println(table)
	}
}

// prepare warms a side up, notes its memory, and checks that it returns the same rows as the others.
func (c *comparison) prepare(side string, costs *rig.Table) {
	child := c.children[side]
	heap := func() (mb float64) {
		rig.Must(fmt.Sscan(child.Ask("heap"), &mb))
		return mb
	}
	if c.inMemory() {
		before := heap()
		costs.Add("Live heap before any list, MB", side, before)
		for _, k := range lists { // a resident table builds a list when it is first asked for
			took := rig.Must(time.ParseDuration(child.Ask("first", k.name)))
			costs.Add("First "+k.inMemory+", ms", side, rig.Millis(took))
			if side == resident {
				after := heap()
				costs.Add("Heap added by "+k.inMemory+", MB", side, after-before)
				before = after
			}
		}
	}
	for _, k := range kinds {
		digest := child.Ask("digest", k.name)
		if want, ok := c.digests[k.name]; ok && digest != want {
			rig.Fatalf("%s and fold return different rows for %s", side, k.onDisk)
		}
		c.digests[k.name] = digest
	}
	costs.Add("Live heap after all kinds of reads, MB", side, heap())
	costs.Add("Anonymous memory then, without garbage, MB", side, child.AnonymousMB())
	child.Ask("prepare")
}
