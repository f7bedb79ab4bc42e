package owners

import (
	"bufio"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// Tests on real time wait for these TTLs, so they are short.
const (
	sessionTTL = 3 * time.Second
	termTTL    = time.Second
)

func openBucket(t *testing.T, url, name string, cfg natskv.BucketConfig, options ...nats.Option) *natskv.Bucket {
	t.Helper()
	nc := testkit.Value(natstest.Connect(url, append(options, nats.MaxReconnects(-1), nats.ReconnectWait(100*time.Millisecond))...))
	t.Cleanup(nc.Close)
	return testkit.Value(natskv.Open(testkit.Context(t), testkit.Value(jetstream.New(nc)), name, cfg))
}

const childURL = "OWNER_OF_ROWS_AT"

var ownedRows = flag.Int("fold.rows", 2_000, "how many rows the owner in TestKilledOwner has")

// A process is the only owner and the first cleaner. Its rows go after it is killed.
func TestKilledOwner(t *testing.T) {
	testkit.Long(t)
	childRows := *ownedRows
	if url := os.Getenv(childURL); url != "" {
		startNode(t, openBucket(t, url, "tunnels", natskv.BucketConfig{})).own("a", childRows, sessionTTL)
		fmt.Println("registered")
		_, _ = os.Stdin.Read(make([]byte, 1)) // ends with the parent
		return
	}
	t.Parallel()
	server := natstest.New(t)
	child := exec.CommandContext(testkit.Context(t), os.Args[0], "-test.run=^TestKilledOwner$", fmt.Sprint("-fold.rows=", childRows))
	child.Env = append(os.Environ(), childURL+"="+server.URL())
	testkit.Value(child.StdinPipe())
	out := bufio.NewScanner(testkit.Value(child.StdoutPipe()))
	testkit.Must(t, child.Start())
	defer func() { _, _ = child.Process.Kill(), child.Wait() }()
	if !out.Scan() || out.Text() != "registered" {
		t.Fatalf("the owner printed %q", out.Text())
	}
	b := openBucket(t, server.URL(), "tunnels", natskv.BucketConfig{})
	reader := startNode(t, b)
	testkit.Must(t, reader.WaitApplied(testkit.Context(t), runtime.Seq(uint64(childRows))))

	testkit.Must(t, child.Process.Kill())
	killed := time.Now()
	testkit.Must(t, reader.WaitApplied(testkit.Context(t), runtime.Seq(2*uint64(childRows))))
	testkit.Eventually(t, "the rows go", func() bool { return reader.rows() == 0 })
	t.Logf("%d rows were gone %v after the kill; the TTL is %v", childRows, time.Since(killed), sessionTTL)
}

// The owner is the first cleaner. The outage is longer than its TTL.
func TestRowsSurviveARestartOfTheServer(t *testing.T) {
	onVirtualServer(t, func(t *testing.T, s *virtualServer) {
		const rows = 100
		owning := startNode(t, s.open("tunnels", natskv.BucketConfig{}))
		owning.own("a", rows, sessionTTL)
		b := s.open("tunnels", natskv.BucketConfig{})
		reader := startNode(t, b)
		reader.wantRows(time.Second, rows)

		s.Stop()
		time.Sleep(sessionTTL + time.Second)
		testkit.Must(t, s.Restart())
		time.Sleep(10 * sessionTTL)
		if last := testkit.Value(b.Info(testkit.Context(t))).Last; last != rows || reader.rows() != rows {
			t.Fatalf("after an outage the bucket is at revision %d, with %d rows", last, reader.rows())
		}

		owning.down.Store(true)
		testkit.Eventually(t, "the rows go", func() bool { return reader.rows() == 0 })
	})
}

func TestServersRunSessionsAndElections(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		p := natstest.NewProcess(t, v, "")
		start := func(name string) *node { return startNode(t, openBucket(t, p.URL(), name, natskv.BucketConfig{})) }
		a, b := start("tunnels"), start("tunnels")
		first := a.own("a", 3, sessionTTL)
		b.own("b", 2, sessionTTL)
		testkit.Eventually(t, "the rows arrive", func() bool { return a.rows() == 5 })

		nc := testkit.Value(p.Connect())
		defer nc.Close()
		b.down.Store(true)
		testkit.Must(t, testkit.Value(jetstream.New(nc)).DeleteStream(testkit.Context(t), "KV_tunnels-owners"))
		testkit.Eventually(t, "only the live owner's rows are left", func() bool { return first.restored.Load() > 0 && a.rows() == 3 })
		testkit.Must(t, first.Close(testkit.Context(t)))
		testkit.Eventually(t, "the rows go", func() bool { return a.rows() == 0 })

		c := start("control")
		old, err := c.Campaign(testkit.Context(t), termTTL)
		if !v.AtLeast(12) {
			wantRefusal(t, err, "AtomicPublish")
			return
		}
		testkit.Must(t, errors.Join(err, c.write(old)))
		old.Resign()
		testkit.Must(t, c.write(testkit.Value(c.Campaign(testkit.Context(t), termTTL))))
		wantFencedOut(t, c.write(old))
	})
}

// On one server a fenced update expects the revision of the process's last write instead of the fence record's.
func TestClaimIsNoWriteOfTheOldTerm(t *testing.T) {
	ctx, b := testkit.Context(t), openBucket(t, natstest.New(t).URL(), "control", natskv.BucketConfig{})
	testkit.Value(b.ReplaceFence(ctx, "a", 0))
	old := testkit.Value(b.FenceRecord(ctx)).Revision
	testkit.Value(b.ReplaceFence(ctx, "b", old))
	if _, err := b.Create(ctx, "row", nil, kv.PutOptions{Fence: old}); !errors.Is(err, kv.ErrFenceMoved) {
		t.Errorf("a write under the old record: %v", err)
	}
	for _, late := range []uint64{0, old} {
		if _, err := b.ReplaceFence(ctx, "c", late); !errors.Is(err, kv.ErrFenceMoved) || testkit.Value(b.FenceRecord(ctx)).Token != "b" {
			t.Errorf("a claim after revision %d: %v", late, err)
		}
	}
}

// The owner writes through a mirror, and a node of the origin cleans up after it. Both name a JetStream domain.
func TestSessionThroughAMirrorInADomain(t *testing.T) {
	onVirtualServer(t, func(t *testing.T, s *virtualServer) {
		ctx := testkit.Context(t)
		js := testkit.Value(jetstream.NewWithDomain(s.jetStream().Conn(), "hub"))
		origin := startNode(t, testkit.Value(natskv.Open(ctx, js, "tunnels", natskv.BucketConfig{})))
		testkit.Value(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "edge", Mirror: &jetstream.StreamSource{Name: "tunnels"}}))
		edge := startNode(t, testkit.Value(natskv.Bind(ctx, js, "edge", natskv.BucketConfig{})), runtime.Options{Bucket: "tunnels"})
		own := func(name string) *runtime.Session {
			session := testkit.Value(edge.OpenSession(ctx, sessionTTL, nil))
			testkit.Value(ownedv1fold.NewTunnelWriter(edge.bucket, session, runtime.WithLogicalBucket("tunnels")).Put(ctx, tunnel(name, 0)))
			return session
		}
		closed := own("closed")
		own("dead")
		testkit.Eventually(t, "the rows arrive", func() bool { return origin.rows() == 2 })
		testkit.Must(t, closed.Close(ctx))
		testkit.Eventually(t, "the closed session's row goes", func() bool { return origin.rows() == 1 })
		edge.down.Store(true)
		testkit.Eventually(t, "the dead session's row goes", func() bool { return origin.rows() == 0 })
		if _, err := js.Stream(ctx, "KV_edge-owners"); !errors.Is(err, jetstream.ErrStreamNotFound) {
			t.Errorf("heartbeats beside the mirror: %v", err)
		}
	})
}
