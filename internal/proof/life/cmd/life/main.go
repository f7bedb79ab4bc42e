// Life runs every feature of fold at once through seeded events, and checks the guarantees. It exits with 1 if one is broken.
//
//	go run ./internal/proof/life/cmd/life -seed 3 -time 5m
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/typedfold/fold/internal/proof/life"
	"github.com/typedfold/fold/internal/proof/life/node"
	"github.com/typedfold/fold/internal/proof/life/trial"
)

func main() {
	isChild, err := node.Main()
	if !isChild {
		isChild, err = trial.Main()
	}
	if !isChild {
		err = run()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() error {
	o := life.Options{Progress: os.Stderr}
	flag.Uint64Var(&o.Seed, "seed", 1, "the seed of the events and the calls")
	flag.DurationVar(&o.Time, "time", 80*time.Second, "how long new events begin; each happens at least once")
	flag.DurationVar(&o.Settle, "settle", time.Minute, "how long the world may take to be well after the last event")
	flag.StringVar(&o.Fold, "fold", "", "the `path` of the fold command; by default it is built")
	event := flag.String("event", "", "repeat only this event, in a small world; needs -expect")
	expect := flag.String("expect", "", "with -event: exit with 0 at the first finding of the check with this `claim`")
	flag.Parse()
	if flag.NArg() > 0 {
		return fmt.Errorf("%q is no flag", flag.Arg(0))
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if *event != "" || *expect != "" {
		finding, err := life.Provoke(ctx, o, *event, *expect)
		fmt.Println(finding)
		return err
	}
	report, err := life.Run(ctx, o)
	if err != nil {
		return err
	}
	fmt.Print(report)
	if report.Failed() {
		return errors.New("the life has failed")
	}
	return nil
}
