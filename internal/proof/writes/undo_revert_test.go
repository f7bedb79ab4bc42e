package writes

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// undoNode is a fold with a journal, which a test can stop and start.
type undoNode struct {
	*rig.Tables
	t       *testing.T
	log     *kvtest.Log
	backend rig.Backend
	dir     string
	o       runtime.Options
}

func newUndoNode(t *testing.T, b rig.Backend, limits kvtest.Limits) *undoNode {
	log := kvtest.NewLog(kvtest.Options{Bucket: "test", Limits: limits})
	return &undoNode{t: t, log: log, backend: b, dir: t.TempDir(), o: runtime.Options{Journal: rig.DayOfJournal}}
}

func (n *undoNode) start() *undoNode {
	n.t.Helper()
	n.Tables = rig.Start(n.t, n.log, rig.OpenStore(n.t, n.backend, n.dir), rig.StartOptions{Fold: n.o})
	n.Hydrated(n.t)
	return n
}

// applied returns the log's last revision once the node has it.
func (n *undoNode) applied() runtime.Seq {
	n.t.Helper()
	n.CaughtUp(n.t, n.log)
	return runtime.Seq(n.log.Bounds().Last)
}

// write writes routes of tenant t, given as domain=node, or as domain= to delete one.
func (n *undoNode) write(routes ...string) {
	for _, r := range routes {
		if domain, node, _ := strings.Cut(r, "="); node == "" {
			n.log.Remove("route.t." + domain)
		} else {
			rig.SetRoute(n.t, n.log, rig.Route("t", domain, node))
		}
	}
}

// set is write, and waits for each, so that the node skips none.
func (n *undoNode) set(routes ...string) (last runtime.Seq) {
	n.t.Helper()
	for _, r := range routes {
		n.write(r)
		last = n.applied()
	}
	return last
}

func (n *undoNode) rows() string {
	n.t.Helper()
	var all []string
	for _, row := range rig.Collect(n.t, n.Routes.List(testkit.Context(n.t), ft.RouteAll())) {
		all = append(all, row.Key.Domain+"="+row.Value.NodeId)
	}
	return strings.Join(all, " ")
}

func (n *undoNode) changes() string {
	n.t.Helper()
	var all []string
	for _, c := range rig.Collect(n.t, n.Routes.Log(testkit.Context(n.t), ft.RouteAll(), time.Time{})) {
		all = append(all, fmt.Sprintf("%v:%s:%s>%s", c.Op, c.Key.Domain, c.Old.GetNodeId(), c.New.GetNodeId()))
	}
	return strings.Join(all, " ")
}

// revert reverts all routes, and checks the rows that the node reads at once. Only lost rows may cause an error.
func (n *undoNode) revert(o runtime.RevertOptions, want string) runtime.Reverted[ft.RouteKey] {
	n.t.Helper()
	r, err := n.Routes.Revert(testkit.Context(n.t), ft.RouteAll(), o)
	var wantErr error
	if len(r.Lost) > 0 {
		wantErr = runtime.ErrRevertIncomplete
	}
	if got := n.rows(); !errors.Is(err, wantErr) || got != want {
		n.t.Fatalf("revert with %+v: rows %q, error %v; want %q", o, got, err, want)
	}
	return r
}

func (n *undoNode) refuses(o runtime.RevertOptions, why string) {
	n.t.Helper()
	before := n.log.Bounds().Last
	_, err := n.Routes.Revert(testkit.Context(n.t), ft.RouteAll(), o)
	if !errors.Is(err, runtime.ErrNotCovered) || !strings.Contains(err.Error(), why) || n.log.Bounds().Last != before {
		n.t.Fatalf("revert with %+v: error %v after %d writes; want a refusal with %q", o, err, n.log.Bounds().Last-before, why)
	}
}

// journal returns the contents of the journal's files.
func (n *undoNode) journal() []byte { return rig.FilesUnder(n.t, n.dir, ".undo1") }

func TestRevertAndItsRevert(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		n := newUndoNode(t, b, kvtest.Limits{})
		n.write("a=0", "a=1", "b=1", "c=1", "d=1")
		rig.WantText(t, "the first load's changes", n.start().changes(), "")
		before := time.Now()
		n.set("a=2", "a=3", "b=", "c=2", "c=1", "e=2")
		n.Close(t)
		rig.WantText(t, "changes", n.start().changes(), "put:a:1>2 put:a:2>3 delete:b:1> put:c:1>2 put:c:2>1 put:e:>2")

		dry := n.revert(runtime.RevertOptions{To: before, DryRun: true}, "a=3 c=1 d=1 e=2")
		r := n.revert(runtime.RevertOptions{To: before}, "a=1 b=1 c=1 d=1")
		rig.WantText(t, "dry run", dry, "{[route.t.a route.t.b] [route.t.e] [] [] [] 0 0 [] []}")
		rig.WantText(t, "result", r, "{[route.t.a route.t.b] [route.t.e] [] [] [] 12 14 [] []}")
		n.set("b=9")
		r = n.revert(runtime.RevertOptions{ToRevision: r.First - 1, Until: r.Last}, "a=3 b=9 c=1 d=1 e=2")
		rig.WantText(t, "spared", r.Later, "[route.t.b]")
		n.refuses(runtime.RevertOptions{To: before.Add(-time.Hour)}, "it begins at")
		n.refuses(rig.ToRevision(4), "after revision 5")
	})
}

func TestRevertLosesNoWrite(t *testing.T) {
	for name, at := range map[string]kvtest.Point{"before the listing": kvtest.PointList, "before the write": kvtest.PointWrite} {
		for _, c := range []struct{ bad, later, want string }{
			{"a=2", "a=9", "a=9"}, {"a=2", "a=", ""}, {"a=", "a=9", "a=9"}, {"a=", "a=", ""},
			{"a=2", "a=1", "a=1"}, // the value that the revert would write
		} {
			n := newUndoNode(t, rig.Backends[0], kvtest.Limits{}).start()
			good := n.set("a=1")
			n.set(c.bad)
			n.log.Inject(kvtest.Fault{At: at, Do: func(*kvtest.Log) { n.write(c.later) }})
			r, err := n.Routes.Revert(testkit.Context(t), ft.RouteAll(), rig.ToRevision(good))
			n.applied()
			if !errors.Is(err, runtime.ErrRevertIncomplete) || len(r.Later) != 1 || r.Last != 0 || n.rows() != c.want {
				t.Errorf("%+v %s: %+v, error %v, rows %q", c, name, r, err, n.rows())
			}
		}
	}
}

func TestRevertObeysTheFence(t *testing.T) {
	n := newUndoNode(t, rig.Backends[0], kvtest.Limits{}).start()
	good := n.set("a=1")
	n.set("a=2")
	if _, err := runtime.Fence(testkit.Context(t), n.log, "owner"); err != nil {
		t.Fatal(err)
	}
	if r, err := n.Routes.Revert(testkit.Context(t), ft.RouteAll(), rig.ToRevision(good)); !errors.Is(err, runtime.ErrFencedOut) || r.Restored != nil {
		t.Fatalf("without the token: %+v, %v", r, err)
	}
	n.revert(runtime.RevertOptions{ToRevision: good, FencingToken: "owner"}, "a=1")
}

func TestRevertAcrossDowntime(t *testing.T) {
	for _, scope := range []kv.Scope{kv.AllKeys(), mustScope(t, "route.", "se", "d", "halted.")} {
		synctest.Test(t, func(t *testing.T) {
			n := newUndoNode(t, rig.Backends[0], kvtest.Limits{})
			n.o.Scope, n.o.Batch.Max = scope, 1
			good := n.start().set("z=1", "a=1", "b=1")
			n.Close(t)
			n.write("b=2", "a=2")
			time.Sleep(31 * time.Second)
			during := time.Now()
			time.Sleep(time.Second)
			n.write("c=2", "a=3")
			n.start().refuses(runtime.RevertOptions{To: during}, `perhaps to "route.t.a"`)
			n.refuses(rig.ToRevision(good+2), "down or behind")
			time.Sleep(time.Second)
			caughtUp := time.Now()
			time.Sleep(time.Second)
			n.set("b=3")
			n.revert(runtime.RevertOptions{To: caughtUp}, "a=3 b=2 c=2 z=1")
			n.revert(rig.ToRevision(good+1), "a=1 b=2 z=1")
		})
	}
}

func mustScope(t *testing.T, prefixes ...string) kv.Scope {
	s, err := kv.Prefixes(prefixes...)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestJournalStartsAgain(t *testing.T) {
	for name, change := range map[string]func(*undoNode){
		"a build without a journal ran": func(n *undoNode) { // it leaves the files alone
			dir := store.SidePath(n.Fold.Status().Store.Path, "journal")
			if err := os.Rename(dir, dir+".aside"); err != nil {
				n.t.Fatal(err)
			}
			n.o.Journal = runtime.JournalOptions{}
			n.start().set("a=3")
			n.Close(n.t)
			n.o.Journal = rig.DayOfJournal
			if os.Rename(dir+".aside", dir) != nil {
				n.t.Fatal("the journal can't be moved back")
			}
		},
		"the journal was turned off": func(n *undoNode) {
			n.o.Journal = runtime.JournalOptions{}
			n.start().refuses(rig.ToRevision(1), "keeps none")
			n.Close(n.t)
			rig.WantText(n.t, "bytes left", len(n.journal()), "0")
			n.o.Journal = rig.DayOfJournal
		},
		"a new log was adopted": func(n *undoNode) {
			n.log.Recreate()
			n.write("b=1", "a=3")
			n.o.Repair.AdoptNewLog = true
		},
	} {
		t.Run(name, func(t *testing.T) {
			rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
				n := newUndoNode(t, b, kvtest.Limits{}).start()
				n.set("a=first")
				before := time.Now()
				n.set("a=2")
				n.Close(t)
				change(n)
				n.start().refuses(runtime.RevertOptions{To: before}, "it begins at")
				if bytes.Contains(n.journal(), []byte("first")) {
					t.Error("an earlier value is still in the files")
				}
				rows, since := n.rows(), time.Now()
				n.set("a=4")
				n.revert(runtime.RevertOptions{To: since}, rows)
			})
		})
	}
}

func TestRevertRefusesAnotherLog(t *testing.T) {
	n := newUndoNode(t, rig.Backends[0], kvtest.Limits{}).start()
	good := n.set("a=1")
	n.set("a=2")
	n.log.Recreate()
	n.write("a=7", "a=8")
	n.refuses(rig.ToRevision(good), "re-created")
}

func TestAddedTableLeavesTheJournal(t *testing.T) {
	n := newUndoNode(t, rig.Backends[0], kvtest.Limits{})
	b := runtime.NewBuilder(n.log, rig.OpenStore(t, n.backend, n.dir), runtime.Options{Journal: rig.DayOfJournal, Logger: rig.Quiet})
	_, err := ft.RegisterRoute(b)
	f, startErr := b.Start(testkit.Context(t))
	if err := errors.Join(err, startErr); err != nil {
		t.Fatal(err)
	}
	n.Tables = &rig.Tables{Fold: f}
	n.Hydrated(t)
	good := n.set("a=1")
	n.set("a=2")
	n.Close(t)
	if _, err := n.start().Settings.Revert(testkit.Context(t), ft.SettingsAll(), rig.ToRevision(good)); !errors.Is(err, runtime.ErrNotCovered) {
		t.Errorf("the new table: %v", err)
	}
	n.revert(rig.ToRevision(good), "a=1")
}

func TestFailedCommitLeavesNoChange(t *testing.T) {
	n := newUndoNode(t, rig.Backends[0], kvtest.Limits{})
	failed := false
	s := &rig.FaultStore{Store: rig.OpenStore(t, n.backend, n.dir), BeforeApply: func(_ int, _ *store.Batch, c kv.Cursor) error {
		if c.Revision() == 2 && !failed {
			failed = true
			return store.ErrDiskFull
		}
		return nil
	}}
	n.Tables = rig.Start(t, n.log, s, rig.StartOptions{Fold: n.o})
	n.Hydrated(t)
	n.set("a=1", "a=2", "a=3")
	rig.WantText(t, "changes", n.changes(), "put:a:>1 put:a:1>2 put:a:2>3")
}

func TestUnwritableJournalFailsNoCommit(t *testing.T) {
	n := newUndoNode(t, rig.Backends[0], kvtest.Limits{})
	blocker := filepath.Join(n.dir, "fold.log.journal")
	if err := os.WriteFile(blocker, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	n.start().set("a=1", "a=2")
	if err := os.Remove(blocker); err != nil {
		t.Fatal(err)
	}
	good := n.set("a=3")
	n.set("a=4")
	n.refuses(rig.ToRevision(good-1), "it begins at")
	n.revert(rig.ToRevision(good), "a=3")
}

func TestRevertOfRejectedValues(t *testing.T) {
	n := newUndoNode(t, rig.Backends[0], kvtest.Limits{}).start()
	n.set("a=1", "b=1")
	rig.Set(t, n.log, ft.DroppedKey{ID: 1}.String(), &foldtestv1.Dropped{Id: 1, Text: "good"})
	n.log.Set("route.t.b", "\xff")
	n.log.Set("route.t.c", "\xff")
	good := n.applied()
	n.log.Set("route.t.a", "\xff")
	n.log.Set(ft.DroppedKey{ID: 1}.String(), "\xff")
	n.set("b=2", "c=2")
	r := n.revert(rig.ToRevision(good), "a=1 b=1 c=2")
	rig.WantText(t, "result", []any{r.Restored, r.Lost}, "[[route.t.a route.t.b] [route.t.c]]")
	if _, err := n.Dropped.Revert(testkit.Context(t), ft.DroppedAll(), rig.ToRevision(good)); err != nil {
		t.Fatal(err)
	}
	row, _ := rig.Get(t, n.Dropped.Table, ft.DroppedKey{ID: 1})
	rig.WantText(t, "dropped row and rejected keys", []any{row.Value.GetText(), n.Fold.Status().RejectedKeys}, "[good 0]")
}

func TestRevertKeepsContentTypeAndTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newUndoNode(t, rig.Backends[0], kvtest.Limits{AllowTTL: true})
		ctx := t.Context()
		session := func(id int64, user string, ttl time.Duration) {
			if _, err := ft.NewSessionWriter(n.log, runtime.WithTTL(ttl)).Put(ctx, &foldtestv1.Session{Region: "eu", Id: id, User: user}); err != nil {
				t.Fatal(err)
			}
		}
		session(1, "long", time.Hour)
		session(2, "short", time.Minute)
		session(3, "replaced", time.Minute)
		session(4, "long", time.Hour)
		rig.SetRoute(t, n.log, rig.Route("t", "a", "1"))
		e, _ := n.log.Get(ctx, "route.t.a")
		if _, err := n.log.Put(ctx, e.Key, e.Value, kv.PutOptions{ContentType: "application/x-protobuf", TTL: time.Hour}); err != nil {
			t.Fatal(err)
		}
		good := n.start().applied()
		session(1, "bad", time.Hour)
		session(3, "bad", time.Hour)
		session(4, "bad", time.Second) // and then swept
		n.set("a=2")
		time.Sleep(10 * time.Minute)

		r, err := n.Sessions.Revert(testkit.Context(t), ft.SessionAll(), rig.ToRevision(good))
		ids := func(keys []ft.SessionKey) (all []int64) {
			for _, k := range keys {
				all = append(all, k.ID)
			}
			return all
		}
		rig.WantText(t, "restored, lost, incomplete", []any{ids(r.Restored), ids(r.Lost), errors.Is(err, runtime.ErrRevertIncomplete)}, "[[1 4] [2 3] true]")
		e, _ = n.log.Get(ctx, r.Restored[0].String())
		rig.WantText(t, "the rest of the TTL", e.Lifetime().Round(time.Minute), "50m0s")
		n.revert(rig.ToRevision(good), "a=1")
		e, _ = n.log.Get(ctx, "route.t.a")
		lifetime := e.Lifetime().Round(time.Minute)
		rig.WantText(t, "a kept row", []any{e.ContentType, lifetime}, "[application/x-protobuf 50m0s]")
	})
}

func TestRevertOfEvictedRows(t *testing.T) {
	for _, marker := range []bool{false, true} {
		n := newUndoNode(t, rig.Backends[0], kvtest.Limits{Evicts: true}).start()
		good := n.set("z=1", "a=1")
		n.set("a=2", "b=2")
		n.log.AgeOut("route.t.a", marker)
		n.log.AgeOut("route.t.b", marker)
		n.applied()
		n.revert(rig.ToRevision(good), "a=1 z=1")
	}
}

func TestSecretsStayOutOfTheJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newUndoNode(t, rig.Backends[0], kvtest.Limits{}).start()
		for _, body := range []string{"secret", "other"} {
			rig.Set(t, n.log, "doc.a", &foldtestv1.Doc{Path: "a", Body: body})
			n.applied()
		}
		good := n.set("a=secret", "b=kept")
		n.set("a=secret2", "b=2")
		time.Sleep(2 * time.Hour) // into another file
		if _, err := n.log.Delete(t.Context(), "route.t.a", kv.DeleteOptions{Purge: true}); err != nil {
			t.Fatal(err)
		}
		n.applied()
		n.set("a=3")
		const want = "put:b:>kept put:b:kept>2 purge:a:> put:a:>3"
		rig.WantText(t, "changes at once", n.changes(), want)
		time.Sleep(11 * time.Second)
		if files := n.journal(); bytes.Contains(files, []byte("secret")) || !bytes.Contains(files, []byte("kept")) {
			t.Errorf("the files hold %q", files)
		}
		rig.WantText(t, "changes after the erasure", n.changes(), want)
		rig.WantText(t, "lost", n.revert(rig.ToRevision(good), "a=3 b=kept").Lost, "[route.t.a]")
		if _, err := n.Docs.Revert(testkit.Context(t), ft.DocAll(), rig.ToRevision(good)); !errors.Is(err, runtime.ErrNotCovered) {
			t.Errorf("a table with no_journal: %v", err)
		}
	})
}

func TestJournalOfAKeyThatAnAuditRemoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newUndoNode(t, rig.Backends[0], kvtest.Limits{}).start()
		good := n.set("b=1", "a=1")
		last := n.set("b=2", "a=2")
		time.Sleep(time.Minute)
		n.log.RemoveMessage(last.Seq())
		time.Sleep(2 * time.Hour)
		rig.WantText(t, "rows after the audit", n.rows(), "b=2")
		n.revert(rig.ToRevision(good), "a=1 b=1")
	})
}

func TestJournalIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newUndoNode(t, rig.Backends[0], kvtest.Limits{})
		n.o.Journal = runtime.JournalOptions{MaxAge: time.Hour, MaxBytes: 64 << 10}
		value := func(i int) string { return fmt.Sprint(i, strings.Repeat("x", 1000)) }
		n.start()
		for i := 1; i <= 200; i++ {
			n.set("a=" + value(i))
			if len(n.journal()) > 64<<10 {
				t.Fatalf("%d bytes after %d writes", len(n.journal()), i)
			}
		}
		n.refuses(rig.ToRevision(130), "it begins at")
		time.Sleep(59 * time.Minute)
		n.revert(rig.ToRevision(155), "a="+value(155))
		time.Sleep(time.Hour + time.Hour/16 + 20*time.Second)
		if files := n.journal(); bytes.Contains(files, []byte("xxx")) {
			t.Errorf("%d bytes with values are left after MaxAge", len(files))
		}
		n.refuses(rig.ToRevision(200), "it begins at")

		n.set("a=" + strings.Repeat("y", 70<<10))
		good := n.set("a=1") // its entry alone is too large
		n.set("a=2")
		n.refuses(rig.ToRevision(good-1), "it begins at")
		n.revert(rig.ToRevision(good), "a=1")
	})
}
