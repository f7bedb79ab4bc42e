package owners

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
)

// Each request takes longer than a lease may be silent.
func TestCleanersOnSlowLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := fleet(t, 5)
		nodes[0].own("a", 10, sessionTTL)
		var claims atomic.Int32
		for _, n := range nodes[2:] {
			n.before.Store(new(func(op, key string) {
				if op == "update" && strings.HasPrefix(key, "cleaner.") {
					claims.Add(1)
				}
				time.Sleep(2500 * time.Millisecond)
			}))
		}
		nodes[0].down.Store(true)
		nodes[1].down.Store(true)
		nodes[2].wantRows(2*time.Minute, 0)
		settled := claims.Load()
		time.Sleep(2 * time.Minute)
		if more := claims.Load() - settled; more != 0 {
			t.Errorf("%d more claims of a lease", more)
		}
	})
}

func TestTwoHoldersOfASeatBecomeOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 3)
		for _, step := range []struct {
			down     bool
			cleaners int
		}{{true, 3}, {false, 2}} {
			nodes[0].down.Store(step.down)
			time.Sleep(2 * time.Minute)
			synctest.Wait()
			if got := l.OpenWatches() - len(nodes); got != step.cleaners {
				t.Fatalf("%d cleaners, want %d", got, step.cleaners)
			}
		}
	})
}

func TestRowsGoWithinATickAfterTheTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 3)
		for range 10 {
			n := startNode(t, l)
			o := n.own("a", 10, sessionTTL)
			time.Sleep(ttl)
			n.down.Store(true)
			synctest.Wait()
			beat := testkit.Value(heartbeatsOf(t, l).Entry(t.Context(), "session."+o.ID()))
			nodes[2].wantRows(time.Until(beat.Time().Add(sessionTTL-time.Nanosecond)), 10)
			nodes[2].wantRows(401*time.Millisecond, 0)
		}
	})
}
