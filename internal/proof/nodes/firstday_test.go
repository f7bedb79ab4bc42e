package nodes

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/kv"
)

func TestAWipedNATSGivesTheCauseAndARemedy(t *testing.T) {
	t.Parallel()
	ctx, dir := testkit.Context(t), filepath.Join(t.TempDir(), "data")
	db := nodetest.Open(t, natstest.New(t), dir, nodetest.Create, nodetest.NoBallast)
	putSiteRange(t, db, 0, 1)
	testkit.Must(t, db.Close())

	wiped := natstest.New(t)
	db = nodetest.Open(t, wiped, dir, nodetest.Create, nodetest.NoBallast)
	remedy := fmt.Sprintf("`mv '%s' '%s'.old-$(date +%%s)`", dir, dir)
	awaitHint(t, db, remedy)
	batch := db.NewBatch()
	db.Tables.Site.PutIn(batch, nodetest.Shop)
	_, putErr := db.Tables.Site.Put(ctx, nodetest.Shop)
	for _, err := range []error{putErr, db.Tables.Site.Delete(ctx, nodetest.ShopKey), batch.Commit(ctx)} {
		if !errors.Is(err, kv.ErrBucketNotFound) || !strings.Contains(fold.Hint(err), remedy) {
			t.Errorf("a write returns %v with the hint %q, want a missing bucket and %s", err, fold.Hint(err), remedy)
		}
	}

	js := testkit.Value(jetstream.New(nodetest.Connect(t, wiped)))
	testkit.Value(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "test"}))
	awaitHint(t, db, "copy the rows of another environment")
	_, err := db.Tables.Site.Put(ctx, nodetest.Shop)
	if hint := fold.Hint(err); !strings.Contains(hint, "adopt-log") || strings.Contains(hint, "catches up") {
		t.Errorf("Put returns %v with the hint %q, want the remedy for a stopped node", err, hint)
	}
}

func TestAServerWithoutJetStreamIsNamed(t *testing.T) {
	t.Parallel()
	s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) { o.JetStream = false }})
	ctx, stop := context.WithCancelCause(testkit.Context(t))
	defer stop(nil)
	stopAtFailure := func(c *fold.Config) { c.Events.WatchLost = stop }
	_, err := fold.Open(ctx, nodetest.Connect(t, s), "", naturalv1fold.Test,
		fold.InMemory(), stopAtFailure, nodetest.Log(t))
	if why := context.Cause(ctx); err == nil || !strings.Contains(why.Error(), "without JetStream") {
		t.Errorf("Open returns %v after the failure %v, want one that names JetStream", err, why)
	}
}

func TestInvalidTextIsRefusedWithItsField(t *testing.T) {
	t.Parallel()
	db := foldtest.Open(t, routesv1fold.Edge)
	route := &routesv1.Route{Tenant: "acme", Domain: "a.example", Origin: "web\xff:80"}
	_, err := db.Tables.Route.Put(t.Context(), route)
	if rej, ok := errors.AsType[*fold.Rejection](err); !ok || rej.Field != "origin" {
		t.Errorf("Put returns %v, want a rejection of the field origin", err)
	}
}
