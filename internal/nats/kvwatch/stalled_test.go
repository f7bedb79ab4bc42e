package kvwatch

import (
	"errors"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
)

func TestAWatchAvoidsTheFollowerOnWhichItStalled(t *testing.T) {
	for name, c := range map[string]struct {
		places []string
		want   string
	}{
		"a follower":      {[]string{"stuck", "stuck", "stuck", "healthy"}, "healthy"},
		"no other choice": {[]string{"stuck"}, "stuck"},
		"the leader":      {[]string{"leader", "leader", "healthy"}, "leader"},
	} {
		natstest.Virtual(t, func(t *testing.T) {
			ctx := testkit.Context(t)
			cluster := &fakeCluster{history: 1, uncompacted: true, leaders: []string{"leader"}, places: c.places}
			src := cluster.source(t)
			src.cfg.ProbeEvery = time.Second
			testkit.Value(src.stream.API.Conn.SubscribeSync("fake.CONSUMER.MSG.NEXT.>")) // and never answer

			req := kv.OpenRequest{Scope: kv.AllKeys(), After: kv.CursorAt(5)}
			first := testkit.Value(src.open(ctx, req, "", openWatch))
			_, err := next(t, first)
			for err == nil && ctx.Err() == nil {
				_, err = next(t, first)
			}
			if !errors.Is(err, kv.ErrWatchLost) {
				t.Fatalf("%s: got %v, want a lost watch", name, err)
			}
			first.abandon(ctx)

			second := testkit.Value(src.open(ctx, req, "", openWatch))
			defer second.abandon(ctx)

			if second.server != c.want {
				t.Errorf("%s: got a consumer on %q, want one on %q", name, second.server, c.want)
			}
		})
	}
}
