package following

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/testkit"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func TestANewNodeCountsTheRowsOfSessionsThatAnAuditRemoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := kvtest.NewLog(kvtest.Options{Bucket: "tunnels", Limits: rig.ByAge})
		e, dir := &rig.Expiring{T: t, Bucket: log}, t.TempDir()
		start := func() *runtime.Fold {
			options := runtime.Options{Logger: rig.Quiet, Repair: rig.Continues}
			options.Repair.AuditEvery = time.Minute // before a cleaner ends the session
			b := runtime.NewBuilder(log, rig.OpenStore(t, rig.Backends[0], dir), options)
			testkit.Value(ownedv1fold.RegisterTunnel(b))
			fold := testkit.Value(b.Start(t.Context()))
			t.Cleanup(func() { _ = fold.Close() })
			e.Pass(10 * time.Second)
			return fold
		}
		e.Routes("evicted")
		e.Pass(2 * time.Minute)
		tunnel := &ownedv1.Tunnel{Id: "a", Session: elect.Kind{Prefix: "session"}.New(10 * time.Minute)}
		written := log.Set("tunnel.a", string(testkit.Value(proto.Marshal(tunnel))))
		e.Routes("kept")
		fold := start()
		e.Routes("later")
		e.Pass(time.Second)
		testkit.Must(t, fold.Close())

		log.RemoveMessage(written)
		fold = start()
		e.Pass(2 * time.Minute)
		got := fold.Status()
		if removed := got.Tables[0].Removed; !strings.Contains(got.Owed, "listing") || removed != 1 {
			t.Errorf("got the pending audit %q and %d removed rows, want one of the listing and 1", got.Owed, removed)
		}
	})
}
