package foldvalidate_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/ondisk"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/foldvalidate"
	pb "github.com/typedfold/fold/runtime/foldvalidate/internal/validatetest/gen/validatetest/v1"
	pbfold "github.com/typedfold/fold/runtime/foldvalidate/internal/validatetest/gen/validatetest/v1/validatetestv1fold"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// These tests of package runtime are here for the table Secret, which has debug_redact and rules that reject a value.

// purgedWord is in each value that must go, and keptWord in one that must stay.
var purgedWord, keptWord = strings.Repeat("hunter2", 20), strings.Repeat("kept", 20)

// secretNode is a fold of the table Secret with a journal.
type secretNode struct {
	*runtime.Fold
	t     *testing.T
	log   *kvtest.Log
	dir   string
	open  func(dir string) (store.Store, error)
	store store.Store
}

var secretStores = map[string]func(string) (store.Store, error){
	"pebble": func(dir string) (store.Store, error) {
		return pebblestore.Open(dir, pebblestore.Options{BallastBytes: -1, CacheBytes: 1 << 20})
	},
	"log": func(dir string) (store.Store, error) { return logstore.Open(dir, logstore.Options{}) },
}

// withSecretNode runs test on virtual time, with a node whose key a has had two values with purgedWord.
func withSecretNode(t *testing.T, backend string, test func(*secretNode)) {
	synctest.Test(t, func(t *testing.T) {
		n := &secretNode{t: t, log: kvtest.NewLog(kvtest.Options{Bucket: "test"}), dir: t.TempDir(), open: secretStores[backend]}
		n.start()
		defer func() { testkit.Must(n.t, n.Close()) }()
		n.put("b", keptWord)
		n.put("b", "newer")
		n.put("a", purgedWord+"1")
		n.put("a", purgedWord+"2")
		time.Sleep(20 * time.Second)
		n.want(n.dir, purgedWord, true)
		test(n)
	})
}

func (n *secretNode) start() {
	validator, err := foldvalidate.New()
	testkit.Must(n.t, err)
	n.store, err = n.open(n.dir)
	testkit.Must(n.t, err)
	b := runtime.NewBuilder(n.log, n.store, runtime.Options{
		Validator: validator, Logger: slog.New(slog.DiscardHandler), Journal: runtime.JournalOptions{MaxAge: 24 * time.Hour, MaxBytes: 1 << 20},
	})
	_, err = pbfold.RegisterSecret(b)
	testkit.Must(n.t, err)
	n.Fold, err = b.Start(n.t.Context())
	testkit.Must(n.t, err)
	time.Sleep(100 * time.Millisecond)
}

func (n *secretNode) put(id, password string) {
	value, err := proto.Marshal(&pb.Secret{Id: id, Password: password, Ratio: 1})
	testkit.Must(n.t, err)
	n.wrote(n.log.Put(n.t.Context(), "secret."+id, value, kv.PutOptions{}))
}

func (n *secretNode) remove(purge bool) {
	n.wrote(n.log.Delete(n.t.Context(), "secret.a", kv.DeleteOptions{Purge: purge}))
}

// wrote lets a running node apply a write.
func (n *secretNode) wrote(_ kv.Version, err error) {
	testkit.Must(n.t, err)
	time.Sleep(100 * time.Millisecond)
}

// away does something while the node is closed.
func (n *secretNode) away(do func()) {
	testkit.Must(n.t, n.Close())
	do()
	n.start()
}

func (n *secretNode) want(dir, text string, want bool) {
	n.t.Helper()
	if files := ondisk.Holding(n.t, dir, text); (files != nil) != want {
		n.t.Errorf("%.7q is in the files %v of %s, want it in any: %v", text, files, dir, want)
	}
}

func (n *secretNode) wantCleanExport(export func(context.Context, string) (artifact.Manifest, error)) {
	n.t.Helper()
	dir := filepath.Join(n.t.TempDir(), "artifact")
	_, err := export(n.t.Context(), dir)
	testkit.Must(n.t, err)
	n.want(dir, purgedWord, false)
	n.want(dir, "newer", true)
}

func TestPurgedSecretLeavesEveryFile(t *testing.T) {
	stories := map[string]func(*secretNode){
		"purge":             func(n *secretNode) { n.remove(true) },
		"after a delete":    func(n *secretNode) { n.remove(false); n.remove(true) },
		"after a rejection": func(n *secretNode) { n.put("a", "bad"+purgedWord); n.remove(true) },
		"then a put":        func(n *secretNode) { n.remove(true); n.put("a", "fresh") },
		"then a restart":    func(n *secretNode) { n.remove(true); n.away(func() {}) },
		"hidden by a put":   func(n *secretNode) { n.away(func() { n.remove(true); n.put("a", "fresh") }) },
		"hidden by a delete": func(n *secretNode) {
			n.away(func() { n.remove(true); n.remove(false) })
		},
		"found by an audit": func(n *secretNode) {
			n.away(func() {
				n.remove(true)
				n.log.RemoveMessage(n.log.Bounds().Last)
				n.put("c", "other")
			})
			for range 7200 {
				if _, found, _ := store.RowHeader(n.store, "secret.a"); found {
					time.Sleep(time.Second)
				}
			}
		},
		"with a damaged store": func(n *secretNode) {
			testkit.Must(n.t, os.Mkdir(filepath.Join(n.dir, "damaged-store"), 0o700))
			testkit.Must(n.t, os.WriteFile(filepath.Join(n.dir, "damaged-store", "000002.log"), []byte(purgedWord), 0o600))
			n.remove(true)
		},
	}
	for name, story := range stories {
		for backend := range secretStores {
			t.Run(name+"/"+backend, func(t *testing.T) {
				withSecretNode(t, backend, func(n *secretNode) {
					story(n)
					n.wantCleanExport(n.Export)
					time.Sleep(10 * time.Second)
					synctest.Wait()
					n.want(n.dir, purgedWord, false)
					n.want(n.dir, keptWord, true) // in the journal
				})
			})
		}
	}
}

func TestExportOfAStoppedNodeLacksAPurgedSecret(t *testing.T) {
	withSecretNode(t, "pebble", func(n *secretNode) {
		n.remove(true)
		n.away(func() {
			s, err := n.open(n.dir)
			testkit.Must(n.t, err)
			n.wantCleanExport(func(ctx context.Context, dir string) (artifact.Manifest, error) {
				return artifact.Export(ctx, s, dir, artifact.ExportOptions{})
			})
			testkit.Must(n.t, s.Close())
		})
	})
}

func TestStatusShowsASnapshotThatKeepsAPurgedSecret(t *testing.T) {
	withSecretNode(t, "pebble", func(n *secretNode) {
		snap, err := n.store.Snapshot()
		testkit.Must(n.t, err)
		n.remove(true)
		time.Sleep(10 * time.Second)
		if side := n.Status().Side; len(side) != 1 || side[0].Part != "erase" || !strings.Contains(side[0].Hint, "Snapshot") {
			n.t.Errorf("Status.Side is %+v, want a failure of erase", side)
		}
		n.wantCleanExport(n.Export)
		testkit.Must(n.t, snap.Close())
		time.Sleep(10 * time.Second)
		n.want(n.dir, purgedWord, false)
		if side := n.Status().Side; side != nil {
			n.t.Errorf("Status.Side is still %+v", side)
		}
	})
}

func TestFirstLoadErasesNothing(t *testing.T) {
	withSecretNode(t, "pebble", func(n *secretNode) {
		n.away(func() {
			n.dir = n.t.TempDir()
			testkit.Must(n.t, os.Mkdir(filepath.Join(n.dir, "damaged-store"), 0o700))
		})
		time.Sleep(time.Minute)
		_, err := os.Stat(filepath.Join(n.dir, "damaged-store")) // a pass would remove it
		testkit.Must(n.t, err)
		n.remove(true)
		time.Sleep(20 * time.Second)
		n.want(n.dir, purgedWord, false)
	})
}
