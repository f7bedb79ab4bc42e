package life

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/proof/life/record"
)

const (
	// edgeMarkers and controlMarkers are the numbers of old delete markers. The registry has no room for as many, and
	// gets its markers from removeMarkersEarly.
	edgeMarkers, controlMarkers = 2000, 500

	// leastMarkerAge is an age that fold bucket compact accepts.
	leastMarkerAge = 5 * time.Second
	// compactWithin is the last part of a long life, in which it compacts. Until then its nodes live with the markers.
	compactWithin = 3 * time.Minute

	// At most mostRevived deleted keys are written again during a compaction, one in each reviveEvery.
	mostRevived, reviveEvery = 100, 30 * time.Millisecond
)

// oldMarkers are the delete markers that wait for a compaction.
type oldMarkers struct {
	// keys has their keys by bucket, the oldest first.
	keys map[string][]string
	// written is when the last one was stored.
	written time.Time
}

// addOldMarkers gives the buckets the markers of a long past. No leader may have fenced the bucket control yet.
func (w *world) addOldMarkers(ctx context.Context) error {
	w.old = oldMarkers{keys: map[string][]string{}}
	if err := w.addMarkers(ctx, record.Control, "order.gone.", controlMarkers); err != nil {
		return err
	}
	return w.addMarkers(ctx, record.Edge, record.GonePrefix, edgeMarkers)
}

// addMarkers deletes keys that have never had a value, and notes them in w.old.
func (w *world) addMarkers(ctx context.Context, bucket, prefix string, count int) error {
	stamp := w.stamp()
	var deletes []*nats.Msg
	for i := range count {
		key := fmt.Sprintf("%s%s-%d", prefix, stamp, i)
		w.old.keys[bucket] = append(w.old.keys[bucket], key)

		msg := nats.NewMsg(subjectIn(bucket, key))
		msg.Header.Set("KV-Operation", "DEL")
		deletes = append(deletes, msg)
	}

	err := w.publishMany(ctx, deletes)
	w.old.written = time.Now()
	return err
}

// compactBuckets removes the old markers of the bucket edge and of the fenced bucket control, once in a life. It holds
// no lock, so it meets the faults of all other lanes.
//
// It leaves the markers that the nodes write. One that misses a delete keeps the row until its next audit, which in a
// fleet of this size is minutes away.
func compactBuckets(ctx context.Context, w *world, _ choice) error {
	age := time.Since(w.old.written)
	if age < w.Time-compactWithin {
		return nil
	}
	if err := sleep(ctx, leastMarkerAge-age); err != nil {
		return err
	}

	for _, bucket := range record.Buckets {
		if keys := w.old.keys[bucket]; len(keys) > 0 {
			if err := w.compact(ctx, bucket, keys); err != nil {
				return err
			}
		}
	}

	clear(w.old.keys)
	return nil
}

// compact runs fold bucket compact until it passes, and records what has become of the keys.
func (w *world) compact(ctx context.Context, bucket string, keys []string) (err error) {
	w.logf("compact %s, which has %d old markers", bucket, len(keys))
	call := record.Record{Kind: record.Compaction, Start: time.Now(), Markers: &record.Markers{Bucket: bucket}}
	if call.Markers.Before, err = w.countStored(ctx, bucket, keys); err != nil {
		return err
	}

	done := make(chan error, 1)
	go func() {
		done <- await(ctx, "fold bucket compact to pass", func(ctx context.Context) error {
			age := time.Since(w.old.written).Truncate(time.Millisecond)
			_, err := w.fold(ctx, owner, "bucket", "compact", bucket, "--older-than", age.String(), "--yes")
			return err
		})
	}()

	// The newest markers go last, so their keys are written between the command's listing and their removal.
	for bucket == record.Edge && len(done) == 0 && len(call.Wrote) < mostRevived && err == nil {
		row := record.Row{Key: keys[len(keys)-1], Stamp: w.stamp()}
		keys = keys[:len(keys)-1]
		call.Wrote = append(call.Wrote, row)
		err = errors.Join(w.insist(ctx, row), sleep(ctx, reviveEvery))
	}
	if err := errors.Join(err, <-done); err != nil {
		return err
	}

	if call.Markers.After, err = w.countStored(ctx, bucket, keys); err != nil {
		return err
	}
	call.Finish(nil)
	w.records.Add(call)
	return nil
}

// countStored returns how many of the keys have a message, according to the stream's leader.
func (w *world) countStored(ctx context.Context, bucket string, keys []string) (count int, err error) {
	err = await(ctx, "the keys of "+bucket, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 2*lostRequest)
		defer cancel()

		stream, err := w.js.Stream(ctx, "KV_"+bucket)
		if err != nil {
			return err
		}
		info, err := stream.Info(ctx, jetstream.WithSubjectFilter(subjectIn(bucket, "*.gone.*")))
		if err != nil {
			return err
		}
		if info.Cluster == nil || info.Cluster.Leader == "" {
			return errors.New("the stream has no leader")
		}

		isAbsent := func(key string) bool { return info.State.Subjects[subjectIn(bucket, key)] == 0 }
		count = len(slices.DeleteFunc(slices.Clone(keys), isAbsent))
		return nil
	})
	return count, err
}
