package judge

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/proof/life/record"
)

// Buckets has the rows of each bucket, by key.
type Buckets map[string]map[string]record.Row

// ReadBuckets returns what NATS holds, without fold's own keys and without the values that do not decode.
func ReadBuckets(ctx context.Context, js jetstream.JetStream) (Buckets, error) {
	buckets := Buckets{}
	for _, name := range record.Buckets {
		rows, err := readBucket(ctx, js, name)
		if err != nil {
			return nil, fmt.Errorf("read bucket %s: %w", name, err)
		}
		buckets[name] = rows
	}
	return buckets, nil
}

func readBucket(ctx context.Context, js jetstream.JetStream, name string) (map[string]record.Row, error) {
	bucket, err := js.KeyValue(ctx, name)
	if err != nil {
		return nil, err
	}
	watch, err := bucket.WatchAll(ctx, jetstream.IgnoreDeletes())
	if err != nil {
		return nil, err
	}
	defer func() { _ = watch.Stop() }() // the server also removes an abandoned consumer
	rows := map[string]record.Row{}
	for {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case entry, open := <-watch.Updates():
			if !open {
				return nil, errors.New("the watch ended")
			}
			if entry == nil {
				return rows, nil
			}
			if row, isRow := RowOf(entry); isRow {
				rows[row.Key] = row
			}
		}
	}
}

// RowOf converts an entry. isRow is false for a delete, for one of fold's own keys, and for a value that does not decode.
func RowOf(entry jetstream.KeyValueEntry) (row record.Row, isRow bool) {
	var value struct{ Stamp, Session string }
	isRow = entry.Operation() == jetstream.KeyValuePut && !strings.HasPrefix(entry.Key(), "_fold.") && json.Unmarshal(entry.Value(), &value) == nil
	return record.Row{Key: entry.Key(), Rev: entry.Revision(), Stamp: value.Stamp + value.Session}, isRow
}
