//go:build ignore

package main

import (
	"bufio"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/tools/bench/rig"
)

func runChild(url, dir string) {
	path := filepath.Join(dir, *role)
	switch *role {
	case "fill":
		fillEngines(openBolt(filepath.Join(dir, onBolt)), openLMDB(filepath.Join(dir, onLMDB)))
	case onFold:
		readFiles(path)
		obey(openFold(url, path, false))
	case onLMDB:
		readFiles(path)
		obey(diskSide{openLMDB(path)})
	case onBolt:
		readFiles(path)
		obey(diskSide{openBolt(path)})
	case resident:
		obey(openFold(url, filepath.Join(dir, onFold), true))
	case onStateDB:
		obey(openStateDB())
	default:
		rig.Fatalf("there is no role %q", *role)
	}
}

// readFiles brings a side's files, if it has any yet, into the page cache.
func readFiles(root string) {
	rig.Check(filepath.WalkDir(root, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return nil
		}
		f := rig.Must(os.Open(name))
		defer f.Close()
		_, err = io.Copy(io.Discard, f)
		return err
	}))
}

// obey prints a line, and then answers each line of the standard input with one. A line is a command and a kind.
func obey(s side) {
	defer s.close()
	random := rand.New(rand.NewPCG(8, 0)) // all sides get the same queries
	queries, updates := map[string][]query{}, updater{side: s}
	readers := make([]reader, goroutines) // the same for all commands, since LMDB has few slots for readers
	for i := range readers {
		readers[i] = s.reader()
	}
	r := readers[0]
	fmt.Println("open")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch command, kind, _ := strings.Cut(lines.Text(), " "); command {
		case "heap":
			fmt.Println(liveHeapMB())
		case "first":
			a, q := asker{reader: r, kind: kind}, queryOf(kind, random)
			began := time.Now()
			a.ask(&q)
			fmt.Println(time.Since(began))
		case "digest":
			a := asker{reader: r, kind: kind}
			fmt.Println(a.digest(queriesOf(kind, min(int(rows), 5000), rand.New(rand.NewPCG(9, 0)))))
		case "prepare":
			for _, k := range kinds {
				queries[k.name] = queriesOf(k.name, min(int(rows), 1<<16), random)
				a := asker{reader: r, kind: k.name}
				for i := range queries[k.name] { // or the first passes would pay for filling the caches
					a.ask(&queries[k.name][i])
				}
			}
			runtime.GC() // or it might run during another side's pass
			fmt.Println("done")
		case "measure":
			alone := pass(r, kind, queries[kind])
			concurrent := concurrentPass(readers, kind, queries[kind])
			stop := updates.start()
			busy := pass(r, kind, queries[kind])
			fmt.Println(alone, concurrent, busy, stop())
		default:
			rig.Fatalf("unknown command %q", command)
		}
	}
}

func liveHeapMB() float64 {
	runtime.GC()
	debug.FreeOSMemory() // collects again, which empties the pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc) / 1e6
}
