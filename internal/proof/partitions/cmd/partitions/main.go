// Partitions runs clients through partitions of three nats-servers, and judges every answer that they get.
// It exits with 1 for an anomaly, and with 2 if the run could not be completed.
//
//	go run ./internal/proof/partitions/cmd/partitions -seed 3 -time 30s -workload fenced -heal raft-last,reset
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/typedfold/fold/internal/proof/partitions"
)

func main() { os.Exit(run()) }

func run() int {
	o := partitions.Options{Progress: func(p partitions.Partition) { fmt.Fprintln(os.Stderr, p) }}
	flag.Uint64Var(&o.Seed, "seed", 1, "the seed of the faults and of what the clients choose")
	flag.DurationVar(&o.Duration, "time", 80*time.Second, "how long new partitions begin")
	flag.StringVar((*string)(&o.Server), "server", "", "the version of nats-server, such as 2.10.27")
	listFlag(&o.Workloads, "workload", partitions.Workloads())
	listFlag(&o.Heals, "heal", partitions.Heals())
	flag.Parse()
	if flag.NArg() > 0 {
		fmt.Fprintf(os.Stderr, "unexpected arguments %q\n", flag.Args())
		return 2
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	report, err := partitions.Run(ctx, o)
	if report != nil {
		fmt.Print(report)
	}
	switch {
	case err != nil:
		fmt.Fprintln(os.Stderr, err)
		return 2
	case report.Failed():
		return 1
	}
	return 0
}

func listFlag[S ~string](list *[]S, name string, all []S) {
	flag.Func(name, fmt.Sprintf("some of %v, separated by commas (default all)", all), func(text string) error {
		for s := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' }) {
			*list = append(*list, S(s))
		}
		return nil
	})
}
