// Command ordinary measures what a node costs on a day without faults, beside other programs that follow a bucket.
// "make ordinary-bench" and "make peers" build those programs and run it.
package main

import (
	"flag"
	"fmt"
	"strings"

	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/internal/tools/bench/synthetic"
)

var (
	sizes  = flag.String("rows", "100000,1000000", "sizes of the bucket, each a multiple of 40")
	rounds = rig.Count("rounds", 3, "days for each side and size")
	names  = flag.String("sides", "fold,indexed,watchall",
		"any of fold, map, indexed, memory, memory-indexed, watchall, and slipstream's rocksdb and fjall")
	short      = flag.Bool("short", false, "measure only the first load, updates and one restart, as slipstream needs")
	starts     = flag.Bool("starts", false, "measure only the first load and two restarts")
	hour       = flag.Bool("hour", false, "measure only the first load, a restart with its audit, and a busy hour")
	flood      = flag.Bool("flood", false, "measure only the first load, reads and a flood of updates")
	pad        = flag.Int("pad", 0, "with -flood, more bytes in each route, which compress well")
	slipstream = flag.String("slipstream", ".tmp/peers/release/slipbench", "slipstream's program")
)

// side is a program that obeys package script. It gets the arguments of command node, and may ignore some.
type side struct {
	name, column, program string
	ours                  bool
	stateless             bool // all its starts are alike
}

func sideOf(name string) side {
	switch name {
	case "fold":
		return side{name: name, column: "fold, no index", program: rig.Program("node"), ours: true}
	case "map":
		return side{name: name, column: "fold, into a map", program: rig.Program("node"), ours: true}
	case "indexed":
		return side{name: name, column: "fold, 3 indexes", program: rig.Program("node"), ours: true}
	case "memory":
		return side{name: name, column: "fold, in memory", program: rig.Program("node"), ours: true, stateless: true}
	case "memory-indexed":
		s := sideOf("memory")
		s.name, s.column = name, "fold, in memory, 3 indexes"
		return s
	case "watchall":
		return side{name: name, column: "`WatchAll`", program: rig.Program("watchall"), stateless: true}
	}
	store, ok := map[string]string{"rocksdb": "RocksDB", "fjall": "fjall"}[name]
	if !ok {
		rig.Fatalf("there is no side %q; -help lists them", name)
	}
	if !*short {
		rig.Fatalf("the side %s needs -short", name)
	}
	return side{name: name, column: "slipstream, " + store, program: *slipstream}
}

func main() {
	rig.Main(func() {
		if *hour && (*short || strings.Contains(*names, "memory")) {
			rig.Fatalf("-hour supports neither -short nor a side in memory")
		}
		var sides []side
		for name := range strings.SplitSeq(*names, ",") {
			sides = append(sides, sideOf(name))
		}
		rig.PrintConditions(*rounds)
		for _, rows := range synthetic.Sets(*sizes) {
			fmt.Println(compare(sides, rows))
		}
	})
}

// compare gives the sides a day each in turn.
func compare(sides []side, rows synthetic.Set) *rig.Table {
	table := &rig.Table{Title: rows.String() + "; lower is better"}
	for _, s := range sides {
		if s.ours {
			table.Ours = append(table.Ours, s.column)
		} else {
			table.Peers = append(table.Peers, s.column)
		}
	}
	filled := fillServer(rows)
	for round := range *rounds {
		for _, s := range sides {
			rig.Logf("%v, round %d of %d: %s", rows, round+1, *rounds, s.name)
			d := day{side: s, rows: rows, table: table}
			d.measure(filled)
		}
	}
	return table
}
