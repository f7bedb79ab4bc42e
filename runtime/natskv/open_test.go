package natskv_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// If the caller gives up while the server is not answering, an open returns soon, not at the operation's own deadline.
func TestOpenGivenUpReturnsFromASilentServer(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		r := newRig(t, natskv.BucketConfig{})
		r.put(t, "k", "v")
		ctx, cancel := context.WithCancel(testkit.Context(t))
		defer cancel()
		p := newProxy(t, r, answer{subject: "CONSUMER.CREATE", before: cancel}, answer{subject: "CONSUMER.DELETE"})
		b, err := natskv.Bind(testkit.Context(t), p.js, "b", natskv.BucketConfig{Timeout: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		opened := make(chan error, 1)
		go func() {
			_, err := b.Open(ctx, kv.OpenRequest{})
			opened <- err
		}()
		wantErr(t, testkit.Receive(t, "the open returns without an answer to its clean-up", opened), context.Canceled)
	})
}

// The server works on several requests at once, so one that deletes a consumer must not be sent before the one that
// creates it is answered: else an open that is given up leaves a consumer behind.
func TestOpenGivenUpLeavesNoConsumer(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		r := newRig(t, natskv.BucketConfig{})
		r.put(t, "k", "v")
		deleting := make(chan struct{}, 1)
		if _, err := r.nc.Subscribe(proxyPrefix+"CONSUMER.DELETE.>", func(*nats.Msg) { deleting <- struct{}{} }); err != nil {
			t.Fatal(err)
		}
		if err := r.nc.Flush(); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(testkit.Context(t))
		defer cancel()
		p := newProxy(t, r, answer{subject: "CONSUMER.CREATE", before: func() {
			cancel()
			select {
			case <-deleting:
				t.Error("the consumer is deleted before it is there")
			case <-time.After(200 * time.Millisecond): // one that does not wait has sent its request by then
			}
		}, forward: true, reply: "{}"})
		b, err := natskv.Bind(testkit.Context(t), p.js, "b", natskv.BucketConfig{})
		if err != nil {
			t.Fatal(err)
		}
		_, err = b.Open(ctx, kv.OpenRequest{})
		wantErr(t, err, context.Canceled)
		r.wantConsumers(t, 0)
	})
}

func TestLazyBucketsThatAreNotCreated(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{})
	for name, c := range map[string]struct {
		open func(jetstream.JetStream, string, natskv.BucketConfig) (*natskv.Bucket, error)
		req  kv.OpenRequest
	}{"bound": {open: natskv.LazyBind}, "resumed": {natskv.Lazy, kv.OpenRequest{After: kv.CursorAt(3)}}} {
		b := testkit.Value(c.open(r.js, name, natskv.BucketConfig{}))
		_, watchErr := b.Open(testkit.Context(t), c.req)
		_, putErr := b.Put(testkit.Context(t), "a", nil, kv.PutOptions{})
		if !errors.Is(watchErr, kv.ErrBucketNotFound) || !errors.Is(putErr, kv.ErrBucketNotFound) {
			t.Errorf("%s: watch: %v; put: %v", name, watchErr, putErr)
		}
		testkit.Value(r.js.CreateKeyValue(testkit.Context(t), jetstream.KeyValueConfig{Bucket: name}))
		testkit.Value(b.Put(testkit.Context(t), "a", nil, kv.PutOptions{}))
	}
}
