// Mutants checks that a life catches each planted fault. Run it in the module's root. It exits with 1 if one is missed.
//
//	go run ./internal/proof/life/cmd/mutants -only lease,trim
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/proof/life/mutants"
)

const buildDir = ".tmp/life-mutants"

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() error {
	only := flag.String("only", "", "the `names` of the mutants, with commas; default all")
	jobs := flag.Int("jobs", 4, "how many mutants run at once")
	flag.Parse()
	selected, err := selectMutants(*only)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := mutants.Build(ctx, buildDir); err != nil {
		return err
	}
	var caught atomic.Int64
	var g errgroup.Group
	g.SetLimit(max(*jobs, 1))
	for _, m := range selected {
		g.Go(func() error {
			began := time.Now()
			how, err := m.Catch(ctx, buildDir)
			title := fmt.Sprintf("%s (%s: %s) after %v", m.Name, m.Guarantee, m.Fault, time.Since(began).Round(time.Second))
			if err != nil {
				fmt.Printf("MISSED %s: %v\n", title, err)
				return fmt.Errorf("replay: make life-mutants ONLY=%s", m.Name)
			}
			caught.Add(1)
			fmt.Printf("caught %s\n       %s\n", title, how)
			return nil
		})
	}
	err = g.Wait()
	fmt.Printf("%d of %d mutants are caught\n", caught.Load(), len(selected))
	return err
}

func selectMutants(only string) (selected []mutants.Mutant, err error) {
	if only == "" {
		return mutants.All, nil
	}
	var names []string
	for _, m := range mutants.All {
		names = append(names, m.Name)
	}
	for name := range strings.SplitSeq(only, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			return nil, fmt.Errorf("there is no mutant %q; there are %s", name, strings.Join(names, ", "))
		}
		selected = append(selected, mutants.All[i])
	}
	return selected, nil
}
