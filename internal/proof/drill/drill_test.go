//go:build unix

package drill

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

// started returns a router that serves the domains a and b from the origin "one".
func started(t *testing.T) *node {
	s := newSite(t)
	s.put("one", "a", "b")
	return s.newNode()
}

// follows checks that the incident is over: a new route arrives, and the router is ready.
func (n *node) follows() {
	n.Helper()
	n.put("after", "z")
	n.serves("after", "z")
	n.await("ready", 0, func() bool { return n.holds("fold_ready == 1") })
}

func TestNATSAway(t *testing.T) {
	testkit.Long(t)
	n := started(t)
	n.incident("FoldWatchDown", 2*time.Second, n.srv.Stop)
	n.serves("one", "a", "b")
	testkit.Must(n, n.srv.Restart())
	n.runbook("FoldWatchDown", 0)
	n.await("the test's own connection", 0, n.js.Conn().IsConnected)
	n.follows()
	n.contains(n.runbook("First look", 0), "edge is live", "route.acme.a")
	n.contains(n.runbook("A node lacks a row", 0), "edge is live", "route.acme.a")
}

func TestDiskFull(t *testing.T) {
	testkit.Long(t)
	n := started(t)
	filler := filepath.Join(n.dir, fillerFile)
	status := n.incident("FoldFlushFailing", 2*time.Second, func() {
		testkit.Must(n, os.WriteFile(filler, nil, 0o600))
		// The store checks the free space at a write, at most once a second.
		n.await("a refused commit", 2*time.Second, func() bool { n.put("two", "c"); return strings.Contains(n.log(), "0 bytes free") })
		n.put("two", "d")
	})
	n.contains(status, "free disk space")
	n.serves("one", "a", "b")
	n.serves("", "d")
	n.runbook("FoldDiskLow", 0)
	testkit.Must(n, os.Remove(filler))
	n.runbook("FoldFlushFailing", 0)
	n.serves("two", "d")
	n.follows()
}

func TestBucketRecreated(t *testing.T) {
	testkit.Long(t)
	n := started(t)
	other := n.newNode()
	recreate := func() {
		testkit.Must(n, n.js.DeleteKeyValue(n.ctx(), "edge"))
		n.createBucket()
	}
	stopped := func() bool { return other.holds(`fold_state{state="stopped"} == 1`) }
	n.incident("FoldStopped", 10*time.Second, recreate)
	n.await("the other router stops", 0, stopped)
	n.put("two", "b")
	n.serves("one", "a", "b")
	n.contains(n.runbook("The separate steps", 0), "Wrote 1 change to", "wrote it later: route.acme.b")
	for _, n := range []*node{n, other} {
		n.contains(n.runbook("The separate steps", 2), "has switched", "removing 0 of")
		n.serves("one", "a")
		n.serves("two", "b")
	}
	other.follows()

	// The permit is spent, so the same accident stops the router again. This time the commands come from the hint.
	recreate()
	n.await("the router stops again", 10*time.Second, stopped)
	for _, m := range regexp.MustCompile("`(fold .*?)`").FindAllStringSubmatch(other.sh(`! fold status --timeout 1m "$STORE"`), -1) {
		if strings.HasPrefix(m[1], "fold recover") { // this router does not join a fleet
			other.contains(other.sh("! "+m[1]+" --yes"), "does not use fold.Join")
			continue
		}
		other.sh(m[1] + " --yes")
	}
	other.follows()
	other.serves("one", "a")
}

func TestMassDelete(t *testing.T) {
	testkit.Long(t)
	n := started(t)
	var many []string
	for i := range 3000 {
		many = append(many, fmt.Sprint("d", i))
	}
	n.put("many", many...)
	n.follows()
	n.runbook("Back up a fold", 0)
	n.incident("FoldMassDelete", 2*time.Second, func() { n.remove(many...) })
	n.put("newer", "d0", "a")
	n.serves("", "d2999")
	n.contains(n.runbook("FoldMassDelete", 0), "Wrote 2999 of the 3003 rows")
	n.await("all rows", 0, func() bool { return n.holds("fold_rows == 3003") })
	n.serves("many", "d1", "d2999")
	n.serves("newer", "d0", "a")
}

func TestPurgedBucket(t *testing.T) {
	testkit.Long(t)
	n := started(t)
	n.runbook("Back up a fold", 0)
	n.put("newer", "a")
	n.serves("newer", "a")
	n.sh("systemctl stop router")
	stream, err := n.js.Stream(n.ctx(), "KV_edge")
	testkit.Must(n, err)

	testkit.Must(n, stream.Purge(n.ctx()))
	n.contains(n.runbook("The bucket was purged", 1), "Wrote 2 changes")
	other := n.newNode()
	other.serves("newer", "a")

	testkit.Must(n, stream.Purge(n.ctx()))
	n.contains(n.sh(`fold put-back "$BACKUP/fold" --deleted-since 1h --yes`), "Wrote 0 of", "2 of them have no delete marker")
	n.contains(n.runbook("The bucket was purged", 2), "Wrote 2 changes")
	other.serves("one", "a", "b")
}

func TestPoisonedValue(t *testing.T) {
	testkit.Long(t)
	n := started(t)
	const secret = "hunter2"
	write := func(key string) func() {
		return func() {
			_, err := n.bucket.Put(n.ctx(), key, []byte("\xff\xff"+secret), kv.PutOptions{})
			testkit.Must(n, err)
		}
	}
	status := n.incident("FoldRejected", 2*time.Second, write("route.acme.a"))
	n.contains(n.log(), "route.acme.a")
	n.serves("one", "a")
	n.contains(n.runbook("FoldRejected", 0), "route.acme.a", secret, "Wrote 1 of")
	n.await("no rejected key", 0, func() bool { return n.holds("fold_rejected_keys == 0") })
	n.newNode().serves("one", "a")

	status += n.incident("FoldUnmatched", 2*time.Second, write("routes.acme.a"))
	n.contains(n.runbook("FoldUnmatched", 0), "routes.acme.a")
	if strings.Contains(n.log()+status, secret) {
		t.Error("the log or the status shows a value")
	}
}

// ageOut lets all messages of the bucket expire, and leaves it with a max_age of an hour.
func (s *site) ageOut() {
	stream, err := s.js.Stream(s.ctx(), "KV_edge")
	testkit.Must(s, err)
	config := stream.CachedInfo().Config
	for _, age := range []time.Duration{time.Second, time.Hour} {
		config.MaxAge, config.Duplicates = age, time.Second
		_, err := s.js.UpdateStream(s.ctx(), config)
		testkit.Must(s, err)
		s.await("an empty bucket", time.Second, func() bool {
			info, err := stream.Info(s.ctx())
			return err == nil && info.State.Msgs == 0
		})
	}
}

func TestDownPastRetention(t *testing.T) {
	testkit.Long(t)
	const heading = "The cursor expired"
	healthy := started(t)
	exact, lossy := healthy.newNode(), healthy.newNode()
	exact.incident("FoldStopped", 2*time.Second, func() {
		exact.sh("systemctl stop router")
		lossy.sh("systemctl stop router")
		healthy.remove("b")
		healthy.put("two", "c")
		healthy.serves("two", "c")
		healthy.ageOut()
		healthy.put("two", "d", "e")
		healthy.serves("two", "e")
		lossy.sh("systemctl start router")
		exact.sh("systemctl start router")
	})
	exact.serves("one", "a", "b")
	healthy.runbook(heading, 0)
	exact.runbook(heading, 1)
	exact.serves("one", "a")
	exact.serves("", "b")
	exact.serves("two", "c", "d", "e")

	lossy.await("the router stops", 0, func() bool { return lossy.holds(`fold_state{state="stopped"} == 1`) })
	lossy.contains(lossy.runbook(heading, 2), "removing 2 of its 2 rows")
	lossy.serves("", "a", "b", "c")
	lossy.serves("two", "d", "e")
	exact.follows()
	lossy.serves("after", "z")
}

func TestStuckHook(t *testing.T) {
	testkit.Long(t)
	n := started(t)
	status := n.incident("FoldHookStuck", 12*time.Second, func() {
		testkit.Must(n, os.WriteFile(filepath.Join(n.dir, hangFile), nil, 0o600))
		n.put("two", "a")
	})
	n.contains(status, "is stuck", "Route hook")
	n.serves("one", "a")
	n.runbook("FoldHookStuck", 0)
	n.contains(n.log(), "drill.hooks.Apply")
	n.serves("two", "a")
	n.follows()
}

func TestRestoreAFold(t *testing.T) {
	testkit.Long(t)
	n := started(t)
	n.runbook("Back up a fold", 0)
	n.remove("b")
	n.runbook("Restore a fold", 0)
	n.follows()
	n.serves("one", "a")
	n.serves("", "b")
}

// The nodes have the only copy of an update, a new route and a delete. One node is down, and a writer goes on after the restore.
func TestRestoreABucket(t *testing.T) {
	testkit.Long(t)
	const backup, remedy = "Back up and restore a bucket", "The separate steps"
	s := newSite(t)
	s.put("one:80", "a", "b", "same", "updated", "deleted", "later")
	all := routers{s.newNode("DRILL_NODE=r0"), s.newNode("DRILL_NODE=r1"), s.newNode("DRILL_NODE=r2")}
	n, down := all[0], all[2]
	n.runbook(backup, 0)
	s.remove("deleted")
	down.serves("", "deleted")
	testkit.Must(s, down.systemctl("stop router"))
	s.put("two:80", "updated", "later", "added")
	all[:2].serve("two:80", "added")
	n.incident("FoldStopped", 10*time.Second, func() {
		testkit.Must(n, n.js.DeleteKeyValue(n.ctx(), "edge"))
		n.runbook(backup, 1)
	})
	s.put("three:80", "later", "new")
	s.remove("b")

	n.contains(n.runbook(remedy, 0), "Wrote 3 changes", "3 left alone")
	n.contains(n.runbook(remedy, 0), "Wrote 0 changes")
	n.contains(n.runbook(remedy, 1), "has switched", "removing 1 of")
	testkit.Must(s, down.systemctl("start router"))
	all = append(all, s.newNode("DRILL_NODE=r3"))
	s.put("after:80", "z")
	all.serve("after:80", "z")
	for _, n := range all {
		n.sh(`fold status --wait 1m "$STORE"`)
	}
	all.serve("one:80", "a", "same")
	all.serve("two:80", "updated", "added")
	all.serve("three:80", "later", "new")
	all.serve("", "deleted", "b")
	s.joined(len(all))
	n.contains(n.runbook(remedy, 3), "4 applied")
}
