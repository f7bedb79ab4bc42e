// Command ordinary measures what a node costs on a day without faults, beside WatchAll into a map. It needs Linux.
// "make ordinary-bench" builds the two programs and runs it.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"text/tabwriter"
)

// figure is one result of a day.
type figure struct {
	name  string
	value float64
}

func main() {
	rows := flag.Int("rows", 100_000, "rows in the bucket")
	rounds := flag.Int("rounds", 3, "days for each program")
	programs := flag.String("programs", ".tmp/ordinary", "folder with the programs node and watchall")
	flag.Parse()
	if *rows < 1 || *rounds < 1 {
		log.Fatal("-rows and -rounds must be at least 1")
	}
	if err := compare(context.Background(), *programs, *rows, *rounds); err != nil {
		log.Fatal(err)
	}
}

// compare gives the two programs a day each in turn, and prints the medians.
func compare(ctx context.Context, programs string, rows, rounds int) error {
	days := map[string][][]figure{}
	for range rounds {
		for _, name := range []string{"node", "watchall"} {
			figures, err := measureDay(ctx, filepath.Join(programs, name), rows)
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			days[name] = append(days[name], figures)
		}
	}
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 3, ' ', 0)
	fmt.Fprintf(table, "%d rows, median of %d; lower is better\tfold\tWatchAll\tratio\n", rows, rounds)
	for i, f := range days["node"][0] {
		ours, theirs, ratio := median(days["node"], i), median(days["watchall"], i), ""
		if theirs > 0 {
			ratio = fmt.Sprintf("%.2f", ours/theirs)
		}
		fmt.Fprintf(table, "%s\t%.1f\t%.1f\t%s\n", f.name, ours, theirs, ratio)
	}
	return table.Flush()
}

// median returns the median of the days' figures at position i.
func median(days [][]figure, i int) float64 {
	var values []float64
	for _, figures := range days {
		values = append(values, figures[i].value)
	}
	slices.Sort(values)
	return values[len(values)/2]
}
