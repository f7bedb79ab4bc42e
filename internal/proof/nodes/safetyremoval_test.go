package nodes

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/store/safety"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/internal/testkit/ondisk"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// The sleeps in this file are in synctest bubbles.

func TestAPurgeRemovesASafetyCopyThatHasTheValueButNoRow(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		db := w.open(nodetest.NoBallast)
		w.write("a", "one")
		w.write("b", "deleted-secret")
		time.Sleep(time.Second)
		w.Remove("item.g.b")

		w.refill(stampsByID{"a": "other"})
		c := w.wantCopy(db, safety.Changes{Changed: 1}, "a")
		if len(ondisk.Holding(t, c.Path, "deleted-secret")) == 0 {
			t.Fatal("no file of the copy has the deleted value, want one")
		}

		w.purge("b")
		time.Sleep(time.Minute)
		if files := ondisk.Holding(t, w.dir, "deleted-secret"); len(files) > 0 {
			t.Errorf("the files %v have the purged value, want none", files)
		}
	})
}

func TestAFurtherNodeWarnsIfAPurgeRemovesItsPendingSafetyCopy(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.write("a", "one")
		usedWritten := time.Now().UnixNano()
		w.write("b", "two")

		log := testkit.NewLog(t, "the node")
		logger := fold.Logger(slog.New(slog.NewTextHandler(log, nil)))
		testkit.Must(t, w.open(nodetest.NoBallast).Close())

		// The node can't load the new log, so its copy stays pending.
		db := w.open(nodetest.NoBallast, logger, onBucket(withoutReloads{w.Log}))
		keeper := core.Follower(db.Fold).Safety()
		keeper.ExpectPermit(safety.Permit{Written: usedWritten})
		w.refill(stampsByID{"a": "one"})
		keeper.Purged(time.Now().UnixNano())

		_, removal, _ := strings.Cut(log.String(), `WARN msg="fold: removed the safety copy"`)
		for _, part := range []string{"not counted", safety.FurtherText} {
			if !strings.Contains(removal, part) {
				t.Errorf("the removal logs %q, want %q in that", removal, part)
			}
		}
	})
}
