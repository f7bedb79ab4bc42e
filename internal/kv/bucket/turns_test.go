package bucket

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// row is a counter with compare-and-swap, whose requests take a millisecond.
type row struct {
	turns Turns
	mu    sync.Mutex
	n     int
}

// mutate is the loop of Mutate. It returns the number of conflicts.
func (r *row) mutate(ctx context.Context, f func()) (conflicts int, _ error) {
	c := r.turns.Join("k")
	defer c.Leave()
	read := func() int {
		r.mu.Lock()
		n := r.n
		r.mu.Unlock()
		time.Sleep(time.Millisecond)
		c.Call(f)
		return n
	}
	for n := read(); ; conflicts++ {
		_, stale, err := c.Take(ctx)
		if err != nil {
			return conflicts, err
		}
		if stale || conflicts > 0 {
			n = read()
		}
		time.Sleep(time.Millisecond)
		r.mu.Lock()
		stored := r.n == n
		if stored {
			r.n++
		}
		r.mu.Unlock()
		if stored {
			return conflicts, nil
		}
	}
}

func TestCallersThatAreAlikeMeetNoConflict(t *testing.T) {
	for _, takes := range []time.Duration{0, 10 * time.Millisecond, 10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			var r row
			var wg sync.WaitGroup
			for range 64 {
				wg.Go(func() {
					conflicts, err := r.mutate(t.Context(), func() { time.Sleep(takes) })
					if conflicts != 0 || err != nil {
						t.Errorf("a function of %v: %d conflicts (%v), want none", takes, conflicts, err)
					}
				})
			}
			wg.Wait()
			if r.n != 64 || len(r.turns.queues) != 0 {
				t.Errorf("the count is %d with %d queues left, want 64 and none", r.n, len(r.turns.queues))
			}
		})
	}
}

func TestAHolderThatHangsLosesItsTurn(t *testing.T) {
	for name, hang := range map[string]func(*Caller, <-chan struct{}){
		"in its function": func(c *Caller, end <-chan struct{}) { c.Call(func() { <-end }) },
		"in a request":    func(_ *Caller, end <-chan struct{}) { <-end },
	} {
		synctest.Test(t, func(t *testing.T) {
			var r row
			end, holder := make(chan struct{}), r.turns.Join("k")
			defer close(end)
			if _, _, err := holder.Take(t.Context()); err != nil {
				t.Fatal(err)
			}
			go hang(holder, end)
			short, cancel := context.WithTimeout(t.Context(), leastPatience/2)
			defer cancel()
			if _, err := r.mutate(short, func() {}); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: a caller with a short deadline got %v, want the end of that", name, err)
			}
			long, cancel := context.WithTimeout(t.Context(), 2*requestPatience)
			defer cancel()
			if _, err := r.mutate(long, func() {}); err != nil {
				t.Errorf("%s: the next caller got %v, want its turn", name, err)
			}
		})
	}
}

func TestAFunctionMayWriteItsOwnRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r row
		ctx, cancel := context.WithTimeout(t.Context(), requestPatience/2)
		defer cancel()
		calls := 0
		_, err := r.mutate(ctx, func() {
			if calls++; calls <= 3 {
				if _, err := r.mutate(ctx, func() {}); err != nil {
					t.Errorf("inner call %d: %v", calls, err)
				}
			}
		})
		if err != nil || r.n != 4 {
			t.Errorf("the count is %d (%v), want 4", r.n, err)
		}
	})
}

func TestAHolderKeepsItsTurnWhileItSettlesALostReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var turns Turns
		turns.AwaitLostReplies()
		if _, _, err := turns.Join("k").Take(t.Context()); err != nil {
			t.Fatal(err)
		}
		election, cancel := context.WithCancel(t.Context())
		time.AfterFunc(ElectionWait, cancel)
		if _, _, err := turns.Join("k").Take(election); err == nil {
			t.Error("the next caller got the turn during the election, want it to wait")
		}
		if _, _, err := turns.Join("k").Take(t.Context()); err != nil {
			t.Errorf("got %v after the election, want the turn", err)
		}
	})
}

func TestTurnsLeaveMoreGapsAfterALostRace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for after, wantHanded := range map[time.Duration]bool{0: false, sharedFor: true} {
			var turns Turns
			holder, next := turns.Join("k"), turns.Join("k")
			if _, _, err := holder.Take(t.Context()); err != nil {
				t.Fatal(err)
			}
			holder.Lost()
			time.Sleep(after)
			holder.Pass(&Written{Run: 1})
			if handed, _, err := next.Take(t.Context()); err != nil || (handed != nil) != wantHanded {
				t.Errorf("%v after a lost race: got the entry %v (%v), want one: %v", after, handed, err, wantHanded)
			}
		}
	})
}
