package fold_test

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/setup"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestANodeReportsAMirrorThatKeepsExpiredRows(t *testing.T) {
	t.Parallel()
	s, ctx := natstest.New(t), testkit.Context(t)
	js, err := jetstream.New(nodetest.Connect(t, s))
	testkit.Must(t, err)
	_, err = natskv.Open(ctx, js, "origin", natskv.BucketConfig{MessageTTL: natskv.Required})
	testkit.Must(t, err)
	_, err = js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "test", Mirror: &jetstream.StreamSource{Name: "origin"}})
	testkit.Must(t, err)
	db := nodetest.Open(t, s, t.TempDir())
	testkit.Eventually(t, "the node reports a problem", func() bool { return len(db.Status().Side) > 0 })
	if got := db.Status().Side[0]; got.Part != "mirror" || !strings.HasSuffix(got.Hint, "fold bucket check test --fix") {
		t.Errorf("the node reports %+v", got)
	}
	_, err = setup.Of(js, "test").Fix(ctx, setup.Wanted{})
	testkit.Must(t, err)
	testkit.Eventually(t, "the problem ends", func() bool { return len(db.Status().Side) == 0 })
}
