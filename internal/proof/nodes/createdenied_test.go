package nodes

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
)

// One program may run with the role owner on some nodes, and as a reader on the others. A reader that starts first
// waits for the bucket, and says why.
func TestCreateBucketWithoutTheRoleOwnerNamesItAndWaits(t *testing.T) {
	onSite(t, 1, func(t *testing.T, s *site) {
		testkit.Must(t, s.js.DeleteStream(t.Context(), "KV_edge"))
		var log strings.Builder
		open := func(timeout time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()

			db, err := fold.Open(ctx, s.connect(nats.UserInfo("local", "p")), t.TempDir(), lifev1fold.Edge,
				nodetest.Create, nodetest.NoBallast, fold.Logger(slog.New(slog.NewTextHandler(&log, nil))),
				func(c *fold.Config) { c.HTTP.NoSocket = true })
			if err != nil {
				return err
			}
			return db.Close()
		}

		err := open(2 * time.Second)
		for where, text := range map[string]string{"error": fmt.Sprint(err), "log": log.String()} {
			if !strings.Contains(text, "needs the role owner") {
				t.Errorf("the %s is %q, want it to name the role owner", where, text)
			}
		}

		time.AfterFunc(10*time.Second, func() { // on virtual time
			if _, err := s.js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "edge"}); err != nil {
				t.Error(err)
			}
		})
		testkit.Must(t, open(time.Minute))
	})
}
