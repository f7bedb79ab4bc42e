package owners

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/testkit"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// tokenlessWrite writes the row id.
type tokenlessWrite func(ctx context.Context, b runtime.Bucket, w ownedv1fold.PolicyWriter, id string) error

var tokenlessWrites = map[string]tokenlessWrite{
	"put": func(ctx context.Context, _ runtime.Bucket, w ownedv1fold.PolicyWriter, id string) error {
		_, err := w.Put(ctx, &ownedv1.Policy{Id: id})
		return err
	},
	"create": func(ctx context.Context, _ runtime.Bucket, w ownedv1fold.PolicyWriter, id string) error {
		_, err := w.Create(ctx, &ownedv1.Policy{Id: id})
		return err
	},
	"delete": func(ctx context.Context, _ runtime.Bucket, w ownedv1fold.PolicyWriter, id string) error {
		return w.Delete(ctx, ownedv1fold.PolicyKey{ID: id})
	},
	"batch": func(ctx context.Context, b runtime.Bucket, w ownedv1fold.PolicyWriter, id string) error {
		batch := runtime.NewBatch(b)
		w.CreateIn(batch, &ownedv1.Policy{Id: id})
		w.CreateIn(batch, &ownedv1.Policy{Id: id + "-too"})
		return batch.Commit(ctx)
	},
}

// lastRow returns the highest revision of a key that is not reserved.
func lastRow(t *testing.T, js jetstream.JetStream) uint64 {
	stream := testkit.Value(js.Stream(testkit.Context(t), "KV_control"))
	return testkit.Value(stream.GetLastMsgForSubject(testkit.Context(t), "$KV.control.policy.>")).Sequence
}

func TestFirstFenceHoldsWhenItReturns(t *testing.T) {
	// Each returns a revision that no row may be above.
	for name, fence := range map[string]func(*testing.T, *natskv.Bucket) uint64{
		"fence": func(t *testing.T, b *natskv.Bucket) uint64 {
			return testkit.Value(runtime.Fence(testkit.Context(t), b, "a")).Seq()
		},
		"fence right after the empty one": func(t *testing.T, b *natskv.Bucket) uint64 {
			testkit.Value(runtime.Fence(testkit.Context(t), b, ""))
			return testkit.Value(runtime.Fence(testkit.Context(t), b, "a")).Seq()
		},
		"fence that is repeated after its deadline": func(t *testing.T, b *natskv.Bucket) uint64 {
			short, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			if _, err := runtime.Fence(short, b, "a"); !errors.Is(err, runtime.ErrOutcomeUnknown) || runtime.Hint(err) == "" {
				t.Errorf("a first fence without the time to wait: %v", err)
			}
			return testkit.Value(runtime.Fence(testkit.Context(t), b, "a")).Seq()
		},
		"campaign": func(t *testing.T, b *natskv.Bucket) uint64 {
			n := startNode(t, b)
			testkit.Value(n.Campaign(testkit.Context(t), time.Minute))
			return n.Cursor().Revision()
		},
	} {
		t.Run(name, func(t *testing.T) {
			onVirtualServer(t, func(t *testing.T, s *virtualServer) {
				b := s.open("control", natskv.BucketConfig{})
				var writers sync.WaitGroup
				for kind, write := range tokenlessWrites {
					w := ownedv1fold.NewPolicyWriter(b)
					testkit.Must(t, write(testkit.Context(t), b, w, kind))
					writers.Go(func() { writeUntilFencedOut(t, b, w, kind, write) })
				}
				holdsAbove := fence(t, b)
				writers.Wait()
				if last := lastRow(t, s.jetStream()); last > holdsAbove {
					t.Errorf("a row was written at revision %d, above %d", last, holdsAbove)
				}
			})
		})
	}
}

func writeUntilFencedOut(t *testing.T, b runtime.Bucket, w ownedv1fold.PolicyWriter, kind string, write tokenlessWrite) {
	ctx, pace := testkit.Context(t), time.NewTicker(100*time.Millisecond)
	defer pace.Stop()
	var err error
	for i := 0; err == nil; i++ {
		<-pace.C
		err = write(ctx, b, w, fmt.Sprint(kind, i))
	}
	if !errors.Is(err, runtime.ErrFencedOut) {
		t.Errorf("%s: %v", kind, err)
	}
}

// fenceInTurn installs tokens one after another. It calls quick with the time of each fence but the first that has a token.
func fenceInTurn(t *testing.T, b *natskv.Bucket, quick func(token string, took time.Duration)) {
	ctx := testkit.Context(t)
	for i, token := range []string{"", "a", "a", "b", "c", "c"} {
		began := time.Now()
		last, err := runtime.Fence(ctx, b, token)
		if i != 1 {
			quick(token, time.Since(began))
		}
		if err != nil || last.Seq() != testkit.Value(b.Info(ctx)).Last {
			t.Fatalf("token %q: revision %d, %v", token, last, err)
		}
	}
}

func TestOnlyTheFirstFenceWaits(t *testing.T) {
	onVirtualServer(t, func(t *testing.T, s *virtualServer) {
		fenceInTurn(t, s.open("control", natskv.BucketConfig{}), func(token string, took time.Duration) {
			if took >= time.Second {
				t.Errorf("token %q took %v", token, took)
			}
		})
	})
}

func TestFencesOfAReplicatedBucketReturnItsLastRevision(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	b := openBucket(t, natstest.NewCluster(t, 3).Servers[0].URL(), "control", natskv.BucketConfig{Replicas: 3})
	fenceInTurn(t, b, func(string, time.Duration) {})
}

// The write is held back until the fence has returned, however long that takes.
func TestFirstFenceStopsAWriteOnASlowLink(t *testing.T) {
	t.Parallel()
	url := natstest.New(t).URL()
	b := openBucket(t, url, "control", natskv.BucketConfig{})
	var waits, releases []func()
	var writers sync.WaitGroup
	for kind, write := range tokenlessWrites {
		far, link := openOverSlowLink(t, url)
		link.DelayUploads(bucket.SendWithin)
		wait, release := holdAt(t, link, "policy.late")
		waits = append(waits, wait)
		releases = append(releases, func() {
			link.DelayUploads(0) // the write is on its way, so the delay has had its effect
			release()
		})
		writers.Go(func() {
			w := ownedv1fold.NewPolicyWriter(far)
			if err := write(testkit.Context(t), far, w, "early-"+kind); err != nil {
				t.Errorf("%s before the fence: %v", kind, err)
			}
			if err := write(testkit.Context(t), far, w, "late-"+kind); !errors.Is(err, runtime.ErrFencedOut) {
				t.Errorf("%s: %v", kind, err)
			}
		})
	}
	for _, wait := range waits {
		wait()
	}
	holdsAbove := testkit.Value(runtime.Fence(testkit.Context(t), b, "a"))
	for _, release := range releases {
		release()
	}
	writers.Wait()
	if last := lastRow(t, jetStreamAt(t, url)); last > holdsAbove.Seq() {
		t.Errorf("a row was written at revision %d, above %d", last, holdsAbove)
	}
}

func TestFirstFenceStopsABatchThatHasBegun(t *testing.T) {
	t.Parallel()
	url := natstest.New(t).URL()
	b := openBucket(t, url, "control", natskv.BucketConfig{})
	far, link := openOverSlowLink(t, url)
	wait, release := holdAt(t, link, "policy.late")
	result := make(chan error, 1)
	go func() {
		result <- tokenlessWrites["batch"](testkit.Context(t), far, ownedv1fold.NewPolicyWriter(far), "late")
	}()
	wait()
	testkit.Value(runtime.Fence(testkit.Context(t), b, "a"))
	release()
	wantFencedOut(t, testkit.Receive(t, "the write returns", result))
}

// The client would keep the write and send it when it is connected again.
func TestFirstFenceStopsAWriteDuringAnOutage(t *testing.T) {
	t.Parallel()
	url := natstest.New(t).URL()
	b := openBucket(t, url, "control", natskv.BucketConfig{})
	link := new(natstest.Dialer)
	nc := testkit.Value(natstest.Connect(url, nats.SetCustomDialer(link)))
	defer nc.Close()
	w := ownedv1fold.NewPolicyWriter(testkit.Value(natskv.Bind(testkit.Context(t), testkit.Value(jetstream.New(nc)), "control", natskv.BucketConfig{})))
	testkit.Value(w.Put(testkit.Context(t), &ownedv1.Policy{Id: "early"}))
	link.Refuse(true)
	testkit.Must(t, nc.ForceReconnect())
	result := make(chan error, 1)
	go func() {
		_, err := w.Put(testkit.Context(t), &ownedv1.Policy{Id: "late"})
		result <- err
	}()
	testkit.Value(runtime.Fence(testkit.Context(t), b, "a"))
	link.Refuse(false)
	wantFencedOut(t, testkit.Receive(t, "the write returns", result))
}

// A server without batches would check the row's own key for the fence's, and refuse to overwrite it.
func TestServersTakeWritesOverASlowLink(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		url := natstest.NewProcess(t, v, "").URL()
		near := ownedv1fold.NewPolicyWriter(openBucket(t, url, "control", natskv.BucketConfig{}))
		row := &ownedv1.Policy{Id: "p"}
		testkit.Value(near.Put(testkit.Context(t), row))
		far, link := openOverSlowLink(t, url)
		link.DelayUploads(bucket.SendWithin)
		w := ownedv1fold.NewPolicyWriter(far)
		at, err := w.Put(testkit.Context(t), row)
		testkit.Must(t, err)
		_, err = w.Update(testkit.Context(t), row, at)
		testkit.Must(t, err)
	})
}
