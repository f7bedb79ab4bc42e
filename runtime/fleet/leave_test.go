package fleet

import (
	"crypto/rand"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestANodeLeavesAFullRoster(t *testing.T) {
	for _, storage := range []jetstream.StorageType{jetstream.FileStorage, jetstream.MemoryStorage} {
		t.Run(storage.String(), func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				w := newWorld(t, natskv.BucketConfig{Storage: storage})
				n := w.node("leaver", nodeConfig{})
				for _, size := range []int{7000, 0} {
					var err error
					for err == nil {
						err = w.enter(entry{Name: rand.Text(), Version: strings.Repeat("v", size)}, false)
					}
					if !isFull(err) {
						t.Fatalf("a write to the roster returns %v, want it full", err)
					}
				}
				others := slices.DeleteFunc(w.listed(), func(name string) bool { return name == "leaver" })
				testkit.Must(t, n.Close())
				if got := w.listed(); !slices.Equal(got, others) {
					t.Errorf("the roster has %d entries (the node's: %v), want the %d others; log:\n%s",
						len(got), slices.Contains(got, "leaver"), len(others), n.log.String())
				}
			})
		})
	}
}

func TestMinNodesWaitsForTheFirstNode(t *testing.T) {
	inVirtualWorld(t, func(w *world) {
		w.put("a", "1")
		w.node("other", nodeConfig{})
		ended := make(chan error, 1)
		go func() {
			_, err := w.WaitAll(w.ctx, MinNodes(1), Where("zone", "1"))
			ended <- err
		}()
		_ = backoff.Sleep(w.ctx, 30*time.Second)
		if len(ended) > 0 {
			w.t.Fatalf("without a selected node the wait returns %v, want it to go on", <-ended)
		}
		w.node("a", nodeConfig{labels: map[string]string{"zone": "1"}})
		if err := <-ended; err != nil {
			w.t.Errorf("once the node has joined, the wait returns %v, want nil", err)
		}
	})
}
