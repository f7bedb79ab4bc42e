package writes

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// A fencedAct is a Fence, or a write of the one row of this test.
type fencedAct struct {
	fence bool
	token string
}

// A fencedEnd is the result of an act: ok, fenced (with the reported token in installed), spurious or unknown.
type fencedEnd struct {
	verdict   string
	installed string
	rev       uint64
}

// A fencedBucket is the sequential specification: the token, and the last revision that any call returned. A Fence of the
// installed token also returns a revision, and a refused write changes nothing.
type fencedBucket struct {
	token string
	last  uint64
}

func (b fencedBucket) step(a fencedAct, o fencedEnd) []fencedBucket {
	after := fencedBucket{token: b.token, last: max(b.last, o.rev)}
	if a.fence {
		after.token = a.token
	}
	possible := (a.fence || a.token == b.token) && (o.rev == 0 || o.rev > b.last)
	switch o.verdict {
	case "ok":
		if possible {
			return []fencedBucket{after}
		}
	case "fenced":
		if !a.fence && a.token != b.token && o.installed == b.token {
			return []fencedBucket{b}
		}
	case "spurious":
		return []fencedBucket{b}
	case "unknown":
		if possible {
			return []fencedBucket{b, after}
		}
		return []fencedBucket{b}
	}
	return nil
}

// fencedModel begins with a bucket whose token is "a".
var fencedModel = (&porcupine.NondeterministicModel{
	Init: func() []any { return []any{fencedBucket{token: "a"}} },
	Step: func(state, input, output any) (next []any) {
		for _, s := range state.(fencedBucket).step(input.(fencedAct), output.(fencedEnd)) {
			next = append(next, s)
		}
		return next
	},
	DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v: %+v", input, output) },
	DescribeState:     func(state any) string { return fmt.Sprintf("%+v", state) },
}).ToModel()

// fencers are clients that record their calls.
type fencers struct {
	t     *testing.T
	began time.Time

	mu      sync.Mutex
	history []porcupine.Operation
	ends    map[string]int
}

func (c *fencers) do(client int, a fencedAct, perform func(context.Context) (uint64, error)) {
	// Real time: this ends a call whose answer was lost. A slow call gets an unknown outcome, which fits any history.
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	call := time.Since(c.began).Nanoseconds()
	rev, err := perform(ctx)
	returned := time.Since(c.began).Nanoseconds()
	o := fencedEnd{verdict: "spurious"}
	var out *runtime.FencedError
	switch {
	case err == nil:
		o = fencedEnd{verdict: "ok", rev: rev}
	case errors.As(err, &out):
		o = fencedEnd{verdict: "fenced", installed: out.Installed}
	case errors.Is(err, runtime.ErrOutcomeUnknown):
		o.verdict, returned = "unknown", math.MaxInt64
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ends[o.verdict]++
	c.history = append(c.history, porcupine.Operation{ClientId: client, Input: a, Call: call, Output: o, Return: returned})
}

func (c *fencers) fence(client int, b runtime.Bucket, token string) {
	c.do(client, fencedAct{fence: true, token: token}, func(ctx context.Context) (uint64, error) {
		tail, err := runtime.Fence(ctx, b, token)
		return tail.Seq(), err
	})
}

// write puts the row, or replaces it as it was read, which needs two checks at once.
func (c *fencers) write(client int, b runtime.Bucket, w ft.RouteWriter, token string, conditional bool) {
	c.do(client, fencedAct{token: token}, func(ctx context.Context) (uint64, error) {
		row := rig.Route("t", fmt.Sprintf("row-%d", client), token) // its own key, so only the fence can refuse it
		if !conditional {
			rev, err := w.Put(ctx, row)
			return rev.Seq(), err
		}
		e, err := b.Entry(ctx, rig.RouteKey("t", row.GetDomain()).String())
		if err != nil {
			return 0, err
		}
		rev, err := w.Update(ctx, row, runtime.NewRev(rig.RouteKey("t", row.GetDomain()), e.Version.Seq()))
		return rev.Seq(), err
	})
}

// await waits until the given number of acts are done.
func (c *fencers) await(n int) {
	err := testkit.Poll(testkit.Context(c.t), func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return len(c.history) >= n
	})
	if err != nil {
		c.t.Errorf("waiting for %d acts: %v", n, err)
	}
}

// TestFencesAreLinearizable: Fences and writes under changing and recurring tokens are linearizable, even while the log changes
// leaders.
func TestFencesAreLinearizable(t *testing.T) {
	t.Parallel()
	eachFenceRig(t, func(t *testing.T, r *fenceRig) {
		const clients, acts = 5, 40
		first := r.bucket(t)
		fenced(t, first, "a")
		c := &fencers{t: t, began: time.Now(), ends: map[string]int{}}
		seed := historySeed(t)
		var done sync.WaitGroup
		for client := range clients {
			b := r.bucket(t)
			done.Go(func() {
				rnd := rand.New(rand.NewPCG(seed, uint64(client)))
				writers := map[string]ft.RouteWriter{}
				for _, token := range []string{"", "a", "b"} {
					writers[token] = presenting(b, token)
				}
				for range acts {
					token := []string{"a", "b", "a", ""}[rnd.IntN(4)]
					if rnd.IntN(8) == 0 {
						c.fence(client, b, token)
						continue
					}
					c.write(client, b, writers[token], token, rnd.IntN(3) == 0)
				}
			})
		}
		if r.disturb != nil {
			done.Go(func() {
				for range 3 {
					c.mu.Lock()
					before := len(c.history)
					c.mu.Unlock()
					r.disturb()
					c.await(min(before+clients*acts/5, clients*acts))
				}
			})
		}
		done.Wait()
		if got := porcupine.CheckOperationsTimeout(fencedModel, c.history, time.Minute); got != porcupine.Ok {
			t.Errorf("%d acts: %v", len(c.history), got)
		}
		t.Logf("%d acts: %v", len(c.history), c.ends)
		if c.ends["ok"] == 0 || c.ends["fenced"] == 0 {
			t.Error("no writer was fenced out, or all were")
		}
	})
}

// unfenced is a bucket whose writes omit the fence check.
type unfenced struct {
	runtime.Bucket
	kv.Fencer
}

func (b unfenced) Put(ctx context.Context, key string, value []byte, o kv.PutOptions) (kv.Version, error) {
	o.Fence = 0
	return b.Bucket.Put(ctx, key, value, o)
}

// unproved is a bucket whose reads of the fence record are old, and whose proofs are all believed.
type unproved struct {
	*lagging
}

func (b unproved) ProveFence(context.Context, uint64) (kv.Version, error) { return kv.Revision(1), nil }

// TestFenceHistoryCatches: bugs that are planted show in a history. It runs on virtual time, since a call that timed out
// would hide them.
func TestFenceHistoryCatches(t *testing.T) { synctest.Test(t, fenceHistoryCatches) }

func fenceHistoryCatches(t *testing.T) {
	play := func(b runtime.Bucket, acts func(c *fencers, w ft.RouteWriter)) porcupine.CheckResult {
		c := &fencers{t: t, began: time.Now(), ends: map[string]int{}}
		fenced(t, b, "a")
		acts(c, presenting(b, "a"))
		return porcupine.CheckOperationsTimeout(fencedModel, c.history, time.Minute)
	}
	takenOver := func(b runtime.Bucket) func(*fencers, ft.RouteWriter) {
		return func(c *fencers, w ft.RouteWriter) {
			c.write(0, b, w, "a", false)
			c.fence(1, b, "b")
			c.write(0, b, w, "a", false)
		}
	}
	sound := rig.NewLog()
	if got := play(sound, takenOver(sound)); got != porcupine.Ok {
		t.Errorf("no bug: %v", got)
	}
	log := rig.NewLog()
	bad := unfenced{Bucket: log, Fencer: log}
	if got := play(bad, takenOver(bad)); got != porcupine.Illegal {
		t.Errorf("writes that don't ask for the fence: %v", got)
	}
	lags := &lagging{Log: rig.NewLog()}
	fenced(t, lags, "b")
	old, err := lags.FenceRecord(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	believes := unproved{lags}
	got := play(believes, func(c *fencers, w ft.RouteWriter) {
		lags.old = slices.Repeat([]kv.FenceRecord{old}, 2)
		c.write(0, believes, w, "a", false)
	})
	if got != porcupine.Illegal {
		t.Errorf("a refusal that is not proved: %v", got)
	}
	for name, h := range map[string][]porcupine.Operation{
		"a tail below a write that was acknowledged before": {
			{Input: fencedAct{token: "a"}, Output: fencedEnd{verdict: "ok", rev: 9}, Return: 1},
			{Input: fencedAct{fence: true, token: "b"}, Output: fencedEnd{verdict: "ok", rev: 8}, Call: 2, Return: 3},
		},
		"another token than the installed one": {
			{Input: fencedAct{token: "b"}, Output: fencedEnd{verdict: "fenced", installed: "c"}, Return: 1},
		},
	} {
		if got := porcupine.CheckOperationsTimeout(fencedModel, h, time.Minute); got != porcupine.Illegal {
			t.Errorf("%s: %v", name, got)
		}
	}
}
