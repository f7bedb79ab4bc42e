package main

import (
	"context"
	"strings"

	"github.com/typedfold/fold/internal/node/place"
)

// findStores replaces each argument that is a directory of overlapping processes with its current store. use is the command's
// usage line. Commands that take many targets poll them, and look for the store each time.
func findStores(ctx context.Context, use string, args []string) []string {
	names := strings.Fields(use)[1:]
	for i := range min(len(args), len(names)) {
		switch names[i] {
		case "DIR", "DIR|URL", "A", "B":
			args[i] = place.Find(ctx, args[i])
		}
	}
	return args
}
