package badrow

import (
	"testing"
	"testing/synctest"
	"time"
)

// The sleeps in this file are those of synctest bubbles.

func TestEveryThirdRunThatClosesEarlyCatchesUp(t *testing.T) {
	var h StartHistory
	for run := range 10 {
		want := StartPlan{CatchUp: run == 3 || run == 6 || run == 9}
		if got := h.Plan(); got != want {
			t.Errorf("after %d runs that closed early, the plan is %+v, want %+v", run, got, want)
		}
		h = h.Closing(false)
	}
}

func TestWhichStartsOfALoopAreCareful(t *testing.T) {
	for name, c := range map[string]struct {
		run  func(*StartRecord)
		want string // c for a careful start
	}{
		"quick deaths":    {func(*StartRecord) {}, "...ccccccccc.c"},
		"slow starts":     {func(*StartRecord) { time.Sleep(2 * slowAfter) }, "...c.c.c.c.c.c"},
		"failed starts":   {(*StartRecord).Failed, "...c.c.c.c.c.c"},
		"deaths later on": {func(r *StartRecord) { r.Started(); time.Sleep(2 * slowAfter) }, "...ccccccccc.c"},
		"followed runs":   {func(r *StartRecord) { r.Started(); r.Followed() }, "......c.....c."},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir, got := t.TempDir(), ""
				for range c.want {
					r := BeginStart(dir)
					got += map[bool]string{false: ".", true: "c"}[r.Before.Plan().Guard]
					c.run(r)
					r.mu.Lock()
					r.path = "" // a dead process writes nothing
					r.mu.Unlock()
				}
				if got != c.want {
					t.Errorf("the starts are %s, want %s", got, c.want)
				}
			})
		})
	}
}
