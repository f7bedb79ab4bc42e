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
)

const (
	// idleConsumers simulate the rest of a large fleet.
	idleConsumers = 300
	// baseRows keep the few busy rows a small share of their table. Otherwise fold top would report a mass change.
	baseRows = 1000
)

// connect connects the plain client.
func (w *world) connect() (err error) {
	if _, w.urls, err = w.linksToServers(quality{}); err != nil {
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
	for _, bucket := range record.Buckets {
		err := await(ctx, "the creation of "+bucket, func(ctx context.Context) error {
			if err := w.createBucket(ctx, bucket); err != nil {
				return err
			}
			_, err := w.fold(ctx, owner, "fleet", "create", "--bucket", bucket)
			return err
		})
		if err != nil {
			return err
		}
	}
	first := slices.Concat(record.BusyKeys, record.DeployKeys, []string{record.CounterKey, record.OutsideKey})
	if err := errors.Join(w.importRows(ctx, "base", baseRows), w.putAll(ctx, first)); err != nil {
		return err
	}
	return w.addIdleConsumers(ctx)
}

// createBucket creates a bucket with a history of 1 and atomic batches, and the streams for its artifacts.
func (w *world) createBucket(ctx context.Context, bucket string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*lostRequest)
	defer cancel()
	for _, name := range []string{bucket, bucket + "-artifacts", bucket + "-turns"} {
		if _, err := w.js.CreateOrUpdateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: name, History: 1, Replicas: serverCount}); err != nil {
			return err
		}
	}
	if _, err := w.js.CreateOrUpdateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: bucket + "-artifacts", Replicas: serverCount}); err != nil {
		return err
	}
	stream, err := w.js.Stream(ctx, "KV_"+bucket)
	if err != nil {
		return err
	}
	config := stream.CachedInfo().Config
	config.AllowAtomicPublish = true
	_, err = w.js.UpdateStream(ctx, config)
	return err
}

func (w *world) addIdleConsumers(ctx context.Context) error {
	const atOnce = 10
	errs := make([]error, atOnce)
	var wg sync.WaitGroup
	for worker := range atOnce {
		wg.Go(func() {
			for i := worker; i < idleConsumers && errs[worker] == nil; i += atOnce {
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
