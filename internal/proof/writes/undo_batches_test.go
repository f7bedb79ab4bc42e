package writes

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	gatewayv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/gateway/v1"
	gw "github.com/typedfold/fold/internal/testkit/foldtest/gen/gateway/v1/gatewayv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// writeBatch is write in one batch, to which more may add operations. It returns the batch's revision.
func (n *undoNode) writeBatch(routes string, more ...func(*runtime.Batch)) runtime.Seq {
	n.t.Helper()
	b, w := runtime.NewBatch(n.log), ft.NewRouteWriter(n.log)
	for r := range strings.FieldsSeq(routes) {
		if domain, node, _ := strings.Cut(r, "="); node == "" {
			w.DeleteIn(b, ft.RouteKey{Tenant: "t", Domain: domain})
		} else {
			w.PutIn(b, rig.Route("t", domain, node))
		}
	}
	for _, add := range more {
		add(b)
	}
	testkit.Must(n.t, b.Commit(testkit.Context(n.t)))
	return runtime.Seq(b.Revision().Seq())
}

// batch is writeBatch, and waits for the node.
func (n *undoNode) batch(routes string, more ...func(*runtime.Batch)) runtime.Seq {
	n.t.Helper()
	n.writeBatch(routes, more...)
	return n.applied()
}

// leaves checks that a revert leaves a batch for a reason, and the rows that the node then reads.
func (n *undoNode) leaves(o runtime.RevertOptions, batch runtime.Seq, why, want string) runtime.Reverted[ft.RouteKey] {
	n.t.Helper()
	r, err := n.Routes.Revert(testkit.Context(n.t), ft.RouteAll(), o)
	n.applied()
	isNamed := len(r.Batches) > 0 && r.Batches[0] == batch && strings.Contains(fmt.Sprint(err), why)
	if got := n.rows(); !errors.Is(err, runtime.ErrRevertIncomplete) || !isNamed || got != want {
		n.t.Fatalf("revert with %+v: rows %q, batches %v, error %v; want %q, batch %d and %q",
			o, got, r.Batches, err, want, batch, why)
	}
	return r
}

func accounts(t *testing.T) (n *undoNode, before runtime.Seq) {
	n = newUndoNode(t, rig.Backends[0], kvtest.Limits{}).start()
	return n, n.set("a=5", "b=5", "c=5")
}

func TestRevertUndoesABatchAsABatch(t *testing.T) {
	n, _ := accounts(t)
	bad := n.batch("a=2 b= d=3")
	n.set("c=6")
	r := n.revert(runtime.RevertOptions{Batch: bad - 1}, "a=5 b=5 c=6")

	var batches []runtime.Seq
	for _, c := range rig.Collect(t, n.Routes.Log(testkit.Context(t), ft.RouteAll(), time.Time{})) {
		batches = append(batches, c.Batch)
	}
	rig.WantText(t, "the batches of the changes", batches, "[0 0 0 6 6 6 0 10 10 10]")

	n.revert(runtime.RevertOptions{Batch: bad}, "a=5 b=5 c=6") // a second run has nothing to do
	n.revert(runtime.RevertOptions{Batch: r.Last}, "a=2 c=6 d=3")
	n.refuses(runtime.RevertOptions{Batch: bad + 1}, "batch with revision 7")
}

func TestRevertLeavesABatchThatItWouldTear(t *testing.T) {
	n, before := accounts(t)
	bad := n.batch("a=2 b=8")
	n.leaves(rig.ToRevision(bad-1), bad, "must begin at revision 3", "a=2 b=8 c=5")
	n.leaves(runtime.RevertOptions{ToRevision: before, Until: bad - 1}, bad, "must end at revision 5", "a=2 b=8 c=5")

	until := n.set("d=1")
	n.batch("b=5 c=8") // b has its first value again, but the money has moved on
	n.leaves(runtime.RevertOptions{Batch: bad}, bad, "written later, in batch 8", "a=2 b=5 c=8 d=1")
	r := n.leaves(runtime.RevertOptions{ToRevision: before, Until: until}, bad, "written later", "a=2 b=5 c=8")
	rig.WantText(t, "held", r.Held, "[route.t.a]")
	n.revert(runtime.RevertOptions{Batch: bad, Partial: true}, "a=5 b=5 c=8")
}

func TestRevertLeavesABatchWithAnotherTable(t *testing.T) {
	n, before := accounts(t)
	settings := func(b *runtime.Batch) { ft.NewSettingsWriter(n.log).PutIn(b, &foldtestv1.Settings{}) }
	n.leaves(rig.ToRevision(before), n.batch("a=2", settings), `"settings" is not selected`, "a=2 b=5 c=5")

	before = n.applied()
	n.batch("a=3", settings) // as a parent that serves as a lock
	n.batch("b=3", settings)
	n.revert(rig.ToRevision(before), "a=2 b=5 c=5")
}

func TestAWriteDuringARevertHoldsBackItsBatch(t *testing.T) {
	for _, at := range []kvtest.Point{kvtest.PointList, kvtest.PointWrite} {
		n, before := accounts(t)
		bad := n.batch("a=2 b=8")
		n.batch("c=2 d=3")
		n.log.Inject(kvtest.Fault{At: at, Do: func(*kvtest.Log) { n.write("b=9") }})
		r := n.leaves(rig.ToRevision(before), bad, "written later", "a=2 b=9 c=5")
		rig.WantText(t, "held and later", fmt.Sprint(r.Held, r.Later), "[route.t.a] [route.t.b]")
	}
}

func TestAPlanBindsNothing(t *testing.T) {
	n, before := accounts(t)
	ctx := testkit.Context(t)
	wanted := []*foldtestv1.Route{rig.Route("t", "a", "1"), rig.Route("t", "b", "1")}
	p, err := ft.NewRouteWriter(n.log).Plan(ctx, wanted)
	testkit.Must(t, err)
	until, err := p.Apply(ctx)
	if err != nil || !p.Atomic {
		t.Fatalf("apply: atomic is %v, error %v; want an atomic plan", p.Atomic, err)
	}
	n.set("b=2")
	n.revert(runtime.RevertOptions{ToRevision: before, Until: until}, "a=5 b=2 c=5")
}

func TestRowsOfSessionsBindNothing(t *testing.T) {
	n, _ := accounts(t)
	ctx := testkit.Context(t)
	b := runtime.NewBuilder(n.log, rig.OpenStore(t, n.backend, t.TempDir()), runtime.Options{Bucket: "names"})
	testkit.Value(gw.RegisterClaim(b))
	owner := testkit.Value(b.Start(ctx))
	defer func() { testkit.Must(t, owner.Close()) }()

	begun := make(chan struct{}, 1)
	session := testkit.Value(owner.StartSession(10*time.Minute, func(context.Context, *runtime.Session) error {
		begun <- struct{}{}
		return nil
	}))
	select {
	case <-begun:
	case <-ctx.Done():
		t.Fatal("the session has not begun")
	}
	claims := gw.NewClaimWriter(n.log, session, runtime.WithLogicalBucket("names"))
	bad := n.writeBatch("a=2 b=8", func(b *runtime.Batch) { claims.PutIn(b, &gatewayv1.Claim{Host: "a.example"}) })
	n.applied()
	n.revert(runtime.RevertOptions{Batch: bad}, "a=5 b=5 c=5")
}

func TestRevertOfAnEvictedBatch(t *testing.T) {
	n := newUndoNode(t, rig.Backends[0], kvtest.Limits{Evicts: true}).start()
	n.set("stays=1", "a=5")
	bad := n.batch("a=2 b=3")
	n.log.AgeOut("route.t.a", false)
	n.log.AgeOut("route.t.b", false)
	if r := n.revert(runtime.RevertOptions{Batch: bad}, "a=5 stays=1"); r.Last != r.First+1 {
		t.Errorf("the revert wrote the revisions %d to %d, want one batch of two", r.First, r.Last)
	}
}

func TestRevertOfABatchThatTheNodeSawInPart(t *testing.T) {
	n, before := accounts(t)
	n.Close(t)
	bad := n.writeBatch("a=2 b=8")
	n.writeBatch("b=7 c=6")
	n.start().applied()
	n.leaves(runtime.RevertOptions{ToRevision: before, Until: bad}, bad, "lacks 1 of its 2 rows", "a=2 b=7 c=6")
	n.revert(rig.ToRevision(before), "a=5 b=5 c=5")
}

func TestRandomRevertsKeepTheTotal(t *testing.T) {
	const names = "abcdef"
	var wrote, left int
	for seed := range uint64(20) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		n, _ := accounts(t)
		before := n.set("d=5", "e=5", "f=5")
		balances := func() (all []int, total int) {
			for row := range strings.FieldsSeq(n.rows()) {
				balance := testkit.Value(strconv.Atoi(row[2:]))
				all, total = append(all, balance), total+balance
			}
			return all, total
		}
		for range 15 {
			has, _ := balances()
			pair, amount := rnd.Perm(len(names)), 1+rnd.IntN(2)
			from, to := pair[0], pair[1]
			last := n.batch(fmt.Sprintf("%c=%d %c=%d", names[from], has[from]-amount, names[to], has[to]+amount))

			o := rig.ToRevision(max(before, last-runtime.Seq(1+rnd.IntN(6))))
			if rnd.IntN(2) == 0 {
				o.Until = o.ToRevision + runtime.Seq(1+rnd.IntN(4))
			}
			r, err := n.Routes.Revert(testkit.Context(t), ft.RouteAll(), o)
			if _, total := balances(); total != 30 || (err != nil) != (len(r.Batches) > 0) {
				t.Fatalf("seed %d: revert with %+v gives %+v, error %v and a total of %d, want 30:\n%s",
					seed, o, r, err, total, n.changes())
			}
			wrote, left = wrote+len(r.Restored), left+len(r.Batches)
		}
		n.Close(t)
	}
	if wrote == 0 || left == 0 {
		t.Errorf("the reverts wrote %d rows and left %d batches, want some of each", wrote, left)
	}
}
