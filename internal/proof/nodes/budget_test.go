package nodes

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

func budgetOf(mib int64) fold.Option {
	return func(c *fold.Config) { c.Store.Memory = &pebblestore.Memory{Bytes: mib << 20} }
}

// largestCommit loads the bucket, and returns the most updates and the most bytes of any commit.
func (w *itemWorld) largestCommit(mib int64, batch runtime.BatchOptions) (updates, bytes int) {
	w.dir = w.t.TempDir()
	db := w.open(budgetOf(mib), nodetest.NoBallast, func(c *fold.Config) {
		c.Batch = batch
		c.Events.Flushed = func(f runtime.Flushed) { updates, bytes = max(updates, f.Updates), max(bytes, f.Bytes) }
	})
	testkit.Must(w.t, db.Close())
	return updates, bytes
}

func TestBatchesFollowTheBudget(t *testing.T) {
	const large = 10_000 // the bytes of a large row
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		wantBytes := func(name string, got, want int) {
			t.Helper()
			if got < want-2*large || got > want+2*large {
				t.Errorf("%s: the largest commit has %d bytes, want about %d", name, got, want)
			}
		}
		w.putMany("large", 500, strings.Repeat("x", large))
		_, bytes := w.largestCommit(16, runtime.BatchOptions{})
		wantBytes("a small budget", bytes, 512<<10)
		_, bytes = w.largestCommit(256, runtime.BatchOptions{})
		wantBytes("the default budget", bytes, 4<<20)
		_, bytes = w.largestCommit(16, runtime.BatchOptions{MaxBytes: 3 << 20})
		wantBytes("a size that the user has set", bytes, 3<<20)

		w.putMany("small", 99_500, "x") // a twentieth of the bucket is more than the budget allows
		updates, bytes := w.largestCommit(18, runtime.BatchOptions{})
		wantBytes("far behind", bytes, 18<<20/16)
		if updates != 4608 {
			t.Errorf("far behind: the largest commit has %d updates, want 4608", updates)
		}
	})
}

func TestPullRequestsFollowTheBudget(t *testing.T) {
	t.Parallel()
	s := natstest.New(t)
	putSites(t, nodetest.Open(t, s, t.TempDir(), nodetest.Create, nodetest.NoBallast, budgetOf(16)), 0)
	nc := nodetest.Connect(t, s)
	pulls := testkit.Value(nc.SubscribeSync("$JS.API.CONSUMER.MSG.NEXT.KV_test.*"))
	testkit.Must(t, nc.Flush())
	nodetest.Open(t, s, t.TempDir(), nodetest.NoBallast, budgetOf(16))

	var request struct {
		MaxBytes int `json:"max_bytes"`
	}
	for request.MaxBytes <= 1 { // such a request only asks for the consumer's position
		m := testkit.Value(pulls.NextMsgWithContext(testkit.Context(t)))
		testkit.Must(t, json.Unmarshal(m.Data, &request))
	}
	if request.MaxBytes != 512<<10 {
		t.Errorf("the node requests %d bytes at once, want 512 KiB", request.MaxBytes)
	}
}

func TestAStartRemovesTheScratchFilesOfAKilledNode(t *testing.T) {
	t.Parallel()
	s, dir := natstest.New(t), t.TempDir()
	testkit.Must(t, nodetest.Open(t, s, dir, nodetest.Create, nodetest.NoBallast).Close())
	left := []string{
		filepath.Join(dir, "fold-repair-1.tmp"),
		filepath.Join(dir, "artifacts", ".fold-artifact-1", "lock"),
	}
	for _, file := range left {
		testkit.Must(t, os.MkdirAll(filepath.Dir(file), 0o700))
		testkit.Must(t, os.WriteFile(file, nil, 0o600))
	}
	nodetest.Open(t, s, dir, nodetest.NoBallast, fold.Artifacts())
	for _, file := range left {
		if _, err := os.Stat(file); !os.IsNotExist(err) {
			t.Errorf("%s is still there: %v", file, err)
		}
	}
}

// An overwritten revision may hide an atomic batch, so the node holds the backlog after it for one commit.
func TestAHeldBacklogFollowsTheBudget(t *testing.T) {
	t.Parallel()
	s, dir := natstest.New(t), t.TempDir()
	db := nodetest.Open(t, s, dir, nodetest.Create, nodetest.NoBallast)
	putSites(t, db, 0)
	testkit.Must(t, db.Close())
	js := testkit.Value(jetstream.New(nodetest.Connect(t, s)))
	for i := range 81 {
		testkit.Value(js.Publish(testkit.Context(t), fmt.Sprint("$KV.test.other.", i%80), make([]byte, 100<<10)))
	}

	largest := 0
	db = nodetest.Open(t, s, dir, nodetest.NoBallast, budgetOf(16), func(c *fold.Config) {
		c.Events.Flushed = func(f runtime.Flushed) { largest = max(largest, f.Bytes) }
	})
	testkit.Must(t, db.WaitHydrated(testkit.Context(t)))
	testkit.Must(t, db.Close())
	if largest == 0 || largest > 3<<20 {
		t.Errorf("the largest commit has %d bytes, want at most a hold of 2 MiB and one delivery", largest)
	}
}
