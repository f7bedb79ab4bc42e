package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/node/recovery"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/natskv"
)

func ordinaryFleet(t *testing.T) *lossFleet {
	f := newLossFleet(t, natskv.BucketConfig{}, natstest.Options{})
	f.set("old", "a.1", "a.2", "a.3", "b.1", "b.2", "b.3")
	return f
}

// change adds, changes and deletes a row of a tenant.
func (f *lossFleet) change(tenant string) {
	f.set("new", tenant+".new", tenant+".1")
	f.set("", tenant+".2")
}

func TestRecoverLeadsToTheFurthestNode(t *testing.T) {
	f := ordinaryFleet(t)
	stale, fresh := f.add("stale", ""), f.add("fresh", "")
	f.stop(stale)
	f.change("a")
	f.catchUp(fresh)
	f.recreate()
	f.set("later", "b.1")
	f.set("", "b.2")
	f.start(stale)

	f.wantNext(stale, fresh, "--force")
	holdsAll(t, f.expect(t, cli.ExitOK, "recover", fresh.dir, "--dry-run"),
		"Would write 4 changes", "route.a.new", "2 written after the loss", "Nothing was changed")
	holdsAll(t, f.expect(t, cli.ExitUsage, "recover", fresh.dir), "add --yes")
	if got := f.last(t); got != 2 {
		t.Fatalf("the bucket is at revision %d before the operator has agreed, want 2", got)
	}

	holdsAll(t, f.expect(t, cli.ExitOK, "recover", fresh.dir, "--yes"),
		"Wrote 4 changes", `Recovered: bucket "test" is followed by 2 nodes.`)
	f.wantRows(stale, fresh, f.add("pod", ""))
	f.recover(stale.dir, recovery.NotNeeded)
}

func TestRecoverWritesToARestoredBucketOnlyIfTheOperatorSaysSo(t *testing.T) {
	f := ordinaryFleet(t)
	f.raw(t, "other.revoked", "a key of no table")
	n := f.add("n", "")
	restore := f.backUp()
	f.change("a")
	f.remove(t, "other.revoked")
	f.catchUp(n)
	restore()

	obstacles := f.wantRefusal(n.dir, []string{"--force"}, "restored")
	holdsAll(t, obstacles[0].Hint, "--write-back", "#roll-back-on-purpose")

	answer := func(text string) result {
		p := &program{keyboard: strings.NewReader(text)}
		return runProgram(t, p, nil, []string{"recover", n.dir, "--yes", "--server", f.srv.URL()})
	}
	before := f.last(t)
	if r := answer("n\n"); r.code != cli.ExitFailed || f.last(t) != before || !strings.Contains(r.err, "on purpose") {
		t.Fatalf("after a no, got %+v and %d writes, want a question, a failure and none", r, f.last(t)-before)
	}
	if r := answer("y\n"); r.code != cli.ExitOK {
		t.Fatalf("after a yes, got %+v, want success", r)
	}

	f.wantRows(n)
	if e := f.entry(t, "other.revoked"); !e.Op.Removes() {
		t.Errorf("the key of no table has the operation %v, want a delete", e.Op)
	}
}

func TestRecoverRemembersANodeThatIsShutDownBetweenTwoRuns(t *testing.T) {
	testkit.Long(t)
	f := ordinaryFleet(t)
	f.set("old", "c.1")
	a, b, wide := f.add("a", "a"), f.add("b", "b"), f.add("wide", "")
	f.stop(wide)
	f.change("a")
	f.change("b")
	f.catchUp(a, b)
	f.recreate()
	f.start(wide)

	// The witnesses of a and b have received all that the wide node has missed.
	f.wantNext(wide, a)
	f.wantNext(a, b)
	f.stop(a)
	f.recover(b.dir, recovery.Recovered)
	f.wantRows(b, wide)

	f.start(a)
	f.recover(a.dir, recovery.Recovered)
	f.wantRows(a)
}

func TestRecoverFinishesWithoutASourceThatIsDone(t *testing.T) {
	testkit.Long(t)
	f := ordinaryFleet(t)
	stale, a, b := f.add("stale", "a"), f.add("a", "a"), f.add("b", "b")
	f.stop(stale)
	f.change("a")
	f.catchUp(a, b)
	f.recreate()

	f.wantNext(a, b)
	f.expect(t, cli.ExitOK, "restore-bucket", b.dir, "--yes")
	f.stop(a)
	f.stop(b)
	f.start(stale)
	f.wantRefusal(stale.dir, nil, "missing_nodes")
	f.recover(stale.dir, recovery.Recovered, "--force")
	f.wantRows(stale)
}

// The permit leaves out the scope of a node that is gone, since the bucket may have evicted its rows.
func TestRecoverLeavesTheKeysOfAGoneSourceAloneAfterThePermit(t *testing.T) {
	testkit.Long(t)
	f := ordinaryFleet(t)
	stale, a, b := f.add("stale", "a"), f.add("a", "a"), f.add("b", "b")
	f.stop(stale)
	f.change("a")
	f.catchUp(a, b)
	f.config.MaxBytes = 1 << 20
	f.config.DiscardOld = true
	f.recreate()
	f.set("later", "b.1", "b.1")

	f.wantNext(a, b)
	f.stop(a)
	holdsAll(t, fmt.Sprint(f.recover(b.dir, recovery.Recovered).Notes), "only the scopes of the running nodes")

	f.start(stale)
	if r := f.recover(stale.dir, recovery.Recovered); r.Written > 0 {
		t.Errorf("the older node has written %d changes, want none", r.Written)
	}
	f.wantRows(stale, b)
}

func TestRecoverNoticesThatASecondRestoreHasUndoneAShare(t *testing.T) {
	testkit.Long(t)
	disk := t.TempDir()
	f := newLossFleet(t, natskv.BucketConfig{}, natstest.Options{StoreDir: disk})
	f.set("old", "a.1", "a.2", "a.3", "b.1", "b.2", "b.3")
	restore := f.copyFiles(disk)
	a, b := f.add("a", "a"), f.add("b", "b")
	f.change("a")
	f.change("b")
	f.catchUp(a, b)
	restore()

	f.wantNext(a, b, "--write-back", "--force")
	f.stop(a)
	restore()
	f.set("later", "c.1", "c.2", "c.3", "c.4")

	obstacles := f.recover(b.dir, recovery.Refused, "--write-back").Obstacles
	holdsAll(t, obstacles[0].Text, "which no longer wait: a")
	f.start(a)
	f.wantNext(b, a, "--write-back", "--force")
	f.recover(a.dir, recovery.Recovered, "--write-back")
	f.wantRows(a, b)
}

func TestRecoverTellsWritersFromAnOlderStore(t *testing.T) {
	testkit.Long(t)
	f := ordinaryFleet(t)
	stale, fresh := f.add("stale", ""), f.add("fresh", "")
	f.stop(stale)
	f.change("a")
	f.catchUp(fresh)
	f.recreate()

	f.set("old", "b.1", "a.1")
	f.recover(fresh.dir, recovery.DryRun, "--dry-run")
	f.expect(t, cli.ExitOK, "restore-bucket", stale.dir, "--keep-later", "--yes")
	f.wantRefusal(fresh.dir, nil, "older_store")
}

func TestRecoverNamesANodeThatWouldLoseAllItsRows(t *testing.T) {
	testkit.Long(t)
	f := ordinaryFleet(t)
	stale, wide := f.add("stale", "a"), f.add("wide", "")
	f.stop(stale)
	f.set("", "a.1", "a.2", "a.3")
	f.catchUp(wide)
	f.recreate()
	f.start(stale)

	r := f.recover(wide.dir, recovery.Refused)
	if o := r.Obstacles[0]; o.Reason != "held_nodes" || !strings.HasSuffix(o.Text, ": stale") || !r.Permitted {
		t.Fatalf("got %+v, want a permit and the stale node as held", r)
	}
	f.expect(t, cli.ExitOK, "adopt-log", stale.dir, "--force", "--yes")
	f.recover(wide.dir, recovery.NotNeeded)
	f.wantRows(stale, wide)
}

func TestRecoverRefusesIfANodeThatIsDownMayBeFurther(t *testing.T) {
	testkit.Long(t)
	f := ordinaryFleet(t)
	a, b, wide := f.add("a", "a"), f.add("b", "b"), f.add("wide", "")
	f.stop(wide)
	f.change("a")
	f.change("b")
	f.catchUp(a, b)
	f.stop(a)
	f.recreate()
	f.start(wide)

	obstacles := f.wantRefusal(wide.dir, nil, "not_following")
	holdsAll(t, obstacles[0].Text, "b at 12, wide at 6", "last write was at 2")
	f.wantNext(b, wide)

	// This node is as far as the witness.
	f.start(a)
	f.recover(a.dir, recovery.Recovered)
	f.wantRows(a, b, wide)
}

func TestRecoverDoesNotTrustANodeThatWasCutOff(t *testing.T) {
	testkit.Long(t)
	f := ordinaryFleet(t)
	relay := natstest.NewRelay(t, f.srv.Addr())
	cutOff := &lossNode{name: "cut-off", dir: t.TempDir(), url: relay.URL()}
	f.start(cutOff)
	fresh := f.add("fresh", "")

	relay.Set(natstest.Refusing)
	testkit.Must(t, f.srv.DropClients())
	testkit.Retry(t, func() error { return f.js.Conn().Flush() })
	f.change("a")
	f.catchUp(fresh)
	f.stop(fresh)
	f.recreate()
	relay.Set(natstest.Carrying)

	testkit.Eventually(t, "the node stops", func() bool { return cutOff.db.Err() != nil })
	f.wantRefusal(cutOff.dir, nil, "not_following")

	out := f.expect(t, cli.ExitOK, "recover", cutOff.dir, "--yes", "--force")
	holdsAll(t, out, "because of --force, although this node was out of touch with NATS")
}

func TestRecoverNeedsNoFlagAfterNATSHasLostItsDisk(t *testing.T) {
	testkit.Long(t)
	disk := t.TempDir()
	f := newLossFleet(t, natskv.BucketConfig{}, natstest.Options{StoreDir: disk})
	f.set("old", "a.1", "b.1")
	f.ok(t, "fence", "test", "first")
	n, other := f.add("n", ""), f.add("other", "a")

	f.srv.Stop()
	testkit.Must(t, os.RemoveAll(disk))
	testkit.Must(t, f.srv.Restart())
	testkit.Retry(t, func() error { return f.js.Conn().Flush() })
	f.create(t, f.config)

	r := f.recover(n.dir, recovery.Recovered)
	f.wantRows(n, other, f.add("pod", ""))
	if !slices.ContainsFunc(r.Notes, func(n recovery.Note) bool { return strings.Contains(n.Text, "had a fence") }) {
		t.Errorf("got the notes %+v, want one about the lost fence", r.Notes)
	}
}

func TestRecoverKeepsTheLastGoodValueOfAnotherNode(t *testing.T) {
	testkit.Long(t)
	f := ordinaryFleet(t)
	older := f.add("older", "")
	f.raw(t, "route.a.1", "\xff")
	f.stop(older) // otherwise it would pass the last good value on
	younger := f.add("younger", "")
	f.start(older)
	f.catchUp(older, younger)
	f.recreate()

	f.wantNext(younger, older, "--force")
	f.recover(older.dir, recovery.Recovered)
	f.wantRows(older, younger)
}

func TestRecoverWritesAValueThatOnlyAnotherProgramAccepts(t *testing.T) {
	testkit.Long(t)
	f := ordinaryFleet(t)
	rejectNew := fold.Derive(ft.RouteDesc, func(r *foldtestv1.Route) (bool, error) {
		if r.GetNodeId() == "new" {
			return false, fmt.Errorf("unknown node %q", r.GetNodeId())
		}
		return true, nil
	}).Option()
	earlier, later := f.add("earlier", "", rejectNew), f.add("later", "")
	f.change("a")
	f.catchUp(earlier, later)
	f.recreate()

	f.recover(earlier.dir, recovery.Recovered)
	f.wantRows(later)
}

func TestRecoverOnABucketThatHasEvicted(t *testing.T) {
	testkit.Long(t)
	f := newLossFleet(t, natskv.BucketConfig{MaxAge: 4 * time.Second}, natstest.Options{})
	keeper := f.add("keeper", "", fold.Artifacts())
	otherDir := t.TempDir()
	nodetest.Open(t, f.srv, otherDir, nodetest.NoBallast, fold.KeepEvictedRows(), fold.Join("other-tables", nil))
	f.set("evicted", "a.1", "a.2", "b.1")
	testkit.Eventually(t, "the bucket evicts the rows", func() bool {
		return testkit.Value(f.bucket.Info(t.Context())).Messages == 0
	})

	f.set("new", "a.3")
	younger := f.add("younger", "")
	f.expect(t, cli.ExitOK, "wait", "--bucket", "test")
	f.config.MaxAge = time.Hour
	f.recreate()

	f.recover(younger.dir, recovery.Recovered) // a peer has handed it the evicted rows
	f.wantRows(keeper, younger)
}

// The refused repair records that the restored bucket has evicted, which must not empty the journal.
func TestANodeWithArtifactsKeepsItsJournalThroughALoss(t *testing.T) {
	f := newLossFleet(t, natskv.BucketConfig{MaxAge: time.Hour}, natstest.Options{})
	f.set("old", "a.1", "a.2")
	n := f.add("n", "", fold.Artifacts())
	f.set("", "a.2")
	f.catchUp(n)

	f.stop(n)
	f.recreate()
	f.set("later", "a.3")
	f.evict()
	f.start(n)
	testkit.Eventually(t, "the node stops", func() bool { return n.db.Err() != nil })
	holdsAll(t, f.on(t, "log", n.dir).out, "delete\troute.a.2")
}

func TestRecoverRefusesToOverfillABucketThatDiscards(t *testing.T) {
	testkit.Long(t)
	f := newLossFleet(t, natskv.BucketConfig{MaxBytes: 4 << 10, DiscardOld: true}, natstest.Options{})
	n := f.add("n", "")
	for i := range 100 {
		f.set("kept", fmt.Sprint("a.", i))
		f.catchUp(n)
	}
	f.recreate()

	hint := f.wantRefusal(n.dir, []string{"--force"}, "no_room")[0].Hint
	f.expect(t, cli.ExitOK, strings.Fields(printedCommands(hint)[0])[1:]...)
	f.recover(n.dir, recovery.Recovered)
	f.wantRows(n)
}

func TestRecoverRefusesTheSettingsThatNeedTheSeparateSteps(t *testing.T) {
	testkit.Long(t)
	f := ordinaryFleet(t)
	alone := t.TempDir()
	nodetest.Open(t, f.srv, alone, nodetest.NoBallast)
	first := f.add("first", "")
	f.stop(first)
	f.recreate()
	f.set("second", "a.1")
	second := f.add("second", "")
	f.recreate()

	force := []string{"--force"}
	f.wantRefusal(first.dir, force, "not_running")
	holdsAll(t, f.wantRefusal(alone, force, "no_join")[0].Hint, "#the-separate-steps")
	f.start(first)
	f.wantRefusal(second.dir, force, "other_bucket")
}

func TestRecoverNeedsOnlyTheRolesThatItNames(t *testing.T) {
	testkit.Long(t)
	users := func(o *server.Options) { addUsers(o, "", "owner", "owner,observer") }
	f := newLossFleet(t, natskv.BucketConfig{}, natstest.Options{Tune: users})
	f.set("old", "a.1")
	n := f.add("n", "")
	f.recreate()

	holdsAll(t, f.expectAs(t, "owner", cli.ExitFailed, "recover", n.dir, "--yes"), "--role owner,observer")
	holdsNone(t, f.expectAs(t, "owner,observer", cli.ExitOK, "recover", n.dir, "--yes"), "Permissions Violation")
	f.wantRows(n)
}

func TestBucketCheckReportsTheSurvivorOfAnEarlierBucket(t *testing.T) {
	f := ordinaryFleet(t)
	survivor := f.add("survivor", "")
	f.expect(t, cli.ExitOK, "bucket", "check", "test")

	f.recreate()
	testkit.Retry(t, func() error {
		if out := run(t, nil, "bucket", "check", "test", "--server", f.srv.URL()); out.code != cli.ExitFailed {
			return fmt.Errorf("got the exit code %d and %s%s, want 1", out.code, out.out, out.err)
		}
		return nil
	})
	holdsAll(t, f.expect(t, cli.ExitFailed, "bucket", "check", "test"), "re-created", "fold recover")

	f.recover(survivor.dir, recovery.Recovered)
	f.expect(t, cli.ExitOK, "bucket", "check", "test")
}
