package writes

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// In these tests the server's storage becomes full during a batch. The server then stores the first messages.

// serverStorage is the server's limit. One message can fill it.
const serverStorage = 6 << 20

const plentyOfRoom = serverStorage / 2

func newCrampedScene(t *testing.T) *scene {
	s := newScene(t, "", func(o *server.Options) { o.JetStreamMaxStore, o.MaxPayload = serverStorage, serverStorage })
	testkit.Value(s.admin.CreateStream(testkit.Context(t), jetstream.StreamConfig{Name: "ballast"}))
	return s
}

// leaveServerRoom fills the server's storage, apart from some bytes. The server takes each message that begins within
// its limit.
func (s *scene) leaveServerRoom(room int) {
	const ballastOverhead = 37
	ctx := testkit.Context(s.t)
	testkit.Must(s.t, testkit.Value(s.admin.Stream(ctx, "ballast")).Purge(ctx))
	used := int(testkit.Value(natstest.Raw(s.server).Jsz(nil)).Store)
	testkit.Value(s.admin.Publish(ctx, "ballast", make([]byte, serverStorage-used-room-ballastOverhead)))
}

func TestHalfABatchIsNotReportedAsStored(t *testing.T) {
	const rows, hostBytes = 6, 700 // a message has the host twice, and about 200 other bytes
	for _, call := range []string{"Commit", "Apply"} {
		for _, fit := range []int{2, rows - 1} { // only the last message gets a reply
			t.Run(fmt.Sprint(call, " with room for ", fit), func(t *testing.T) {
				natstest.Virtual(t, func(t *testing.T) {
					s := newCrampedScene(t)
					batch, sites := s.NewBatch(), make([]*naturalv1.Site, rows)
					for i := range sites {
						sites[i] = &naturalv1.Site{Tenant: fmt.Sprint("t", i), Host: strings.Repeat("h", hostBytes)}
						s.sites.PutIn(batch, sites[i])
					}
					plan := testkit.Value(s.sites.Plan(t.Context(), sites))
					s.leaveServerRoom((fit-1)*(2*hostBytes+200) + hostBytes)
					var err error
					if call == "Commit" {
						err = batch.Commit(t.Context())
					} else {
						_, err = plan.Apply(t.Context())
					}
					if call == "Apply" && plan.Atomic {
						t.Error("the plan still claims to be atomic")
					}
					if classOf(err) != "unknown" || !strings.Contains(fold.Hint(err), "storage") {
						t.Errorf("the class is %q: %v; hint: %s", classOf(err), err, fold.Hint(err))
					}

					testkit.Must(t, s.Sync(testkit.Context(t))) // the node does not wait for the rest for ever
					if n := testkit.Value(nodetest.ScanSites(t, s.DB)) - 1; n != fit {
						t.Errorf("the node has %d of the batch's rows, want %d", n, fit)
					}
				})
			})
		}
	}
}

// wantHalfAFence fails the test unless the bucket has the first key of a fence record, and not the last.
func wantHalfAFence(s *scene) {
	b := testkit.Value(natskv.Bind(testkit.Context(s.t), s.admin, "test", natskv.BucketConfig{}))
	testkit.Value(b.Get(testkit.Context(s.t), kv.FenceKey(0)))
	if _, err := b.Get(testkit.Context(s.t), kv.FenceKey(63)); !errors.Is(err, kv.ErrKeyNotFound) {
		s.t.Fatalf("the last key of the record: %v", err)
	}
}

func TestHalfAFenceDoesNotHold(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s := newCrampedScene(t)
		s.leaveServerRoom(8000)
		if _, err := s.Fence(t.Context(), "token"); classOf(err) != "unknown" {
			t.Fatalf("the first Fence returns %v", err)
		}
		wantHalfAFence(s)

		s.leaveServerRoom(1000) // enough to prove one key
		if _, err := s.Fence(t.Context(), "token"); err == nil {
			t.Error("Fence takes half a record for its token")
		}
		sites := s.With(fold.WithFencingToken("token")).Site
		_, err := sites.Put(t.Context(), otherSite)
		if classOf(err) != "not_written" || !errors.Is(err, runtime.ErrFenceRecord) || !strings.Contains(fold.Hint(err), "storage") {
			t.Errorf("Put returns %v; hint: %s", err, fold.Hint(err))
		}

		s.leaveServerRoom(plentyOfRoom)
		testkit.Value(s.Fence(t.Context(), "token"))
		for range 64 { // each checks another key
			testkit.Value(sites.Put(t.Context(), otherSite))
		}
	})
}

func TestACandidateReplacesHalfAFence(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s := newCrampedScene(t)
		s.leaveServerRoom(500)
		if _, err := s.Fence(t.Context(), "token"); classOf(err) != "unknown" {
			t.Fatalf("Fence returns %v", err)
		}
		wantHalfAFence(s)

		s.leaveServerRoom(plentyOfRoom)
		term := testkit.Value(s.Campaign(testkit.Within(t, 30*time.Second), 10*time.Second))
		for range 64 {
			testkit.Value(s.With(term).Site.Put(t.Context(), otherSite))
		}
	})
}
