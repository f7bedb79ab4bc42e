//go:build unix

package drill

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/fleet"
)

// routers are the nodes of one fleet.
type routers []*node

func (r routers) serve(origin string, domains ...string) {
	for _, n := range r {
		n.Helper()
		n.serves(origin, domains...)
	}
}

func (s *site) head() uint64 {
	info, err := s.bucket.Info(s.ctx())
	testkit.Must(s, err)
	return info.Last
}

// joined waits until the roster has n nodes.
func (s *site) joined(n int) {
	s.Helper()
	s.await(fmt.Sprint(n, " nodes in the roster"), 0, func() bool {
		f, err := fleet.Open(s.Context(), s.js, "edge")
		if err != nil {
			return false
		}
		nodes, _ := f.Nodes(s.Context())
		listed := 0
		for _, node := range nodes {
			if !node.Heartbeat.IsZero() && !node.Missing {
				listed++
			}
		}
		return listed == n
	})
}

// neverUnrouted asks the routers for a domain until stop is called, which reports whether each had a route every time.
func (r routers) neverUnrouted(domain string) (stop func() bool) {
	ctx, cancel := context.WithCancel(r[0].Context())
	var wg sync.WaitGroup
	routed := true
	wg.Go(func() {
		for tick := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-tick {
			for _, n := range r {
				origin, err := n.fetch("/origin/" + domain)
				routed = routed && err == nil && origin != ""
			}
		}
	})
	return func() bool { cancel(); wg.Wait(); return routed }
}

// TestFleetIncidents plays five incidents on five routers. Each ends by one command of the runbook on one host, or by itself.
func TestFleetIncidents(t *testing.T) {
	testkit.Long(t)
	s := newSite(t)
	var domains []string
	for i := range 545 {
		domains = append(domains, fmt.Sprint("d", i))
	}
	s.put("good:80", domains...)
	var all routers
	for i := range 5 {
		all = append(all, s.newNode(fmt.Sprint("DRILL_NODE=r", i)))
	}
	s.joined(5)
	op := all[0]

	t.Log("Have all routers got this route?")
	s.put("good:80", "d0")
	s.contains(op.runbookWith("Did a change arrive", 0, fmt.Sprint("REVISION=", s.head()), 0), "5 applied")
	s.put("no port", "d0")
	s.contains(op.runbookWith("Did a change arrive", 0, fmt.Sprint("REVISION=", s.head()), 1), "0 applied, 5 rejected", "HOOK")
	all.serve("good:80", "d0")
	s.put("fixed:80", "d0")
	all.serve("fixed:80", "d0")

	t.Log("A deploy overwrites 500 routes.")
	before, stop := time.Now(), all.neverUnrouted("d100")
	s.put("bad:80", domains[45:]...) // the values are too young for the alert, which package monitoring tests
	all.serve("bad:80", "d544")
	s.contains(op.runbookWith("FoldMassChange", 1, "BEFORE="+before.Format(time.RFC3339Nano), 0), "500")
	all.serve("good:80", "d45", "d100", "d544")
	all.serve("fixed:80", "d0")
	if !stop() {
		t.Error("a router had no route meanwhile")
	}

	t.Log("The bucket is re-created and filled again, while one router is down.")
	testkit.Must(s, all[4].systemctl("stop router"))
	op.incident("FoldStopped", 10*time.Second, func() {
		testkit.Must(s, s.js.DeleteKeyValue(s.ctx(), "edge"))
		s.createBucket()
	})
	s.put("again:80", append(domains[1:], "new")...)
	s.contains(op.runbook("The separate steps", 1), "has switched", "removing 1 of its 545 rows")
	testkit.Must(s, all[4].systemctl("start router"))
	all.serve("again:80", "d1", "new")
	all.serve("", "d0")

	t.Log("A router is dead.")
	s.joined(5)
	_ = all[4].stop(syscall.SIGKILL) // it has no exit code
	top := op.runbook("FoldNodesMissing", 0)
	s.contains(top, "r4", "545")
	if !strings.Contains(strings.Join(strings.Fields(top), " "), "1 missing") {
		t.Errorf("no node is missing in:\n%s", top)
	}
	op.runbook("FoldNodesMissing", 1)

	t.Log("A new router starts after all routes have aged out.")
	s.put("last:80", "new")
	all[:4].serve("last:80", "new")
	s.ageOut()
	began := time.Now()
	all[4] = s.newNode("DRILL_NODE=r5")
	t.Logf("the new router is ready after %.1f s", time.Since(began).Seconds())
	if got := all[4].get("/origin/new") + " " + all[4].get("/origin/d1"); got != "last:80 again:80" {
		t.Errorf("its first answers are %q", got)
	}
	s.joined(5)
	s.await("545 rows", 0, func() bool { return all[4].holds("fold_rows == 545") })
	op.sh("fold verify --fleet --bucket edge")
}
