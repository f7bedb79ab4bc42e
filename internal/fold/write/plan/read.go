package plan

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// requests limits the single writes in flight, and the confirmations of reads.
	requests = 16
	// attempts limits the tries of a listing, and those of writes in a row without progress.
	attempts = 8
)

func storedOf(u *kv.Update) Stored {
	value := Value{Bytes: u.Value, ContentType: u.ContentType, TTL: u.TTL, Expires: u.Expires}
	isBurial := bucket.IsBurial(u)
	return Stored{Value: value, Op: u.Op, Revision: u.Version.Seq(), UnixNano: u.UnixNano, IsBurial: isBurial}
}

// List calls visit with the last message of each selected key, except reserved ones. A key may come again with a newer
// message. Only a NATS bucket applies l.Filter.
func List(ctx context.Context, b kv.Bucket, l bulk.Listing, visit func(key string, s Stored)) error {
	if b, ok := b.(bulk.Bucket); ok {
		return b.Bulk().List(ctx, l, func(u *kv.Update) {
			if !kv.Reserved(u.Key) {
				visit(u.Key, storedOf(u))
			}
		})
	}
	for v, err := range b.LastVersions(ctx, l.Scope) {
		if err != nil {
			return err
		}
		if (v.Op != kv.OpPut || l.NoValues) && !kv.Reserved(v.Key) {
			visit(v.Key, Stored{Op: v.Op, Revision: v.Version.Seq(), UnixNano: v.UnixNano})
		}
	}
	if l.NoValues {
		return nil
	}
	for e, err := range b.Scan(ctx, l.Scope) {
		if err != nil {
			return err
		}
		visit(e.Key, storedOf(&e.Update))
	}
	return nil
}

// readOriginLog returns the state of a result of bulk.OriginOf. It refuses the operation op if that is still a mirror.
func readOriginLog(ctx context.Context, b kv.Bucket, op string) (kv.LogInfo, error) {
	log, err := b.Info(ctx)
	if err == nil && log.Mirror {
		err = &kv.UnsupportedError{
			Op: op, Setting: "Mirror", Advice: "use the bucket that it mirrors",
			Detail: fmt.Sprintf("bucket %q is a mirror, which may lag, and its origin can't be read", log.Bucket),
		}
	}
	return log, err
}

// readEach returns the last message of each key, with one request for each.
func readEach(ctx context.Context, b kv.Bucket, keys []string) ([]Stored, error) {
	found := make([]Stored, len(keys))
	return found, bulk.ReadEach(ctx, len(keys), func(ctx context.Context, i int) (size int, err error) {
		e, err := b.Entry(ctx, keys[i])
		if errors.Is(err, kv.ErrKeyNotFound) {
			return len(keys[i]), nil
		}
		found[i] = storedOf(&e.Update)
		return len(keys[i]) + len(e.Value), err
	})
}

// confirmEach replaces each result of readEach that is stale, if doubtful selects it. After a call of Info, that takes
// no request while the bucket's replicas are well.
func confirmEach(
	ctx context.Context, b kv.Bucket, keys []string, found []Stored, during bucket.Span, doubtful func(i int) bool,
) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(requests)
	for i, key := range keys {
		if !doubtful(i) {
			continue
		}
		g.Go(func() error {
			read := kv.Entry{Version: kv.Revision(found[i].Revision)}
			now, err := bucket.ConfirmEntry(ctx, b, key, read, during)
			if err == nil && now.Version.Seq() != found[i].Revision {
				found[i] = storedOf(&now.Update)
			}
			return err
		})
	}
	return g.Wait()
}

func pause(ctx context.Context, attempt int) error {
	return backoff.Sleep(ctx, backoff.Double(10*time.Millisecond, attempt, time.Second))
}
