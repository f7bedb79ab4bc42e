package writes

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
)

// The server here claims three replicas. While it plays an election, it gets no request for the bucket's info, and the nodes have
// lost their consumers.
func TestAStrictNodeStaysReadyThroughAnElection(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		server := natstest.New(t)
		admin := testkit.Value(server.Connect())
		t.Cleanup(admin.Close)
		js := testkit.Value(jetstream.New(admin))
		var replicas natstest.Replicas
		tap := replicas.Tap(server, "KV_test")
		open := func(opts ...fold.Option) *nodetest.DB {
			nc := testkit.Value(fold.Connect(testkit.Context(t), server.URL(), tap, nodetest.LogErrors(t)))
			t.Cleanup(nc.Close)
			db := testkit.Value(fold.Open(testkit.Context(t), nc, "store", naturalv1fold.Test, append(opts, nodetest.Create, foldtest.Disk(), nodetest.Log(t))...))
			t.Cleanup(func() { _ = db.Close() }) // the bucket may be gone
			return db
		}
		strict, plain := open(fold.Join("a", nil), fold.StrictReadiness()), open()
		awaitReady := func() {
			testkit.Eventually(t, "both nodes are ready", func() bool {
				return strict.Ready() == nil && plain.Ready() == nil && !strict.Status().FailingOver
			})
			replicas.Claimed.Store(true) // not before, since a first lease needs real replicas
			time.Sleep(30 * time.Second)
		}
		beginElection := func() {
			replicas.Electing.Store(true)
			stream := testkit.Value(js.Stream(t.Context(), "KV_test"))
			for name := range stream.ConsumerNames(t.Context()).Name() {
				testkit.Must(t, stream.DeleteConsumer(t.Context(), name))
			}
		}
		wantReadyFor := func(d time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
				testkit.Must(t, strict.Ready())
			}
		}

		for range 2 { // each election has the whole time
			awaitReady()
			beginElection()
			wantReadyFor(9 * time.Second)
			if strict.Status().WatchUp || plain.Ready() == nil {
				t.Fatal("the strict node has kept its watch, or a node without a lease is ready without one")
			}
			replicas.Electing.Store(false)
			wantReadyFor(10 * time.Second)
		}

		awaitReady() // A killed server tells nobody, so the node notices only that its heartbeats have ended.
		replicas.Silent.Store(true)
		for began := time.Now(); !strict.Status().FailingOver; wantReadyFor(10 * time.Millisecond) {
			if time.Since(began) > 20*time.Second {
				t.Fatal("the node has not noticed that its consumer is silent")
			}
			replicas.Electing.Store(time.Since(began) > 5*time.Second)
		}
		replicas.Silent.Store(false)
		wantReadyFor(2 * time.Second)
		replicas.Electing.Store(false)
		wantReadyFor(10 * time.Second)

		awaitReady()
		beginElection()
		time.Sleep(13 * time.Second)
		if strict.Ready() == nil {
			t.Error("the node stays ready although the bucket gets no primary")
		}
		replicas.Electing.Store(false)

		awaitReady()
		testkit.Must(t, js.DeleteStream(t.Context(), "KV_test"))
		time.Sleep(6 * time.Second)
		if strict.Ready() == nil {
			t.Error("the node takes a deleted bucket for an election")
		}
	})
}
