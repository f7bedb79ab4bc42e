//go:build ignore

// Command etcd measures elections, owned rows, fresh reads and writes on fold and on etcd. It runs on Linux, through run.sh.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

const limit = 10 * time.Minute

var (
	ctx     = context.Background()
	dataDir = flag.String("dir", "", "folder for the data of servers and nodes")
	only    = flag.String("only", "elections,owners,fresh,writes,idle", "the parts to run")
	role    = flag.String("role", "", "run as a child process: candidate, owner or crowd")
)

func main() {
	flag.Parse()
	if *role != "" {
		runChild(*role, flag.Args())
		return
	}
	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, syscall.SIGINT, syscall.SIGTERM)
	go func() {
		select {
		case s := <-interrupted:
			broken("%v", s)
		case <-time.After(limit):
			broken("not finished after %v; run the other parts with -only", limit)
		}
	}()

	began := time.Now()
	fmt.Printf("%s; %s; load %s; one fsync takes %.2f ms\n", firstLine("nats-server", "--version"), firstLine("etcd", "--version"), load(), fsyncMillis())
	fmt.Println("One server each, on the loopback. etcd syncs each write to disk. NATS does not, except in the rows marked \"synced\".")
	fmt.Printf("\n%-58s %12s %12s %10s\n", "", "fold", "etcd", "fold/etcd")
	for _, part := range []struct {
		name string
		run  func()
	}{{"elections", elections}, {"owners", owners}, {"fresh", fresh}, {"writes", writes}, {"idle", idle}} {
		if slices.Contains(strings.Split(*only, ","), part.name) {
			part.run()
			stopAll()
		}
	}
	fmt.Printf("\n%d of %d fresh reads were stale; load %s; %.0f s\n", staleReads, freshReads, load(), time.Since(began).Seconds())
	if staleReads > 0 {
		os.Exit(1)
	}
}

// pair holds the samples of fold and of etcd.
type pair [2][]float64

// row prints a quantile of both sides.
func (p *pair) row(name string, q float64) {
	f, e := quantile(p[0], q), quantile(p[1], q)
	ratio := "-"
	if e > 0 {
		ratio = number(f / e)
	}
	fmt.Printf("%-58s %12s %12s %10s  n=%d/%d\n", name, number(f), number(e), ratio, len(p[0]), len(p[1]))
}

func heading(text string) { fmt.Printf("-- %s\n", text) }

func quantile(samples []float64, q float64) float64 {
	s := slices.Sorted(slices.Values(samples))
	at := q * float64(len(s)-1)
	low := int(at)
	return s[low] + (at-float64(low))*(s[min(low+1, len(s)-1)]-s[low])
}

func number(x float64) string {
	switch {
	case x >= 100:
		return fmt.Sprintf("%.0f", x)
	case x >= 10:
		return fmt.Sprintf("%.1f", x)
	}
	return fmt.Sprintf("%.2f", x)
}

func millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

func broken(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "could not measure: "+format+"\n", args...)
	stopAll()
	os.Exit(2)
}

func must(err error) {
	if err != nil {
		broken("%v", err)
	}
}

func get[T any](v T, err error) T {
	must(err)
	return v
}
