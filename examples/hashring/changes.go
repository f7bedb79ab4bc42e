package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"

	"github.com/typedfold/fold"

	"github.com/typedfold/fold/examples/hashring/gen/ring/v1/ringv1fold"
)

// logChanges has a node log the origins that join, change and leave.
func logChanges(log *slog.Logger) fold.Option {
	return followOrigins(func(e ringv1fold.OriginEvent, known bool) {
		log := log.With("ring", e.Key.Ring, "origin", e.Key.OriginID)
		switch {
		case e.New == nil:
			log.Info("origin left")
		case known:
			log.Info("origin updated", "address", e.New.GetAddress(), "weight", e.New.GetWeight())
		default:
			log.Info("origin joined", "address", e.New.GetAddress(), "weight", e.New.GetWeight())
		}
	})
}

// printChanges is logChanges for the demo.
func printChanges(w io.Writer) fold.Option {
	return followOrigins(func(e ringv1fold.OriginEvent, known bool) {
		switch {
		case e.New == nil:
			fmt.Fprintf(w, "ring %s: %s has left\n", e.Key.Ring, e.Key.OriginID)
		case known:
			fmt.Fprintf(w, "ring %s: %s is now at %s with weight %d\n",
				e.Key.Ring, e.Key.OriginID, e.New.GetAddress(), e.New.GetWeight())
		default:
			fmt.Fprintf(w, "ring %s: %s has joined with weight %d\n", e.Key.Ring, e.Key.OriginID, e.New.GetWeight())
		}
	})
}

// followOrigins reports the stored origins, and then each change. known is true if the node already had the origin.
func followOrigins(report func(e ringv1fold.OriginEvent, known bool)) fold.Option {
	known := map[ringv1fold.OriginKey]bool{}
	return fold.Follow(func(_ context.Context, c fold.Changes) error {
		for _, e := range fold.Events(c, ringv1fold.OriginDesc) {
			switch {
			case e.New != nil:
				report(e, known[e.Key])
				known[e.Key] = true
			case known[e.Key]:
				report(e, true)
				delete(known, e.Key)
			}
		}
		return nil
	}, ringv1fold.OriginDesc)
}
