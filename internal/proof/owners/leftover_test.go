package owners

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/diverge"
	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/node/setup"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestMirrorWithoutACleanerReportsDeadRows(t *testing.T) {
	onVirtualServer(t, func(t *testing.T, s *virtualServer) {
		ctx := testkit.Context(t)
		origin := s.open("hub", natskv.BucketConfig{})
		for _, key := range []string{"stays", "deleted", "missed"} {
			testkit.Value(origin.Put(ctx, key, []byte("v"), kv.PutOptions{}))
		}
		testkit.Value(origin.Delete(ctx, "deleted", kv.DeleteOptions{}))
		last := testkit.Value(origin.Put(ctx, "last", []byte("v"), kv.PutOptions{}))
		js := s.jetStream()
		testkit.Value(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "tunnels", Mirror: &jetstream.StreamSource{Name: "hub"}}))
		mirror, site := testkit.Value(natskv.Bind(ctx, js, "tunnels", natskv.BucketConfig{})), setup.Of(js, "tunnels")
		testkit.Eventually(t, "the mirror catches up", func() bool { return testkit.Value(mirror.Info(ctx)).Last == last.Seq() })
		remove := func(key string) {
			testkit.Must(t, origin.Trimmer().Remove(ctx, key, trim.MessageOf(new(testkit.Value(origin.Entry(ctx, key)).Update))))
		}
		wantFix := func(want setup.Wanted, ok bool) {
			t.Helper()
			if r := testkit.Value(site.Fix(ctx, want)); r.OK != ok {
				t.Fatalf("OK is %v, with the findings %+v", r.OK, r.Findings)
			}
		}
		remove("deleted")
		wantFix(setup.Wanted{}, true)
		remove("missed") // as if its marker had come and gone during an outage
		wantFix(setup.Wanted{}, false)

		var tasks task.Group
		defer tasks.Stop()
		site.WatchMirror(&tasks, new(diverge.Tracker))
		reported := func() bool {
			all := tasks.Failures.All()
			return len(all) == 1 && strings.HasSuffix(runtime.Hint(all[0].Err), "fold bucket check tunnels --fix --yes")
		}
		testkit.Eventually(t, "a node reports the row", reported)
		wantFix(setup.Wanted{MayEvict: true}, true)
		testkit.Eventually(t, "the row goes", func() bool { return testkit.Value(mirror.Entry(ctx, "missed")).Op.Removes() })
		testkit.Eventually(t, "the report ends", func() bool { return !reported() })
		testkit.Value(mirror.Get(ctx, "stays"))
	})
}
