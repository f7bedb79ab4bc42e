package runtime_test

import (
	"testing"
	"time"

	node "github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/internal/testkit/ondisk"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func TestTheDeletesOfARepairEraseOnlySecrets(t *testing.T) {
	t.Parallel()
	const text = "daa66d2c7ddf743f" // of the row that is deleted
	secret := itemRelease{edit: [2]string{"text = 3", "text = 3 [debug_redact = true]"}}
	for erases, r := range map[bool]itemRelease{false: {}, true: secret} {
		a, dir := newAdoption(t, "CODEC_PROTO", false), t.TempDir()
		a.fill(10)
		r.start(t, a.codec, rig.Backends[1], dir, a.log, rig.RunOptions{}).End()
		if len(ondisk.Holding(t, dir, text)) == 0 {
			t.Fatalf("no file has %q", text)
		}
		a.log.Remove("item.k000003")
		a.log.Set("anchor", "")
		a.log.PurgeMarkers()
		l := r.start(t, a.codec, rig.Backends[1], dir, a.log, rig.RunOptions{})
		testkit.Must(t, l.Fold.Sync(testkit.Context(t)))
		if rows, pending := len(l.Rows()), capability.Of(l.Store).Erasures.Pending(); rows != 9 || pending && !erases {
			t.Errorf("%d rows, and an erasure is pending: %v; want 9 and %v", rows, pending, erases)
		}
		if erases {
			testkit.Eventually(t, "the secret is erased", func() bool { return len(ondisk.Holding(t, dir, text)) == 0 })
		}
		l.End()
	}
}

func TestAWaitingWriteEndsTheWindow(t *testing.T) {
	t.Parallel()
	log := kvtest.NewLog(kvtest.Options{Bucket: "test"})
	windowed := func(c *node.Config) {
		c.Buckets = func(string, node.BucketConfig, bool) (kv.Bucket, error) { return log, nil }
		c.Batch.Window = time.Hour
	}
	db, err := node.Open(testkit.Context(t), nil, t.TempDir(), naturalv1fold.Test, nodetest.Log(t), windowed)
	testkit.Must(t, err)
	defer db.Close()
	for i := range 20 { // the update may arrive before the wait begins, or after
		_, err := db.Tables.Site.Put(testkit.Context(t), nodetest.Site(i))
		testkit.Must(t, err)
	}
	if n, err := nodetest.ScanSites(t, db); n != 20 || err != nil {
		t.Errorf("%d rows, %v; want 20", n, err)
	}
}
