package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/node/recovery"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestRecoverAcceptsOnlyTheNamedRisk(t *testing.T) {
	f := ordinaryFleet(t)
	n := f.add("n", "")
	restore := f.backUp()
	f.set("", "a.1", "a.2", "a.3", "b.1")
	f.catchUp(n)
	restore()

	obstacles := f.wantRefusal(n.dir, []string{"--write-back", "--force=missing_nodes,compacted"}, "mass_delete")
	holdsAll(t, obstacles[0].Hint, "add --force=mass_delete")
	holdsAll(t, f.expect(t, cli.ExitUsage, "recover", n.dir, "--force=all_of_it"), "mass_delete, missing_nodes")
	f.recover(n.dir, recovery.Recovered, "--write-back", "--force=mass_delete")
	f.wantRows(n)
}

func TestRecoverRefusesAKeyThatItMayHaveDeleted(t *testing.T) {
	f := ordinaryFleet(t)
	n := f.add("n", "")
	restore := f.backUp()
	f.set("", "a.1")
	f.catchUp(n)
	f.raw(t, "route.a.1", "\xff")
	f.catchUp(n)
	restore()
	f.wantRefusal(n.dir, []string{"--write-back", "--force"}, "unsure_keys")
}

func TestRecoverRefusesIfEachNodeServesARowThatTheOtherLacks(t *testing.T) {
	rejecting := func(nodeID string) fold.Option {
		return fold.Derive(ft.RouteDesc, func(r *foldtestv1.Route) (bool, error) {
			if r.GetNodeId() == nodeID {
				return false, fmt.Errorf("unknown node %q", nodeID)
			}
			return true, nil
		}).Option()
	}
	f := ordinaryFleet(t)
	one, other := f.add("one", "", rejecting("x")), f.add("other", "", rejecting("y"))
	f.set("x", "a.1")
	f.set("y", "a.2")
	f.catchUp(one, other)
	f.raw(t, "route.a.1", "\xff")
	f.raw(t, "route.a.2", "\xff")
	f.catchUp(one, other)
	f.recreate()
	f.wantRefusal(one.dir, nil, "rejected_values")
}

func TestRecoverRefusesABucketThatWasCompactedSince(t *testing.T) {
	f := ordinaryFleet(t)
	n := f.add("n", "")
	f.config.Storage = jetstream.MemoryStorage // a single file can't be compacted
	f.recreate()
	f.set("", "a.1")
	f.set("later", "b.1")
	testkit.Eventually(t, "the marker is old enough", func() bool {
		return time.Since(time.Unix(0, f.entry(t, "route.a.1").UnixNano)) > 5*time.Second
	})
	f.expect(t, cli.ExitOK, "bucket", "compact", "test", "--older-than", "4s", "--yes")
	f.wantRefusal(n.dir, nil, "compacted")
}

func TestTheDryRunFindsABucketWithoutTTLs(t *testing.T) {
	f := newLossFleet(t, natskv.BucketConfig{MessageTTL: natskv.Required}, natstest.Options{})
	n := f.add("n", "")
	testkit.Eventually(t, "the node knows that no row expired during its load", func() bool {
		return n.db.Status().Owed == ""
	})
	route := &foldtestv1.Route{Tenant: "a", Domain: "1"}
	testkit.Value(n.db.With(fold.WithTTL(time.Hour)).Route.Put(t.Context(), route))
	f.config.MessageTTL = natskv.Off
	f.recreate()

	hint := f.wantRefusal(n.dir, []string{"--dry-run", "--force"}, "no_ttls")[0].Hint
	f.expect(t, cli.ExitOK, strings.Fields(printedCommands(hint)[0])[1:]...)
	f.recover(n.dir, recovery.Recovered)
}

func TestRecoverWritesNoPermitThatItsNodeWouldIgnore(t *testing.T) {
	f := ordinaryFleet(t)
	n := f.add("n", "")
	f.recreate()

	// The server's clock has been set back by an hour.
	log := testkit.Value(f.bucket.Info(t.Context())).Created.UnixNano()
	used := fmt.Sprintf(`{"to_log":"%d","server_time":"%d"}`, log, time.Now().Add(time.Hour).UnixNano())
	testkit.Must(t, os.WriteFile(filepath.Join(n.dir, layout.UsedPermitFile), []byte(used), 0o600))
	if r := f.recover(n.dir, recovery.Refused); r.Obstacles[0].Reason != "indistinct" || r.Permitted {
		t.Errorf("got %+v, want the reason indistinct and no permit", r)
	}
}

// slowOperator agrees to the command's question after something has happened.
type slowOperator struct {
	io.Reader
	meanwhile func()
}

func (o slowOperator) Read(p []byte) (int, error) {
	o.meanwhile()
	return o.Reader.Read(p)
}

func (f *lossFleet) recoverAfter(n *lossNode, meanwhile func()) result {
	p := &program{keyboard: slowOperator{strings.NewReader("y\n"), sync.OnceFunc(meanwhile)}}
	return runProgram(f.t, p, nil, []string{"recover", n.dir, "--server", f.srv.URL()})
}

func TestRecoverComparesAgainAfterAConflict(t *testing.T) {
	f := ordinaryFleet(t)
	n := f.add("n", "")
	restore := f.backUp()
	f.set("new", "a.1")
	f.catchUp(n)
	restore()

	r := f.recoverAfter(n, func() { // as a max age would
		stream := testkit.Value(f.js.Stream(t.Context(), "KV_test"))
		testkit.Must(t, stream.Purge(t.Context(), jetstream.WithPurgeSubject("$KV.test.route.a.1")))
	})
	if r.code != cli.ExitOK {
		t.Fatalf("got %+v, want success", r)
	}
	f.wantRows(n)
}

func TestRecoverStopsIfTheBucketIsLostAgain(t *testing.T) {
	f := ordinaryFleet(t)
	n := f.add("n", "")
	f.recreate()
	if r := f.recoverAfter(n, f.recreate); r.code != cli.ExitFailed || n.db.Err() == nil {
		t.Fatalf("got %+v and the node's error %v, want a failure and a node that stays stopped", r, n.db.Err())
	}
	f.recover(n.dir, recovery.Recovered)
	f.wantRows(n)
}

// A tool that listens to all subjects makes the nodes wait for answers when they ask their peers for evicted rows.
func TestRecoverEndsOnceTheNodesHaveAskedTheirPeers(t *testing.T) {
	testkit.Long(t)
	f := newLossFleet(t, natskv.BucketConfig{MaxAge: time.Hour}, natstest.Options{})
	nodes := []*lossNode{f.add("a", ""), f.add("b", "")}
	f.set("old", "a.1", "a.2")
	f.catchUp(nodes...)
	f.recreate()
	f.set("later", "a.3", "a.3")
	f.evict()
	testkit.Value(f.js.Conn().SubscribeSync(">"))

	r := f.recover(nodes[0].dir, recovery.Recovered, "--force")
	for _, n := range nodes {
		if err := n.db.Status().Ready(); err != nil {
			t.Errorf("node %s is not ready: %v; the command's notes are %v", n.name, err, r.Notes)
		}
	}
}
