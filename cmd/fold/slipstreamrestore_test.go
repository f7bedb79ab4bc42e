package main

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit/natstest"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestRestoresFromSlipstream(t *testing.T) {
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	w.put(t, "a")
	path, _ := w.fold(t, storePebble)
	s, err := w.js.Stream(bounded(t), "KV_test")
	must(t, err)
	must(t, s.Purge(bounded(t), jetstream.WithPurgeSequence(1521)))
	w.put(t, "b")
	r := w.explain(t, path, "--mode", "restore", "--artifact", slipstreamArtifact, "--json")
	if x := r.parsed(t); x.Verdict != fold.WouldRepair || x.Repair.NewCursor != "1520" || x.Repair.Put == 0 {
		t.Error(r.out)
	}
}
