package natskv_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// lasting keeps the server from removing an unused consumer during a test.
var lasting = natskv.BucketConfig{Watch: natskv.WatchConfig{InactiveThreshold: time.Hour}}

func (r *rig) wantOnly(t *testing.T, watches ...kv.Watch) {
	t.Helper()
	var got, want []string
	for name := range testkit.Value(r.js.Stream(testkit.Context(t), "KV_b")).ConsumerNames(testkit.Context(t)).Name() {
		got = append(got, name)
	}
	for _, w := range watches {
		want = append(want, w.Info().Consumer)
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("consumers %q, want %q", got, want)
	}
}

func TestAbandonedConsumerIsRemovedUnlessInUse(t *testing.T) {
	r := newRig(t, lasting)
	r.put(t, "a", "1")
	nc := testkit.Value(r.Connect())
	defer nc.Close()
	first := openWatch(t, testkit.Value(natskv.Bind(testkit.Context(t), testkit.Value(jetstream.New(nc)), "b", lasting)), kv.OpenRequest{})
	waiting := func(want bool) {
		testkit.Eventually(t, fmt.Sprint("a request waits: ", want), func() bool {
			c := testkit.Value(r.js.Consumer(testkit.Context(t), "KV_b", first.Info().Consumer))
			return c.CachedInfo().NumWaiting > 0 == want
		})
	}
	waiting(true)
	ofCopy := openWatch(t, r.bucket, kv.OpenRequest{Abandoned: first.Info().Consumer})
	r.wantOnly(t, first, ofCopy)
	nc.Close()
	waiting(false)
	r.wantOnly(t, ofCopy, openWatch(t, r.bucket, kv.OpenRequest{Abandoned: first.Info().Consumer}))
}

func TestLostDeleteIsSentAgain(t *testing.T) {
	r := newRig(t, lasting)
	p := newProxy(t, r, answer{subject: "CONSUMER.DELETE", reply: `{"error":{"code":500,"description":"not now"}}`})
	b := testkit.Value(natskv.Bind(testkit.Context(t), p.js, "b", lasting))
	if err := testkit.Value(b.Open(testkit.Context(t), kv.OpenRequest{})).Close(testkit.Context(t)); err == nil {
		t.Fatal("the delete was not lost")
	}
	w := openWatch(t, b, kv.OpenRequest{})
	testkit.Eventually(t, "one consumer is left", func() bool { return testkit.Value(r.bucket.Info(testkit.Context(t))).Consumers == 1 })
	r.wantOnly(t, w)
}

func TestConsumerLimit(t *testing.T) {
	r := newRig(t, lasting, natstest.Options{Tune: func(o *server.Options) { o.JetStreamLimits.DefaultMaxConsumers = 1 }})
	testkit.Value(r.js.CreateKeyValue(testkit.Context(t), jetstream.KeyValueConfig{Bucket: "foreign"}))
	foreign := testkit.Value(natskv.Bind(testkit.Context(t), r.js, "foreign", lasting))
	for _, b := range []*natskv.Bucket{r.bucket, r.bucket, foreign} {
		openWatch(t, b, kv.OpenRequest{})
	}
	_, err := foreign.Open(testkit.Context(t), kv.OpenRequest{})
	var hinted interface{ Hint() string }
	if !errors.As(err, &hinted) || !strings.Contains(hinted.Hint(), "foreign --fix --max-consumers") {
		t.Errorf("one consumer too many: %v", err)
	}
}

func TestBucketIsCreatedUnderALimitOfTheAccount(t *testing.T) {
	r := newRig(t, lasting)
	limits := map[string]server.JetStreamAccountLimits{"": {MaxMemory: -1, MaxStore: -1, MaxStreams: -1, MaxConsumers: 3}}
	testkit.Must(t, natstest.Raw(r.Server).GlobalAccount().UpdateJetStreamLimits(limits))
	testkit.Value(natskv.Open(testkit.Context(t), r.js, "limited", natskv.BucketConfig{}))
}
