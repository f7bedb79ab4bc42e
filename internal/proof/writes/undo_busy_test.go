package writes

import (
	"bytes"
	"fmt"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
	ix "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1/indexedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// TestRevertToATimeOfSkippedWrites restarts a node for five seconds, in which a hot key is written and the bad change begins.
func TestRevertToATimeOfSkippedWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newUndoNode(t, rig.Backends[0], kvtest.Limits{})
		n.write("z=1", "hot=0")
		for i := range 500 {
			n.write(fmt.Sprint("d", i, "=good"))
		}
		n.start().set("hot=1")
		want := n.rows()
		n.Close(t)
		time.Sleep(2 * time.Second)
		n.write("hot=2")
		time.Sleep(time.Second)
		before := time.Now()
		time.Sleep(time.Second)
		for i := range 500 {
			n.write(fmt.Sprint("hot=bad", i), fmt.Sprint("d", i, []string{"=", "=bad"}[i%2]))
		}
		time.Sleep(time.Second)
		n.start().applied()
		time.Sleep(10 * time.Minute)
		r := n.revert(runtime.RevertOptions{To: before}, want)
		rig.WantText(t, "restored and unsure", []int{len(r.Restored), len(r.Unsure)}, "[501 501]")
		time.Sleep(time.Second)
		before = time.Now()
		time.Sleep(time.Second)
		n.set("hot=3")
		rig.WantText(t, "unsure without a skip", n.revert(runtime.RevertOptions{To: before}, want).Unsure, "[]")
	})
}

func TestJournalAfterARestore(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		n, artifacts := newUndoNode(t, b, kvtest.Limits{Evicts: true}), t.TempDir()
		peer := &undoNode{t: t, log: n.log, backend: b, dir: t.TempDir(), o: n.o}
		peer.start()
		before := n.start().set("a=first", "b=1")
		n.set("a=2")
		n.Close(t)
		peer.set("a=peer", "a=3", "b=", "c=3")
		if _, err := peer.Fold.Export(testkit.Context(t), filepath.Join(artifacts, "x")); err != nil {
			t.Fatal(err)
		}
		n.log.EvictTo(n.log.Set("anchor", ""))
		n.o.Repair = runtime.RepairOptions{Scratch: t.TempDir(), Source: &artifact.LocalSource{
			Dir: artifacts, Scratch: t.TempDir(), Artifact: artifact.Options{Kinds: rig.StoreKinds()},
		}}
		good := n.start().applied()
		rig.WantText(t, "rows and changes", []string{n.rows(), n.changes()}, "[a=3 c=3 ]")
		n.refuses(rig.ToRevision(before), "it begins at")
		if files := n.journal(); bytes.Contains(files, []byte("first")) || bytes.Contains(files, []byte("peer")) {
			t.Errorf("the files hold %q", files)
		}
		n.set("a=4", "b=4", "c=")
		n.revert(rig.ToRevision(good), "a=3 c=3")
	})
}

// TestRevertOfAnIndexedTable begins with a new store, whose index spares the lookup of a key that it has not seen.
func TestRevertOfAnIndexedTable(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log := kvtest.NewLog(kvtest.Options{Bucket: "test"})
		put := func(name, node string) { rig.SetHost(t, log, &indexedv1.Host{Region: "eu", Name: name, NodeId: node}) }
		put("a", "good")
		put("b", "good")
		s := rig.OpenStore(t, b, t.TempDir())
		tb := rig.MustStartIndexed(t, log, s, runtime.Options{Journal: rig.DayOfJournal})
		if err := tb.Fold.WaitHydrated(testkit.Context(t)); err != nil {
			t.Fatal(err)
		}
		put("c", "good")
		tb.CaughtUp(t, log)
		good, want := runtime.Seq(log.Bounds().Last), rig.IndexKeys(t, s)
		put("a", "bad")
		log.Remove(ix.HostKey{Region: "eu", Name: "b"}.String())
		put("c", "bad")
		put("d", "bad")
		tb.CaughtUp(t, log)
		r, err := tb.Hosts.Revert(testkit.Context(t), ix.HostAll(), rig.ToRevision(good))
		rig.WantText(t, "restored, deleted, error", []any{r.Restored, r.Deleted, err}, "[[host.eu.a host.eu.b host.eu.c] [host.eu.d] <nil>]")
		rig.WantText(t, "index entries", rig.IndexKeys(t, s), fmt.Sprint(want))
		tb.MustCheck(t)
	})
}
