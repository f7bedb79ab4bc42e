//go:build ignore

// Command lookups measures the reads that a router or a gateway makes for each request, beside the same work written by hand on
// bbolt, LMDB and cilium/statedb. The sides take turns, each in a fresh process, with their files in the page cache.
//
// The kinds are get (by key), unique and absent (GetByCert), host (MatchByHost), url (MatchByURL),
// list (the 10 routes of a tenant, on average) and listby (those of a node, by an index).
// Every answer is checked, and the sides must return the same rows.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"log"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

var (
	rows     = flag.Int("rows", 100_000, "routes, and as many rules; a multiple of 40")
	rounds   = flag.Int("rounds", 2, "rounds")
	length   = flag.Duration("pass", 100*time.Millisecond, "CPU time of a pass")
	rate     = flag.Int("rate", 5000, "lookups a second of the paced pass")
	pacedFor = flag.Duration("paced", 600*time.Millisecond, "length of the paced pass")
	zipf     = flag.Bool("zipf", false, "ask for some tenants and hosts far more often than for others")
	kinds    = flag.String("kinds", "get,unique,absent,host,url,list,listby", "lookups")
	sides    = flag.String("sides", "fold,bbolt,lmdb,fold-resident,statedb", "sides")
	dir      = flag.String("dir", "", "folder for the stores; a later run with the same -rows can use it again (default: a temporary one)")
	profile  = flag.String("profile", "", "prefix of the files for CPU profiles")
	only     = flag.String("side", "", "internal: the side that this process measures")
	url      = flag.String("url", "", "internal")
	ctx      = context.Background()
)

func must[T any](v T, err error) T { check(err); return v }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	flag.Parse()
	if *only != "" {
		s := open(*only)
		defer s.close()
		readFiles(filepath.Join(*dir, strings.TrimSuffix(*only, "-resident")))
		check(json.NewEncoder(os.Stdout).Encode(measure(s)))
		return
	}
	if *dir == "" {
		*dir = must(os.MkdirTemp("", "lookups"))
		defer os.RemoveAll(*dir)
	}
	check(os.MkdirAll(*dir, 0o700))
	nats := must(server.NewServer(&server.Options{Host: "127.0.0.1", Port: -1, JetStream: true, StoreDir: *dir, NoSigs: true}))
	nats.Start()
	defer nats.Shutdown()
	nats.ReadyForConnections(time.Minute)
	*url = nats.ClientURL()
	if _, err := os.Stat(filepath.Join(*dir, "lmdb")); err != nil {
		fillBuckets()
		fillEngines(openBolt(filepath.Join(*dir, "bbolt")), openLMDB(filepath.Join(*dir, "lmdb")))
	}
	names := strings.Split(*sides, ",")
	figures := map[string][]float64{}
	var digests map[string]string
	for range *rounds {
		for _, name := range names {
			r := child(name)
			if digests == nil {
				digests = r.Digests
			} else if !maps.Equal(digests, r.Digests) {
				log.Fatalf("%s and %s return different rows:\n%v\n%v", names[0], name, digests, r.Digests)
			}
			for k, v := range r.Figures {
				figures[name+" "+k] = append(figures[name+" "+k], v)
			}
		}
	}
	show(names, func(name, figure string) float64 {
		all := slices.Sorted(slices.Values(figures[name+" "+figure]))
		if len(all) == 0 {
			return math.NaN()
		}
		return (all[len(all)/2] + all[(len(all)-1)/2]) / 2
	})
}

func open(name string) side {
	file := filepath.Join(*dir, name)
	switch name {
	case "bbolt":
		return diskSide{openBolt(file)}
	case "lmdb":
		return diskSide{openLMDB(file)}
	case "statedb":
		return openStateDB()
	default:
		defer awaitIdle()
		return openFold(strings.CutSuffix(file, "-resident"))
	}
}

// readFiles brings a side's files into the page cache. Errors are ignored, since a store may remove a file at any time.
func readFiles(root string) {
	root, _ = filepath.EvalSymlinks(root)
	_ = filepath.WalkDir(root, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() || entry.Name() == "LOCK" { // closing that would release the lock
			return nil
		}
		if f, err := os.Open(name); err == nil {
			_, _ = io.Copy(io.Discard, f)
			_ = f.Close()
		}
		return nil
	})
}

func child(name string) (r report) {
	c := exec.Command(os.Args[0], append(os.Args[1:], "-side", name, "-url", *url, "-dir", *dir)...)
	c.Stderr, c.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(json.Unmarshal(must(c.Output()), &r))
	return r
}

func show(names []string, median func(name, figure string) float64) {
	line := func(label, figure string) {
		fmt.Printf("%-18s", label)
		for _, name := range names {
			fmt.Printf(" %*.2f", max(len(name), 8), median(name, figure))
		}
		fmt.Println()
	}
	load := strings.Fields(string(must(os.ReadFile("/proc/loadavg"))))[0]
	fmt.Printf("%d rows, median of %d, load %s; all sides return the same rows\n%18s", *rows, *rounds, load, "")
	for _, name := range names {
		fmt.Printf(" %8s", name)
	}
	fmt.Println()
	for _, part := range [][2]string{
		{"alone", "CPU of a lookup, µs"}, {"two", "The same with 2 goroutines"}, {"updates", "The same beside updates"},
		{"paced", fmt.Sprintf("Median time at %d lookups a second, µs", *rate)}, {"p99-alone", "p99, µs"}, {"p99-updates", "p99 beside updates, µs"}, {"allocs-alone", "Allocations"},
	} {
		fmt.Println(part[1])
		for _, kind := range strings.Split(*kinds, ",") {
			line("  "+kind, kind+" "+part[0])
		}
	}
	line("Updates a second", "updates/s")
	line("Live Go heap, MB", "heap-mb")
	for _, kind := range []string{"list", "listby"} {
		line("  added by "+kind, kind+" added-mb")
	}
	for _, kind := range []string{"list", "listby"} {
		line("First "+kind+", ms", kind+" first-ms")
	}
	disk, resident := "fold/best:", "resident/statedb:"
	for _, kind := range strings.Split(*kinds, ",") {
		of := func(name string) float64 { return median(name, kind+" alone") }
		disk += fmt.Sprintf(" %s %.2f", kind, of("fold")/min(of("bbolt"), of("lmdb")))
		resident += fmt.Sprintf(" %s %.2f", kind, of("fold-resident")/of("statedb"))
	}
	fmt.Println(disk + "; " + resident)
}
