package life

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/proof/life/record"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

const (
	// idleConsumers simulate the rest of a large fleet.
	idleConsumers = 300
	// baseRows stay unchanged beside the few busy rows.
	baseRows = 1000
)

// connect connects the plain client.
func (w *world) connect() (err error) {
	if _, w.urls, err = w.linksToServers(natstest.Quality{}); err != nil {
		return err
	}
	w.nc, err = nats.Connect(w.urls, nats.UserInfo(admin, w.password), nats.Name(admin),
		nats.RetryOnFailedConnect(true), nats.MaxReconnects(-1), nats.ReconnectWait(200*time.Millisecond),
		nats.PingInterval(time.Second), nats.MaxPingsOutstanding(3)) // so that it leaves a paused server
	if err != nil {
		return err
	}
	w.js, err = jetstream.New(w.nc, jetstream.WithPublishAsyncTimeout(tryTimeout/2))
	return err
}

// createBuckets does what the guides ask of an administrator before the first node starts.
func (w *world) createBuckets(ctx context.Context) error {
	for _, bucket := range slices.Backward(record.Buckets) { // the artifacts of edge get a share of the room that is left
		err := await(ctx, "the creation of "+bucket, func(ctx context.Context) error { return w.createBucket(ctx, bucket) })
		if err != nil {
			return err
		}
	}
	if err := w.addOldMarkers(ctx); err != nil {
		return err
	}
	first := slices.Concat(record.BusyKeys, record.DeployKeys, []string{record.CounterKey, record.OutsideKey})
	first = append(first, record.StillKey, record.PickyKey)
	if err := errors.Join(w.importRows(ctx, "base", baseRows), w.putAll(ctx, first)); err != nil {
		return err
	}
	return w.addIdleConsumers(ctx)
}

// layouts has the size and the features of each bucket. Together they take all ten streams of the account.
var layouts = map[string]struct{ maxBytes, with string }{
	record.Edge:    {"4MB", "fleet,artifacts"},
	record.Tunnels: {"256KB", "fleet,sessions"},
	record.Control: {"2MB", "sessions"},
}

// createBucket creates a bucket and its side buckets.
func (w *world) createBucket(ctx context.Context, bucket string) error {
	layout := layouts[bucket]
	_, err := w.fold(ctx, owner, "bucket", "create", bucket, "--replicas", fmt.Sprint(serverCount), "--max-bytes", layout.maxBytes, "--with", layout.with)
	return err
}

func (w *world) addIdleConsumers(ctx context.Context) error {
	const atOnce = 10
	errs := make([]error, atOnce)
	var wg sync.WaitGroup
	for worker := range atOnce {
		wg.Go(func() {
			for i := worker; i < w.idleConsumers && errs[worker] == nil; i += atOnce {
				config := jetstream.ConsumerConfig{
					Durable: fmt.Sprint("idle-", i), FilterSubject: subject("idle"),
					AckPolicy: jetstream.AckNonePolicy, Replicas: 1, MemoryStorage: true,
				}
				errs[worker] = await(ctx, "an idle consumer", func(ctx context.Context) error {
					_, err := w.js.CreateOrUpdateConsumer(ctx, "KV_"+record.Edge, config)
					return err
				})
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}
