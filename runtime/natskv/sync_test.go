package natskv_test

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// The lookups of a scope's prefixes are all sent before the first is answered. None is needed once a later message has arrived.
func TestHasAfterTakesOneRoundTrip(t *testing.T) {
	const prefixes, lookup = 20, "STREAM.MSG.GET"
	ctx, r := testkit.Context(t), newRig(t, natskv.BucketConfig{})
	var list []string
	for i := range prefixes {
		list = append(list, fmt.Sprint(i, "."))
	}
	scope, err := kv.Prefixes(list...)
	wantErr(t, err, nil)
	p := newProxy(t, r)
	r.bucket, err = natskv.Bind(ctx, p.js, "b", natskv.BucketConfig{})
	wantErr(t, err, nil)
	w := r.watch(t, kv.OpenRequest{Scope: scope})
	wantAfter := func(rev uint64, want bool) {
		t.Helper()
		if got, err := w.Watch.(kv.Lookahead).HasAfter(ctx, rev); got != want || err != nil {
			t.Fatalf("after %d: %v, %v; want %v", rev, got, err, want)
		}
	}
	r.put(t, "7.a", "1")
	w.until(t, 1)
	before := p.count(lookup)
	wantAfter(0, true)
	if p.count(lookup) != before {
		t.Error("a message that has arrived was looked up")
	}

	sent, err := r.nc.SubscribeSync(proxyPrefix + lookup + ".*")
	wantErr(t, err, nil)
	p.delay(lookup, func() {
		for first := map[string]bool{}; len(first) < prefixes; {
			m, err := sent.NextMsgWithContext(ctx)
			if err != nil {
				return
			}
			first[string(m.Data)] = true
		}
	})
	wantAfter(1, false)
	if ctx.Err() != nil {
		t.Error("the lookups waited for each other")
	}
}

// A fold waits for the number of messages that a batch states, so only a copy that gets them all may pass that on.
func TestServersStateTheLengthOfACopiedBatch(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		ctx, r := testkit.Context(t), rigOn(t, natskv.ConnectOptions{URL: natstest.NewProcess(t, v, "").URL()}, natskv.BucketConfig{})
		if v.AtLeast(12) {
			_, err := r.bucket.WriteBatch(ctx, kv.Batch{Ops: []kv.BatchOp{{Kind: kv.BatchPut, Key: "eu.a"}, {Kind: kv.BatchPut, Key: "us.a"}}})
			wantErr(t, err, nil)
		} else { // as it arrives from a newer origin
			h := nats.Header{"Nats-Batch-Id": {"x"}, "Nats-Batch-Sequence": {"1"}, "Fold-Batch": {"1/2"}}
			_, err := r.js.PublishMsg(ctx, &nats.Msg{Subject: "$KV.b.eu.a", Header: h})
			wantErr(t, err, nil)
		}
		for name, c := range map[string]struct {
			stream jetstream.StreamConfig
			want   uint16
		}{
			"plain":    {jetstream.StreamConfig{Mirror: &jetstream.StreamSource{Name: "KV_b"}}, 2},
			"renamed":  {jetstream.StreamConfig{Mirror: renamed("$KV.b.>", "$KV.renamed.>")}, 2},
			"filtered": {jetstream.StreamConfig{Mirror: &jetstream.StreamSource{Name: "KV_b", FilterSubject: "$KV.b.eu.>"}}, 0},
			"part":     {jetstream.StreamConfig{Mirror: renamed("$KV.b.eu.>", "$KV.part.>")}, 0},
			"source":   {jetstream.StreamConfig{Sources: []*jetstream.StreamSource{{Name: "KV_b"}}}, 0},
		} {
			c.stream.Name, c.stream.MaxMsgsPerSubject = "KV_"+name, 1
			_, err := r.js.CreateStream(ctx, c.stream)
			wantErr(t, err, nil)
			b, err := natskv.Bind(ctx, r.js, name, natskv.BucketConfig{})
			wantErr(t, err, nil)
			w, err := b.Open(ctx, kv.OpenRequest{})
			wantErr(t, err, nil)
			if got := (&watched{w}).until(t, 1)[0].BatchLen; got != c.want {
				t.Errorf("%s: length %d, want %d", name, got, c.want)
			}
			if info, err := b.Info(ctx); err != nil || info.Connected != info.Mirror {
				t.Errorf("%s: %+v, %v; want a mirror to be connected", name, info, err)
			}
			wantErr(t, w.Close(ctx), nil)
		}
	})
}
