package nodes

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/node/setup"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// The sleeps in this file are on virtual time.

func TestANodeFollowsItsOwnBucketOnceThatIsBack(t *testing.T) {
	onSite(t, 1, func(t *testing.T, s *site) {
		db := s.open(t.TempDir(), nil, func(c *fold.Config) { c.BucketName = "hub" })
		volume := filepath.Join(t.TempDir(), "volume")
		restart := func(meanwhile func() error) {
			s.stopServer()
			testkit.Must(t, errors.Join(meanwhile(), s.server.Restart()))
			time.Sleep(10 * time.Second)
		}
		restart(func() error { return os.Rename(s.files, volume) })
		testkit.Value(s.js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "hub"}))
		time.Sleep(time.Minute)
		if err := db.Err(); !errors.Is(err, kv.ErrLogReplaced) {
			t.Fatalf("on another bucket the node has the error %v, want ErrLogReplaced", err)
		}

		restart(func() error { return errors.Join(os.RemoveAll(s.files), os.Rename(volume, s.files)) })
		s.put("later")
		time.Sleep(30 * time.Second)
		has := testkit.Value(db.Tables.Item.Has(t.Context(), lifev1fold.ItemKey{Group: "g", ID: "later"}))
		if !has || db.Err() != nil {
			t.Errorf("the node has the later row: %v, and the error %v; want the row and no error", has, db.Err())
		}
	})
}

func TestANodeReportsThatItsStoreWasRemoved(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.put("x", "old")
		db := w.open()
		testkit.Must(t, os.RemoveAll(w.dir))
		w.put("x", "new")
		time.Sleep(time.Minute)
		if got := fmt.Sprint(db.Status().Conditions(time.Now())); !strings.Contains(got, "were removed") {
			t.Errorf("the conditions are %s, want one about the removed files", got)
		}
		_ = db.Close() // it may fail on the missing files
		if got := w.served(w.open())["x"]; got != "new" {
			t.Errorf("after a restart the row is %q, want new", got)
		}
	})
}

func TestACompactedMirrorWithHistoryHasNotDiverged(t *testing.T) {
	onSite(t, 5, func(t *testing.T, s *site) {
		testkit.Must(t, s.hub.Delete(t.Context(), "item.g.row3"))
		s.put("last")
		time.Sleep(time.Second)
		mirror := testkit.Value(s.js.Stream(t.Context(), "KV_edge"))
		testkit.Must(t, mirror.Purge(t.Context(), jetstream.WithPurgeSubject("$KV.hub.item.g.row3")))
		db := s.strict("a", t.TempDir())
		time.Sleep(20 * time.Second)
		testkit.Must(t, db.Ready())
	})
}

func TestAFilteredMirrorIsComparedWithinItsFilter(t *testing.T) {
	onSite(t, 1, func(t *testing.T, s *site) {
		const others = 200
		for i := range others {
			testkit.Value(s.hub.PutString(t.Context(), fmt.Sprint("other.", i), ""))
		}
		s.put("last")
		testkit.Value(s.js.CreateStream(t.Context(), jetstream.StreamConfig{
			Name: "KV_part", Mirror: &jetstream.StreamSource{Name: "KV_hub", FilterSubject: "$KV.hub.item.>"},
			MaxMsgsPerSubject: 1, AllowMsgTTL: true, AllowRollup: true,
		}))
		time.Sleep(time.Second)
		nc := s.connect()
		report := testkit.Value(setup.Of(testkit.Value(jetstream.New(nc)), "part").Check(t.Context(), setup.Wanted{}))
		if sent := nc.Stats().OutMsgs; sent >= others || report.Has(setup.Unchecked) {
			t.Errorf("a check sends %d requests and finds %v, want fewer than %d", sent, report.Findings, others)
		}
	})
}

func TestACheckNotesThatBatchesAreRepublished(t *testing.T) {
	onSite(t, 1, func(t *testing.T, s *site) {
		config := testkit.Value(s.js.Stream(t.Context(), "KV_hub")).CachedInfo().Config
		config.AllowAtomicPublish = true
		config.RePublish = &jetstream.RePublish{Source: "$KV.hub.>", Destination: "changes.>"}
		testkit.Value(s.js.UpdateStream(t.Context(), config))
		report := testkit.Value(setup.Of(s.js, "hub").Check(t.Context(), setup.Wanted{}))
		if got := fmt.Sprint(report.Findings); !strings.Contains(got, "allow_atomic") {
			t.Errorf("a check finds %s, want a note on allow_atomic", got)
		}
	})
}
