package owners

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// The library's own connection waits for up to 5 s between two attempts, which is longer than the shortest TTL.
func TestOwnerReconnectsAfterTheCleaner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 3)
		o := nodes[2].own("a", 10, sessionTTL)
		time.Sleep(ttl)
		last := l.Bounds().Last
		for _, n := range nodes {
			n.down.Store(true)
		}
		time.Sleep(time.Minute)
		nodes[0].down.Store(false)
		startNode(t, l)
		time.Sleep(5 * time.Second)
		nodes[2].down.Store(false)
		nodes[0].wantRows(ttl, 10)
		if l.Bounds().Last != last || o.restored.Load() != 0 {
			t.Fatalf("%d writes and %d restores", l.Bounds().Last-last, o.restored.Load())
		}
	})
}

func TestTakeoverWithTheShortestTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := fleet(t, 3)
		nodes[0].own("a", 10, sessionTTL)
		time.Sleep(ttl)
		nodes[0].down.Store(true)
		nodes[1].down.Store(true)
		nodes[2].wantRows(sessionTTL+5*time.Second, 0)
	})
}

func TestManyOwnersDieAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := fleet(t, 3)
		for i := range 300 {
			nodes[2].own(fmt.Sprint("owner", i, "-"), 1, ttl)
		}
		for _, cleaner := range nodes[:2] {
			cleaner.before.Store(new(func(string, string) { time.Sleep(30 * time.Millisecond) }))
		}
		nodes[2].down.Store(true)
		nodes[0].wantRows(ttl+4*time.Second, 0)
	})
}

// Of a thousand nodes, three may write.
func TestTakeoverAmongReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("tunnels")
		heartbeatsOf(t, l)
		var nodes []*node
		for i := range 3 {
			n := startNode(t, crowded{l})
			time.Sleep(time.Second)
			n.own(fmt.Sprint("owner", i, "-"), 1, ttl)
			nodes = append(nodes, n)
		}
		time.Sleep(time.Second)
		nodes[0].down.Store(true)
		nodes[1].down.Store(true)
		nodes[2].wantRows(ttl+5*time.Second, 1)
	})
}

// Standbys that start together must not all sleep through the same 80 s.
func TestStandbysAreOutOfStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 2)
		nodes[0].own("a", 1, ttl)
		for range 16 {
			startNode(t, crowded{l})
		}
		time.Sleep(time.Second)
		nodes[0].down.Store(true)
		nodes[1].down.Store(true)
		nodes[0].wantRows(70*time.Second+ttl+4*time.Second, 0)
	})
}

func TestStandbyWithoutAReplyIsPaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		requests := func(name string) int64 {
			f := new(faults)
			f.down.Store(true)
			startNode(t, link{newLog(name), f})
			time.Sleep(10 * time.Minute)
			return f.requests.Load()
		}
		if extra := requests("tunnels") - requests("control"); extra > 300 {
			t.Fatalf("%d requests in 10 minutes", extra)
		}
	})
}
