package fleet

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestANodeAnswersAgainOnceItsPermissionIsBack(t *testing.T) {
	for _, away := range []time.Duration{time.Second, 5 * time.Minute} {
		natstest.Virtual(t, func(t *testing.T) {
			var options *server.Options
			w := newWorld(t, natskv.BucketConfig{}, natstest.Options{Tune: func(o *server.Options) {
				o.Users = []*server.User{{Username: "admin", Password: "p"}, {Username: "node", Password: "p"}}
				o.NoAuthUser = "admin"
				options = o.Clone()
			}})
			permitFor := func(d time.Duration, p *server.Permissions) {
				reloaded := options.Clone()
				reloaded.Users[1].Permissions = p
				testkit.Must(t, natstest.Raw(w.srv).ReloadOptions(reloaded))
				_ = backoff.Sleep(t.Context(), d) // Real time: none passes, since the clock is virtual.
			}
			w.ctx = t.Context() // the test takes longer than the world's own context lasts
			n := w.node("a", nodeConfig{js: w.connectAs("node")})

			permitFor(away, &server.Permissions{Subscribe: &server.SubjectPermission{Deny: []string{"_FOLD.>"}}})
			if got := n.Status().Fleet.Error; away > time.Minute && !strings.Contains(got, "no permission") {
				t.Errorf("after %v without the permission the node reports %q, want the denial", away, got)
			}

			permitFor(2*time.Minute, nil)
			if got := n.Status().Fleet.Error; got != "" {
				t.Errorf("with the permission back after %v the node reports %q, want nothing", away, got)
			}
			w.ctx = testkit.Within(t, time.Minute)
			w.expect(w.put("a", "1"), nil, "1 applied")
		})
	}
}
