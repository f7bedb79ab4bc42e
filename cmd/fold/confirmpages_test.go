package main

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/node/peers"
	"github.com/typedfold/fold/internal/node/recovery"
	"github.com/typedfold/fold/internal/sys/shell"
	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// This file tests the commands that release a new node which waits for rows, as its hint prints them.

// waitingNode is a new node whose Open runs in the background.
type waitingNode struct {
	*lossNode
	// hint is that of its status while it waited.
	hint string
	// opened is closed once Open has returned db and err.
	opened chan struct{}
	err    error
}

// addWaiting starts a node, and returns once its status says that it waits for a cause.
func (f *lossFleet) addWaiting(cause string, options ...fold.Option) *waitingNode {
	f.t.Helper()
	n := &waitingNode{lossNode: &lossNode{name: "the new node", dir: f.t.TempDir()}, opened: make(chan struct{})}
	ctx, cancel := context.WithCancel(testkit.Context(f.t))
	nc := nodetest.Connect(f.t, f.srv)
	options = append(options, nodetest.NoBallast, nodetest.Log(f.t))
	go func() {
		defer close(n.opened)
		options = append(options, fold.KeepEvictedRows())
		n.db, n.err = fold.Open(ctx, nc, n.dir, ft.Test, options...)
	}()
	f.t.Cleanup(func() {
		cancel()
		testkit.Receive(f.t, "Open returns", n.opened)
		f.stop(n.lossNode)
	})

	s := new(runtime.Status)
	testkit.Eventually(f.t, "the new node says that it waits for rows", func() bool {
		select {
		case <-n.opened:
			f.t.Fatalf("Open has returned with the error %v, want it to wait", n.err)
		default:
		}
		live, err := liveStatus(ctx, n.dir)
		if err == nil {
			s = live
		}
		return s.LacksRows != ""
	})
	if !strings.Contains(s.LacksRows, cause) || s.Ready() == nil {
		f.t.Fatalf("the node waits because %q, and Ready returns %v; want %q and an error",
			s.LacksRows, s.Ready(), cause)
	}
	n.hint = s.LacksRowsHint
	return n
}

// command returns the arguments of the command in the hint that begins with a text. dir replaces "$STORE".
func (n *waitingNode) command(t *testing.T, beginning, dir string) []string {
	t.Helper()
	at := strings.Index(n.hint, "`"+beginning)
	if at < 0 {
		t.Fatalf("the hint is %q, want a command that begins with %s", n.hint, beginning)
	}
	args := hinted(t, n.hint[at:])
	if i := slices.Index(args, `"$STORE"`); i >= 0 {
		args[i] = dir
	}
	return args
}

// wantReleased checks that Open returns a ready node with the fleet's rows.
func (f *lossFleet) wantReleased(n *waitingNode) {
	f.t.Helper()
	testkit.Receive(f.t, "Open returns", n.opened)
	testkit.Must(f.t, n.err)
	testkit.Must(f.t, n.db.Status().Ready())
	f.wantRows(n.lossNode)
}

// markedFleet returns a bucket that has evicted two rows, and the stopped node that has marked them.
func markedFleet(t *testing.T) (*lossFleet, *lossNode) {
	f := newLossFleet(t, boundedConfig, natstest.Options{})
	f.set("evicted", "a.1", "a.2")
	keeper := f.add("keeper", "")
	f.evict()
	f.set("later", "b.1")
	f.catchUp(keeper)
	f.stop(keeper)

	f.start(keeper) // so that it reads the bucket's state at once
	testkit.Eventually(t, "the node has written a marker", func() bool { return len(f.markedTables()) > 0 })
	f.stop(keeper)
	return f, keeper
}

func (f *lossFleet) markedTables() []string {
	ctx := testkit.Context(f.t)
	return testkit.Value(peers.ReadMarked(ctx, f.js, testkit.Value(f.bucket.Info(ctx)))).Tables
}

const nobodyOffers = "no running node offers"

func TestConfirmOfABucketReleasesAWaitingNodeWithoutTheRows(t *testing.T) {
	f, _ := markedFleet(t)
	n := f.addWaiting(nobodyOffers)
	holdsAll(t, f.on(t, "status", n.dir).out, nobodyOffers, "`fold confirm --bucket test`")

	giveUp := n.command(t, "fold confirm --bucket", "")
	holdsAll(t, f.expect(t, cli.ExitUsage, giveUp...), "This gives up", "route.*.*", "add --yes")
	holdsAll(t, f.expect(t, cli.ExitOK, append(giveUp, "--dry-run")...), "This gives up", "up to revision 3")
	if got, want := f.markedTables(), []string{"route.*.*"}; !slices.Equal(got, want) {
		t.Fatalf("before the operator has agreed, new nodes wait for %q, want %q", got, want)
	}

	holdsAll(t, f.expect(t, cli.ExitOK, append(giveUp, "--yes")...), "Gave up")
	f.rows = map[string]string{"b.1": "later"}
	f.wantReleased(n)

	// The node keeps its record of what it lacks, but reports no problem until fold confirm ends that too.
	if s := n.db.Status(); s.Owed == "" || !s.RoutineAudit {
		t.Errorf("got the pending audit %q, routine: %t; want a routine one", s.Owed, s.RoutineAudit)
	}
	f.expect(t, cli.ExitOK, "confirm", n.dir, "--yes")
	f.wantNoDoubt(n.lossNode, f.add("next", ""))
	holdsAll(t, f.expect(t, cli.ExitFailed, append(giveUp, "--yes")...), "no node has recorded")
}

// wantNoDoubt waits until the nodes have no doubt, and checks their rows.
func (f *lossFleet) wantNoDoubt(nodes ...*lossNode) {
	f.t.Helper()
	for _, n := range nodes {
		testkit.Eventually(f.t, n.name+" has no doubt", func() bool {
			s := n.db.Status()
			return s.Unconfirmed == 0 && s.Owed == ""
		})
	}
	f.wantRows(nodes...)
}

func TestConfirmOfAStoppedStoreServesItsRowsToAWaitingNode(t *testing.T) {
	for name, isExpired := range map[string]bool{"that could resume": false, "whose cursor has expired": true} {
		t.Run(name, func(t *testing.T) {
			f, keeper := markedFleet(t)
			if isExpired {
				f.set("lost", "lost.1")
				delete(f.rows, "lost.1")
				f.evict()
			}
			f.set("newer", "a.2", "b.2")
			n := f.addWaiting(nobodyOffers)

			confirm := n.command(t, `fold confirm "$STORE"`, keeper.dir)
			holdsAll(t, f.expect(t, cli.ExitOK, append(confirm, "--yes")...), "Declared", "the other nodes follow")
			f.wantReleased(n)
			next := f.add("next", "")
			f.wantRows(next)
			for _, s := range []runtime.Status{n.db.Status(), next.db.Status()} {
				keepsGaps := s.Owed != ""
				if s.Unconfirmed != 0 || keepsGaps != isExpired || keepsGaps != s.RoutineAudit {
					t.Errorf("got %d unconfirmed rows and the audit %q, routine: %t; "+
						"want a routine one only after an expiry",
						s.Unconfirmed, s.Owed, s.RoutineAudit)
				}
			}
		})
	}
}

func TestConfirmWarnsOfNodesThatAreNotInTheRoster(t *testing.T) {
	f, keeper := markedFleet(t)
	holdsNone(t, f.expect(t, cli.ExitOK, "confirm", keeper.dir, "--dry-run"), "not compared")

	// A node that has not joined still uses the roster for its markers.
	options := []fold.Option{nodetest.NoBallast, nodetest.Log(t), fold.KeepEvictedRows()}
	db := testkit.Value(fold.Open(testkit.Context(t), nodetest.Connect(t, f.srv), keeper.dir, ft.Test, options...))
	defer func() { testkit.Must(t, db.Close()) }()
	holdsAll(t, f.expect(t, cli.ExitOK, "confirm", keeper.dir, "--dry-run"), "not compared", "fold.Join")
}

func TestConfirmOfARunningNodeLetsTheOthersTakeItsRows(t *testing.T) {
	f, chosen := markedFleet(t)
	f.start(chosen)
	other := f.add("other", "")
	f.stop(other)

	// Only the chosen node sees the first changes, and no node the last.
	f.set("seen", "a.1", "c.1")
	f.set("", "a.2")
	f.catchUp(chosen)
	f.stop(chosen)
	f.set("lost", "lost.1")
	delete(f.rows, "lost.1")
	f.evict()
	f.set("later", "b.2")
	for _, n := range []*lossNode{chosen, other} {
		f.start(n)
		testkit.Eventually(t, n.name+" is live and has unconfirmed rows", func() bool {
			s := n.db.Status()
			return s.Unconfirmed > 0 && s.State == runtime.StateLive && !s.CatchingUp && s.Applied >= s.Head
		})
	}

	status := f.on(t, "status", chosen.dir).out
	holdsAll(t, status, "fold confirm "+shell.Path(chosen.dir))
	holdsAll(t, f.expect(t, cli.ExitOK, "confirm", chosen.dir, "--yes"), "Declared", "from revision 7")
	if s := chosen.db.Status(); s.Unconfirmed != 0 || s.Owed != "" {
		t.Errorf("got %d unconfirmed rows and the audit %q after the command, want neither", s.Unconfirmed, s.Owed)
	}
	f.wantNoDoubt(chosen, other, f.add("next", ""))
}

func TestRecoverReleasesANodeThatWaitsOnARecreatedBucket(t *testing.T) {
	f := newLossFleet(t, natskv.BucketConfig{}, natstest.Options{})
	f.set("old", "a.1", "a.2")
	survivor := f.add("survivor", "")
	f.recreate()
	testkit.Eventually(t, "the node answers that it holds the rows", f.isHeld)
	n := f.addWaiting("holds the rows of the earlier one")

	holdsAll(t, f.expect(t, cli.ExitOK, append(n.command(t, "fold recover", survivor.dir), "--yes")...), "Recovered")
	f.wantReleased(n)
}

// isHeld reports whether a running node answers that it has the rows of an earlier bucket.
func (f *lossFleet) isHeld() bool {
	return peers.CheckNoSurvivor(testkit.Context(f.t), f.js, "test", peers.Domains{}, 0) != nil
}

func TestAStragglerHoldsNoNewNodeBackAfterARecovery(t *testing.T) {
	f := newLossFleet(t, natskv.BucketConfig{}, natstest.Options{})
	f.set("old", "a.1", "a.2")
	source := f.add("source", "")
	f.recreate()
	f.recover(source.dir, recovery.Recovered)

	// This stands for a node that has not obeyed the permit, and still holds the rows of the earlier bucket.
	nc := nodetest.Connect(t, f.srv)
	testkit.Value(nc.Subscribe(natsperm.SurvivorAsk("test"), func(m *nats.Msg) { _ = m.Respond(nil) }))
	testkit.Must(t, nc.Flush())
	if !f.isHeld() {
		t.Fatal("no node answers as a survivor, want the straggler")
	}
	f.wantRows(f.add("new", ""))
}
