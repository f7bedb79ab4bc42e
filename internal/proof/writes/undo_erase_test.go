package writes

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
	"github.com/typedfold/fold/internal/testkit/ondisk"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func TestPurgeErasesRowsWithoutDebugRedact(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		synctest.Test(t, func(t *testing.T) {
			n := newUndoNode(t, b, kvtest.Limits{}).start()
			purge := func(key, text string, within time.Duration) {
				t.Helper()
				if _, err := n.log.Delete(t.Context(), key, kv.DeleteOptions{Purge: true}); err != nil {
					t.Fatal(err)
				}
				time.Sleep(within)
				synctest.Wait()
				if files := ondisk.Holding(t, n.dir, text); files != nil {
					t.Errorf("%v after the purge of %s, its value is in %v", within, key, files)
				}
			}
			n.set("a=firstvalue1", "a=firstvalue2", "b=secondvalue")
			rig.Set(t, n.log, "doc.a", &foldtestv1.Doc{Path: "a", Body: "unjournaled"})
			n.applied()
			purge("route.t.a", "firstvalue", 10*time.Second)
			purge("doc.a", "unjournaled", 10*time.Second) // during the pause of the ordinary tables
			purge("route.t.b", "secondvalue", time.Minute)
		})
	})
}

func TestPurgeErasesTheIndexEntriesOfEarlierValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, dir := kvtest.NewLog(kvtest.Options{Bucket: "test"}), t.TempDir()
		s := rig.OpenStore(t, rig.Backends[1], dir)
		tb := rig.MustStartIndexed(t, log, s, runtime.Options{})
		rig.SetHost(t, log, &indexedv1.Host{Region: "eu", Name: "b", NodeId: "kept"})
		for _, node := range []string{"purged1", "purged2", "purged3"} {
			rig.SetHost(t, log, &indexedv1.Host{Region: "eu", Name: "a", NodeId: node})
			tb.CaughtUp(t, log)
			if err := s.Settle(testkit.Context(t)); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := log.Delete(t.Context(), "host.eu.a", kv.DeleteOptions{Purge: true}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if files := ondisk.Holding(t, dir, "purged"); files != nil {
			t.Errorf("the values are in %v", files)
		}
		tb.MustCheck(t)
	})
}
