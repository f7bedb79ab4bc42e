// Luck runs tests again and again beside busy loops, and prints each test that failed, with its rate.
//
//	go run ./internal/tools/luck -runs 20 -busy 4 -- ./runtime/fleet -run Strict
//
// The arguments after -- go to go test. It exits with 1 if anything failed.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
)

func main() {
	runs := flag.Int("runs", 5, "how often each test runs")
	busy := flag.Int("busy", 4, "the number of busy loops")
	flag.Parse()
	if *runs < 1 || *busy < 0 {
		fmt.Fprintln(os.Stderr, "luck: -runs must be at least 1, and -busy at least 0")
		os.Exit(2)
	}

	stop := spin(*busy)
	err := repeat(os.Stdout, *runs, append([]string{"test", "-json", "-vet=off", "-count=1"}, flag.Args()...))
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "luck:", err)
		os.Exit(1)
	}
}

// spin keeps n threads busy until stop is called. They are in this process, so they can't outlive it.
func spin(n int) (stop func()) {
	runtime.GOMAXPROCS(n + 1) // one more, to read the results
	ctx, stop := context.WithCancel(context.Background())
	for range n {
		go func() {
			for ctx.Err() == nil {
			}
		}()
	}
	return stop
}

// repeat runs the go command n times, and writes the failures to out as they happen, and their rates at the end.
// Each run has its own processes, so that a panic ends only one run of one package.
func repeat(out io.Writer, n int, args []string) error {
	t := newTally(out)
	var failed error
	for i := range n {
		fmt.Fprintf(out, "run %d of %d\n", i+1, n)
		failed = cmp.Or(run(t, args), failed)
	}
	return cmp.Or(t.report(), failed)
}

func run(t *tally, args []string) error {
	cmd := exec.Command("go", args...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	if err := t.read(events); err != nil {
		return errors.Join(err, cmd.Process.Kill(), cmd.Wait())
	}
	return cmd.Wait()
}
