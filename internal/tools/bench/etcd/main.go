//go:build ignore

// Command etcd measures elections, locks, owned rows, fresh reads, writes, batches and transactions on fold and on
// etcd. Each has one server on the loopback, or three where a line says so.
// Their data goes to $TMPDIR, whose disk decides what a synced write costs.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/tools/bench/rig"
)

const allParts = "elections,locks,owners,fresh,writes,replicated,transfers,idle"

var (
	etcdProgram = flag.String("etcd", "etcd", "etcd's server")
	only        = flag.String("only", allParts, "the parts to run")
	rounds      = rig.Count("rounds", 3, "rounds; the numbers of elections and owners grow with it")
	crowdSize   = rig.Count("nodes", 200, "nodes of the part idle")
	role        = flag.String("role", "", "run as a child process: candidate, owner or crowd")

	ctx   = context.Background()
	table = &rig.Table{Title: "Medians", Ours: []string{"fold"}, Peers: []string{"etcd"}}
)

func main() {
	rig.Main(func() {
		if *role != "" {
			runChild(*role, flag.Args())
		} else {
			compare()
		}
	})
}

func compare() {
	parts := map[string]func(){
		"elections": elections, "locks": locks, "owners": owners, "fresh": fresh,
		"writes": writes, "replicated": replicated, "transfers": transfers, "idle": idle,
	}
	names := strings.Split(*only, ",")
	for _, name := range names {
		if parts[name] == nil {
			rig.Fatalf("there is no part %q; -help lists them", name)
		}
	}
	rig.PrintConditions(*rounds)
	fmt.Printf("etcd syncs each write to disk, which takes %.2f ms here. ", fsyncMillis())
	fmt.Print("NATS does so only in the lines marked \"synced\".\n\n")
	for _, name := range names {
		rig.Logf("%s", name)
		parts[name]()
		rig.KillAll()
	}
	fmt.Println(table)
}

// pair holds the samples of fold and of etcd.
type pair [2][]float64

func (p *pair) note(line string) {
	table.Add(line, "fold", p[0]...)
	table.Add(line, "etcd", p[1]...)
}

func fsyncMillis() float64 {
	f := rig.Must(os.Create(filepath.Join(rig.TempDir(), "probe")))
	defer f.Close()
	var took []float64
	for range 50 {
		began := time.Now()
		rig.Must(f.Write(make([]byte, 200)))
		rig.Check(f.Sync())
		took = append(took, rig.Millis(time.Since(began)))
	}
	return rig.Median(took)
}
